"""A node of today's simulated world that decides by the core of the last release.

Events are handed to that core, and its effects to the world, field by field: what one side does not know is
left out, as on the wire and in the files.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import importlib
import sys
from functools import lru_cache

from opensvc_hb import errors
from opensvc_hb.core import (
    config,
    effects,
    events,
    guardian,
    instance,
    messages,
    node_state,
    states,
    watching,
)
from opensvc_hb.sim import inboxes

PACKAGE = "released_hb"
_PARTS = ("config", "effects", "events", "guardian", "messages", "node_state", "states", "watching")
RENAMED = {"Guard": "ArmGuardian", "Order": "GuardOrder", "Outcome": "ActionResult", "Answer": "ProbeStatus"}
"""Today's names of the release's classes."""


class NotKnownThere(Exception):
    """The other release has no such thing."""


def lay_out(source, folder):
    """Put the core of a release into a package of its own below a folder, which is then imported from."""
    for path in [*(source / "opensvc_hb/core").rglob("*.py"), source / "opensvc_hb/errors.py"]:
        made = folder / PACKAGE / path.relative_to(source / "opensvc_hb")
        made.parent.mkdir(parents=True, exist_ok=True)
        made.write_text(path.read_text(encoding="utf-8").replace("opensvc_hb", PACKAGE), encoding="utf-8")
    (folder / PACKAGE / "__init__.py").touch()
    sys.path.insert(0, str(folder))


class _Vocabulary:
    """The records and words of a release, by name."""

    def __init__(self, modules, others):
        """`others` maps the other release's names to those of these modules."""
        self._known = {}
        for module in modules:
            for name, kind in vars(module).items():
                if isinstance(kind, type) and (dataclasses.is_dataclass(kind) or issubclass(kind, enum.Enum)):
                    self._known.setdefault(name, kind)
        self._known.update({there: self._known[here] for there, here in others.items()})
        self._fields = lru_cache(maxsize=None)(self._shared_fields)

    def _shared_fields(self, kind):
        ours = self._known.get(kind.__name__)
        if ours is None:
            raise NotKnownThere(kind.__name__)
        names = {field.name for field in dataclasses.fields(ours)}
        return ours, tuple(field.name for field in dataclasses.fields(kind) if field.name in names)

    def say(self, thing):
        """Return the same thing in these words; raises NotKnownThere."""
        kind = type(thing)
        if isinstance(thing, enum.Enum):
            word = getattr(self._known.get(kind.__name__), "__members__", {}).get(thing.name)
            if word is None:
                raise NotKnownThere(f"{kind.__name__}.{thing.name}")
            return word
        if kind in (tuple, frozenset):
            return kind([self.say(part) for part in thing])
        if hasattr(thing, "items"):
            return {name: self.say(part) for name, part in thing.items()}
        if dataclasses.is_dataclass(thing):
            ours, names = self._fields(kind)
            return ours(**{name: self.say(getattr(thing, name)) for name in names})
        return thing


class ReleasedState:
    """What the world asks of the state of such a node; each part is put into today's words when asked for."""

    def __init__(self, whole, today):
        self.whole = whole
        self._today = today

    def __getattr__(self, name):
        if name in ("summary", "held") or not hasattr(self.whole, name):
            part = getattr(node_state.new_node(self.config), name)
        else:
            part = self._today.say(getattr(self.whole, name))
        self.__dict__[name] = part
        return part


@contextlib.contextmanager
def decides_on(nodes):
    """Have these nodes decide by the released core, which `lay_out` has put in place."""
    then = {part: importlib.import_module(f"{PACKAGE}.core.{part}") for part in (*_PARTS, "step")}
    released = _Vocabulary([then[part] for part in _PARTS], {now: old for old, now in RENAMED.items()})
    known = (config, effects, events, guardian, instance, messages, node_state, states, watching, errors)
    today = _Vocabulary(known, RENAMED)
    steps = inboxes.steps

    def given(event):
        if isinstance(event, events.BeatReceived) and event.beat.calls:
            return ()
        try:
            return (released.say(event),)
        except NotKnownThere:
            return ()

    def steps_there(core, happened, now):
        if core.config.node not in nodes:
            return steps(core, happened, now)
        whole = core.whole if isinstance(core, ReleasedState) else None
        if whole is None:
            whole = then["node_state"].new_node(released.say(core.config))
        news = [known for event in happened for known in given(event)]
        whole, asked = then["step"].steps(whole, news or (then["events"].Ticked(),), now)
        wanted = [today.say(effect) for effect in asked]
        for place, effect in enumerate(wanted):
            if isinstance(effect, effects.SendNow):
                beat = dataclasses.replace(effect.beat, knows_wishes=False)
                wanted[place] = dataclasses.replace(effect, beat=beat)
        return ReleasedState(whole, today), tuple(wanted)

    inboxes.steps = steps_there
    try:
        yield
    finally:
        inboxes.steps = steps
