"""Nodes of today's simulated world that decide by the core of release 0.5.0.

That core has today's names, so records are translated by them. A field that the other side lacks is left
out, as on the wire and in the files. `released_core` does the same for the first release.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import importlib
from functools import cache

from opensvc_hb.core.model import events, node_state
from opensvc_hb.sim.cluster import inboxes

COMMIT = "47421736"
PACKAGE = "last_hb"
TODAY = "opensvc_hb"


@cache
def _partner(kind):
    """Return the class of the same name on the other side; None for a class of Python's."""
    package, _, module = kind.__module__.partition(".")
    other = {PACKAGE: TODAY, TODAY: PACKAGE}.get(package)
    return other and getattr(importlib.import_module(f"{other}.{module}"), kind.__name__)


@cache
def _common_fields(kind):
    names = [{field.name for field in dataclasses.fields(each)} for each in (kind, _partner(kind))]
    return tuple(set.intersection(*names) - {"summary"})  # the summary is only a cache


def _translate(thing):
    kind = type(thing)
    partner = _partner(kind)
    if not partner:
        if kind in (tuple, frozenset):
            return kind(map(_translate, thing))
        return {key: _translate(part) for key, part in thing.items()} if hasattr(thing, "items") else thing
    if isinstance(thing, enum.Enum):
        return partner[thing.name]
    if isinstance(thing, tuple):
        return partner(*map(_translate, thing))
    return partner(**{name: _translate(getattr(thing, name)) for name in _common_fields(kind)})


class _ReleasedState:
    """The state of such a node for the world; each field is translated when it is first read."""

    def __init__(self, released):
        self.released = released

    def __getattr__(self, name):
        is_known = name in _common_fields(node_state.NodeState)
        value = _translate(getattr(self.released, name)) if is_known else getattr(node_state.NodeState, name)
        self.__dict__[name] = value
        return value


def as_written_by(nodes, config, event):
    """Return an event as it is if these nodes write their slots like 0.5.0, or an earlier release."""
    if isinstance(event, events.BeatReceived) and event.beat.sender in nodes:
        return dataclasses.replace(event, heeds_promises=False)
    if not isinstance(event, events.LinkDrained) or event.slot is None:
        return event
    if not any(link.id == event.link_id and link.node in nodes for link in config.links):
        return event
    return dataclasses.replace(event, slot=dataclasses.replace(event.slot, heeds_promises=False))


@contextlib.contextmanager
def decides_on(nodes):
    """Have these nodes decide by the released core, which `released_core.lay_out` has put in `PACKAGE`."""
    released_steps = importlib.import_module(f"{PACKAGE}.core.step").steps
    steps = inboxes.steps

    def steps_there(core, happened, now):
        if core.config.node not in nodes:
            return steps(core, [as_written_by(nodes, core.config, event) for event in happened], now)
        state = core.released if isinstance(core, _ReleasedState) else _translate(core)
        state, effects = released_steps(state, _translate(tuple(happened)), now)
        return _ReleasedState(state), _translate(effects)

    inboxes.steps = steps_there
    try:
        yield
    finally:
        inboxes.steps = steps
