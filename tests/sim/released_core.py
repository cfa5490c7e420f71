"""A node of today's simulated world that decides by the core of the last release.

Events are translated for that core, and its effects for the world, field by field. Whatever is newer than the
release is left out, as on the wire and in the files. Each name of the release must exist today, or have an
entry in `released_names`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import importlib
import pkgutil
import sys
from functools import lru_cache
from operator import attrgetter

from opensvc_hb import core as todays_core
from opensvc_hb import errors
from opensvc_hb.core.model import effects, events, node_state
from opensvc_hb.sim.cluster import inboxes
from tests.sim import released_names
from tests.sim.last_core import as_written_by

PACKAGE = "released_hb"
_PARTS = ("config", "effects", "events", "messages", "node_state", "states", "watching")
"""The modules of the release whose classes are translated."""


class NotKnownThere(Exception):
    """The release has no such class or member."""


class NameIsMissing(Exception):
    """A name of the release does not exist today, and `released_names` does not explain that."""


def lay_out(source, folder, package=PACKAGE):
    """Put the core of a release into a package of its own below a folder, which is then imported from."""
    for path in [*(source / "opensvc_hb/core").rglob("*.py"), source / "opensvc_hb/errors.py"]:
        made = folder / package / path.relative_to(source / "opensvc_hb")
        made.parent.mkdir(parents=True, exist_ok=True)
        made.write_text(path.read_text(encoding="utf-8").replace("opensvc_hb", package), encoding="utf-8")
    (folder / package / "__init__.py").touch()
    sys.path.insert(0, str(folder))


def _released(part):
    return importlib.import_module(f"{PACKAGE}.core.{part}")


def _classes_of(modules):
    """Return the records and enums that these modules define."""
    found = [(kind, module) for module in modules for kind in vars(module).values() if isinstance(kind, type)]
    own = dict.fromkeys(kind for kind, module in found if kind.__module__ == module.__name__)
    return [kind for kind in own if dataclasses.is_dataclass(kind) or issubclass(kind, enum.Enum)]


def _defaults(kind):
    return {field.name: field.default for field in dataclasses.fields(kind)}


def _has_field(kind, path):
    """Tell whether a record has a field; for "record.field", the default value of the record must have it."""
    first, _, rest = path.partition(".")
    defaults = _defaults(kind) if dataclasses.is_dataclass(kind) else {}
    return first in defaults and (not rest or _has_field(type(defaults[first]), rest))


def _arguments(defaults, values):
    """Turn values by path into values by field: each moved field goes into its record."""
    plain = {path: value for path, value in values.items() if "." not in path}
    for name in {path.partition(".")[0] for path in values if "." in path}:
        inner = {path.partition(".")[2]: values[path] for path in values if path.startswith(f"{name}.")}
        plain[name] = dataclasses.replace(defaults[name], **_arguments(vars(defaults[name]), inner))
    return plain


class Translator:
    """Translates records and enums between the release and today, in both directions."""

    def __init__(self, names=released_names):
        """Pair all names; raise NameIsMissing with each name that has no partner."""
        self._partner = {}  # of each class and each enum member, in both directions
        self._paths = {}  # for each class of the release: today's path of each field
        found = pkgutil.walk_packages(todays_core.__path__, f"{todays_core.__name__}.")
        today = _classes_of([errors, *(importlib.import_module(each.name) for each in found)])
        others = (_released("guardian").Order, importlib.import_module(f"{PACKAGE}.errors").ExitCode)
        missing, known = [], set()
        for old in (*_classes_of(map(_released, _PARTS)), *others):
            parts = old.__members__ if issubclass(old, enum.Enum) else _defaults(old)
            known.update([old.__name__, *(f"{old.__name__}.{part}" for part in parts)])
            if old.__name__ in names.LEFT_OUT:
                continue
            wanted = f".{names.CLASSES.get(old.__name__, old.__name__)}"
            fits = [kind for kind in today if f"{kind.__module__}.{kind.__name__}".endswith(wanted)]
            if len(fits) == 1:
                missing += self._pair(old, fits[0], parts, names)
            else:
                missing.append(f"{old.__name__} ({len(fits)} classes of today match)")
        listed = {*names.CLASSES, *names.FIELDS, *names.MEMBERS, *names.LEFT_OUT}
        missing += [f"{name} (not in the release)" for name in sorted(listed - known)]
        if missing:
            raise NameIsMissing(f"correct released_names.py for: {', '.join(missing)}")

    def _pair(self, old, new, parts, names):
        """Pair two classes and their fields or members; return the names that today's class lacks."""
        self._partner.update({old: new, new: old})
        is_enum = issubclass(old, enum.Enum)
        renamed = names.MEMBERS if is_enum else names.FIELDS
        keys = {part: f"{old.__name__}.{part}" for part in parts}
        paths = {part: renamed.get(key, part) for part, key in keys.items() if key not in names.LEFT_OUT}
        self._paths[old] = paths
        missing = []
        for part, path in paths.items():
            if is_enum and path in getattr(new, "__members__", {}):
                self._partner.update({(old, part): new[path], (new, path): old[part]})
            elif is_enum or not _has_field(new, path):
                missing.append(keys[part])
        return missing

    def translate(self, thing):
        """Return a value of one side as a value of the other side; raise NotKnownThere if it is too new."""
        kind = type(thing)
        if kind in (tuple, frozenset):
            return kind([self.translate(part) for part in thing])
        if hasattr(thing, "items"):
            return {name: self.translate(part) for name, part in thing.items()}
        is_enum = isinstance(thing, enum.Enum)
        if not is_enum and not dataclasses.is_dataclass(thing):
            return thing
        partner = self._partner.get((kind, thing.name) if is_enum else kind)
        if partner is None:
            raise NotKnownThere(repr(thing))
        if is_enum:
            return partner
        if kind in self._paths:
            return partner(**self.todays_fields(thing))
        paths = self._paths[partner].items()
        return partner(**{name: self.translate(attrgetter(path)(thing)) for name, path in paths})

    def todays_fields(self, record, only=None):
        """Return today's fields for a record of the release: all, or `only` one."""
        paths = self._paths[type(record)].items()
        wanted = [(name, path) for name, path in paths if only in (None, path.partition(".")[0])]
        values = {path: self.translate(getattr(record, name)) for name, path in wanted}
        return _arguments(_defaults(self._partner[type(record)]), values)


