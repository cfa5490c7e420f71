"""Does every event have a handler?"""

from opensvc_hb.core.events import Event
from opensvc_hb.core.step import HEARD_BY


def test_every_event_is_heard():
    """An event that is missing in the table would end the daemon when it comes."""
    assert set(HEARD_BY) == set(Event.__subclasses__())
