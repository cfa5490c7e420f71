"""Nodes of today's simulated world that decide by the core of the last release.

That core has today's names, so records are translated by them. A field that the other side lacks is left
out, as on the wire and in the files.
"""

import contextlib
import dataclasses
import enum
import importlib
import sys
from functools import cache

from opensvc_hb.core.model import events, messages, node_state
from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.sim.cluster import inboxes, reservations

TODAY = "opensvc_hb"
PACKAGE = "last_hb"  # where the fixture `released_cores` puts the last core


def lay_out(source, folder):
    """Put the core of a release into a package of its own below a folder, which is then imported from."""
    for path in [*(source / "opensvc_hb/core").rglob("*.py"), source / "opensvc_hb/errors.py"]:
        made = folder / PACKAGE / path.relative_to(source / "opensvc_hb")
        made.parent.mkdir(parents=True, exist_ok=True)
        made.write_text(path.read_text(encoding="utf-8").replace(TODAY, PACKAGE), encoding="utf-8")
    (folder / PACKAGE / "__init__.py").touch()
    sys.path.insert(0, str(folder))


@cache
def _partner(kind, package):
    """Return the class of the same name in a package; None for a class of Python's."""
    home, _, module = kind.__module__.partition(".")
    if home not in (TODAY, PACKAGE):
        return None
    return getattr(importlib.import_module(f"{package}.{module}"), kind.__name__)


@cache
def _common_fields(kind, partner):
    names = [{field.name for field in dataclasses.fields(each)} for each in (kind, partner)]
    return tuple(set.intersection(*names) - {"summary"})  # the summary is only a cache


def _translate(thing, package):
    kind = type(thing)
    if kind is ResourceStatus and package == PACKAGE:
        return _released_report(thing)
    if kind.__name__ == "ResourceReport":
        details = (thing.detail,) if thing.detail else ()
        cause = _translate(thing.cause, TODAY)
        return ResourceStatus(thing.rid, Status[thing.status.name], details, cause, thing.manager_restarts)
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
    if package == PACKAGE:
        fields |= _fixed_flags(thing)
    return partner(**fields)


def _released_report(resource):
    """The last release has another record for the status of a resource, and another enum."""
    status = importlib.import_module(f"{PACKAGE}.core.model.states").ProbeStatus[resource.status.name]
    report = importlib.import_module(f"{PACKAGE}.core.model.events").ResourceReport
    return report(
        resource.rid, status, resource.detail, _translate(resource.cause, PACKAGE), resource.manager_restarts
    )


def _fixed_flags(record):
    """Return the flags that today's nodes always send, and that only the last release reads."""
    if isinstance(record, messages.Beat):
        return {"heeds_waived_acks": True}
    if isinstance(record, events.SlotView):
        return {"heeds_waivers": True, "heeds_promises": True}
    if isinstance(record, events.BeatReceived):
        return {"heeds_promises": LinkType(record.link_id.partition(":")[0]).is_slot}
    return {}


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


@contextlib.contextmanager
def decides_on(nodes):
    """Have these nodes decide by the last core; the test needs the fixture `released_cores`."""
    released_steps = importlib.import_module(f"{PACKAGE}.core.step").steps
    released_must_lock_out = importlib.import_module(f"{PACKAGE}.core.storage.reservations").must_lock_out
    steps, must_lock_out = inboxes.steps, reservations.must_lock_out

    def steps_there(core, happened, now):
        if core.config.node not in nodes:
            return steps(core, happened, now)
        state = core.released if isinstance(core, _ReleasedState) else _translate(core, PACKAGE)
        state, effects = released_steps(state, _translate(tuple(happened), PACKAGE), now)
        return _ReleasedState(state), _translate(effects, TODAY)

    def must_lock_out_there(core, instance):
        if not isinstance(core, _ReleasedState):
            return must_lock_out(core, instance)
        return released_must_lock_out(core.released, core.released.instances[instance.service])

    inboxes.steps, reservations.must_lock_out = steps_there, must_lock_out_there
    try:
        yield
    finally:
        inboxes.steps, reservations.must_lock_out = steps, must_lock_out