_translator = lru_cache(maxsize=None)(Translator)


class ReleasedState:
    """The state of such a node for the world; each field is translated when it is first read."""

    def __init__(self, released):
        self.released = released

    def __getattr__(self, name):
        known = _translator().todays_fields(self.released, only=name)
        self.__dict__[name] = known[name] if known else getattr(node_state.new_node(self.config), name)
        return self.__dict__[name]


@contextlib.contextmanager
def decides_on(nodes):
    """Have these nodes decide by the released core, which `lay_out` has put in place."""
    then = {part: _released(part) for part in ("node_state", "events", "step")}
    translate = _translator().translate
    steps = inboxes.steps

    def given(event):
        if isinstance(event, events.BeatReceived) and event.beat.is_name_query:
            return ()
        try:
            return (translate(event),)
        except NotKnownThere:
            return ()

    def steps_there(core, happened, now):
        if core.config.node not in nodes:
            return steps(core, [as_written_by(nodes, core.config, event) for event in happened], now)
        whole = core.released if isinstance(core, ReleasedState) else None
        if whole is None:
            whole = then["node_state"].new_node(translate(core.config))
        news = [known for event in happened for known in given(event)]
        whole, asked = then["step"].steps(whole, news or (then["events"].Ticked(),), now)
        wanted = [translate(effect) for effect in asked]
        for place, effect in enumerate(wanted):
            if isinstance(effect, effects.SendNow):
                beat = dataclasses.replace(effect.beat, knows_targets=False)
                wanted[place] = dataclasses.replace(effect, beat=beat)
        return ReleasedState(whole), tuple(wanted)

    inboxes.steps = steps_there
    try:
        yield
    finally:
        inboxes.steps = steps
