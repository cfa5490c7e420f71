"""The three parts of a short alarm.

In the tables, each part is a template as in `node/finding/texts.py`, which has the long forms. {node} is the
node that has found it, and [is|are] follows the number of services.
"""

from typing import NamedTuple


class Brief(NamedTuple):
    """An alarm as it is read at night."""

    wrong: str  # a screen may shorten it, so another program's words come last
    follows: str = ""  # replaced by a known consequence, such as a service that is down
    # If it ends in a colon, the finding's command follows. If it is empty, `wrong` has the only advice.
    step: str = ""
