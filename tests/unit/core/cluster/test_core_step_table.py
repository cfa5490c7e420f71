"""Does every event have a handler?"""

from opensvc_hb.core.model.events import Event
from opensvc_hb.core.step import HANDLERS


def test_every_event_type_has_handler():
    """An event that is missing in the table would end the daemon when it comes."""
    assert set(HANDLERS) == set(Event.__subclasses__())
