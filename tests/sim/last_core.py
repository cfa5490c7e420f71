"""Nodes of today's simulated world that decide by the core of release 0.7.0, 0.6.0 or 0.5.0.

Those cores have today's names, so records are translated by them. A field that the other side lacks is left
out, as on the wire and in the files.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import importlib
import sys
from functools import cache
from typing import NamedTuple

from opensvc_hb.core.model import events, node_state
from opensvc_hb.core.model.guardian_schedule import RECHECK_S
from opensvc_hb.sim.cluster import inboxes
from tests.released import LAST as LAST_COMMIT

TODAY = "opensvc_hb"


class Release(NamedTuple):
    commit: str
    package: str  # where the fixture `released_cores` puts its core
    heeds_promises: bool  # whether its slot says that it obeys each restart promise


LAST = Release(LAST_COMMIT, "last_hb", heeds_promises=True)
RELEASE_0_6 = Release("52bba97a", "hb_0_6", heeds_promises=True)
RELEASE_0_5 = Release("47421736", "hb_0_5", heeds_promises=False)
RELEASES = (LAST, RELEASE_0_6, RELEASE_0_5)
# Today's records need these fields, which 0.6.0 lacks. The world only asks whether a recheck is under way.
_NEW_FIELDS = {node_state.Recheck: {"limit_s": RECHECK_S, "peers": {}, "waived": frozenset()}}


def lay_out(source, folder, package):
    """Put the core of a release into a package of its own below a folder, which is then imported from."""
    for path in [*(source / "opensvc_hb/core").rglob("*.py"), source / "opensvc_hb/errors.py"]:
        made = folder / package / path.relative_to(source / "opensvc_hb")
        made.parent.mkdir(parents=True, exist_ok=True)
        made.write_text(path.read_text(encoding="utf-8").replace("opensvc_hb", package), encoding="utf-8")
    (folder / package / "__init__.py").touch()
    sys.path.insert(0, str(folder))


@cache
def _partner(kind, package):
    """Return the class of the same name in a package; None for a class of Python's."""
    home, _, module = kind.__module__.partition(".")
    if home not in (TODAY, *(release.package for release in RELEASES)):
        return None
    return getattr(importlib.import_module(f"{package}.{module}"), kind.__name__)


@cache
def _common_fields(kind, partner):
    names = [{field.name for field in dataclasses.fields(each)} for each in (kind, partner)]
    return tuple(set.intersection(*names) - {"summary"})  # the summary is only a cache


def _translate(thing, package):
    kind = type(thing)
    partner = _partner(kind, package)
    if not partner:
        if kind in (tuple, frozenset):
            return kind(_translate(part, package) for part in thing)
        if hasattr(thing, "items"):
            return {key: _translate(part, package) for key, part in thing.items()}
        return thing
    if isinstance(thing, enum.Enum):
        return partner[thing.name]
    if isinstance(thing, tuple):
        return partner(*(_translate(part, package) for part in thing))
    names = _common_fields(kind, partner)
    fields = {name: _translate(getattr(thing, name), package) for name in names}
    return partner(**{**_NEW_FIELDS.get(partner, {}), **fields})


class _ReleasedState:
    """The state of such a node for the world; each field is translated when it is first read."""

    def __init__(self, released):
        self.released = released

    def __getattr__(self, name):
        if name in _common_fields(node_state.NodeState, type(self.released)):
            value = _translate(getattr(self.released, name), TODAY)
        else:
            value = getattr(node_state.NodeState, name)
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
def decides_on(nodes, release=LAST):
    """Have these nodes decide by a released core; the test needs the fixture `released_cores`."""
    package = release.package
    released_steps = importlib.import_module(f"{package}.core.step").steps
    steps = inboxes.steps
    old_writers = () if release.heeds_promises else nodes

    def steps_there(core, happened, now):
        if core.config.node not in nodes:
            return steps(core, [as_written_by(old_writers, core.config, event) for event in happened], now)
        state = core.released if isinstance(core, _ReleasedState) else _translate(core, package)
        state, effects = released_steps(state, _translate(tuple(happened), package), now)
        return _ReleasedState(state), _translate(effects, TODAY)

    inboxes.steps = steps_there
    try:
        yield
    finally:
        inboxes.steps = steps
