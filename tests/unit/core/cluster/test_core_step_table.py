"""Does every event have a handler?"""

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import Event, OrderGiven
from opensvc_hb.core.model.link_events import LinkEvent
from opensvc_hb.core.step import EVENT_HANDLERS, step
from tests.core_builders import NOW, make_config, make_node


def test_every_event_type_has_handler():
    """An event that is missing in the table would end the daemon when it comes."""
    assert set(EVENT_HANDLERS) == {*Event.__subclasses__(), *LinkEvent.__subclasses__()} - {LinkEvent}


def test_reload_is_journaled_with_the_user_who_requested_it():
    """The handler is a lambda in the table, which mypy does not check."""
    _, effects = step(make_node(make_config()), OrderGiven("reload", "root"), NOW)
    assert "reload by root" in [effect.text for effect in effects if isinstance(effect, fx.Journal)]
