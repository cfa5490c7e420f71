"""Which keywords may stand in a section? Prepared once, since each service's file is read against them."""

from __future__ import annotations

import functools
from typing import Any, FrozenSet, Iterable, Mapping, NamedTuple, Sequence, Tuple, Type

from opensvc_hb.agent.drivers import DriverFinder, Missing
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service_file.keywords import Keyword
from opensvc_hb.agent.service_file.reading import ENV, ResolvedConfig
from opensvc_hb.agent.service_file.sections import (
    DEFAULT_KEYWORDS,
    RESERVATION_KEYWORDS,
    RESOURCE_KEYWORDS,
    STONITH_KEYWORDS,
    SUBSET_KEYWORDS,
)
from opensvc_hb.ini import DEFAULT
from opensvc_hb.values import Kind


class SectionKeywords(NamedTuple):
    """The keywords of one kind of section, by name and alias; `options` are those for the driver."""

    by_name: Mapping[str, Keyword]
    defaults: Mapping[str, Any]
    required: FrozenSet[str]
    options: Tuple[str, ...] = ()


def _prepared(keywords: Sequence[Keyword], options: Tuple[str, ...] = ()) -> SectionKeywords:
    by_alias = {alias: keyword for keyword in keywords for alias in keyword.aliases}
    return SectionKeywords(
        by_name={**by_alias, **{keyword.name: keyword for keyword in keywords}},
        defaults={keyword.name: keyword.default for keyword in keywords},
        required=frozenset(keyword.name for keyword in keywords if keyword.required),
        options=options,
    )


def of_fence_agent(names: Iterable[str]) -> SectionKeywords:
    """Return the keywords of a [stonith#N] whose type is a fence agent with options of these names."""
    known = {keyword.name: keyword for keyword in (TYPE, *RESOURCE_KEYWORDS)}
    options = tuple(name for name in dict.fromkeys(names) if name not in known)
    return _prepared(
        (*known.values(), *(Keyword(name, "", scopable=True, kind=Kind.TEXT) for name in options)), options
    )


def keywords_of(driver: Type[Resource]) -> SectionKeywords:
    """Return the keywords of a driver's sections: its own, and those common to all."""
    made: SectionKeywords = _made_once(driver)  # type: ignore[arg-type]  # a class has its own hash
    return made


@functools.cache
def _made_once(driver: Type[Resource]) -> SectionKeywords:
    of_section = {keyword.name: keyword for keyword in driver.keywords}
    chooser = of_section.setdefault("type", TYPE)
    of_section["type"] = chooser._replace(kind=chooser.kind or Kind.WORD)
    options = tuple(of_section)
    for keyword in SHARED if is_on_disks(driver) else RESOURCE_KEYWORDS:
        of_section.setdefault(keyword.name, keyword)
    return _prepared(tuple(of_section.values()), options)


def with_more(driver: Type[Resource], names: Iterable[str]) -> SectionKeywords:
    """Return a driver's keywords, plus the undeclared `names` if the driver `takes_more`."""
    known = keywords_of(driver)
    more = [name for name in dict.fromkeys(names) if name not in known.by_name] if driver.takes_more else []
    if not more:
        return known
    keywords = (*known.by_name.values(), *(Keyword(name, "", scopable=True, kind=Kind.TEXT) for name in more))
    return _prepared(tuple(dict.fromkeys(keywords)), (*known.options, *more))


def is_on_disks(driver: Type[Resource]) -> bool:
    return driver.reservable_disks is not Resource.reservable_disks


TYPE = Keyword("type", "Chooses the driver.", scopable=True, kind=Kind.WORD)
OF_DEFAULT = _prepared(DEFAULT_KEYWORDS)
OF_SUBSET = _prepared(SUBSET_KEYWORDS)
OF_STONITH = _prepared((*STONITH_KEYWORDS, *RESOURCE_KEYWORDS))
SHARED = (*RESOURCE_KEYWORDS, *RESERVATION_KEYWORDS)
ANY_BY_NAME = {
    name: keyword for keyword in (*DEFAULT_KEYWORDS, *SHARED) for name in (keyword.name, *keyword.aliases)
}


def declared(finder: DriverFinder, reading: ResolvedConfig, section: str, keyword: str) -> Keyword:
    """Return the declaration of a keyword in a section; an unknown keyword gets a minimal one."""
    family = section.partition("#")[0]
    known = ANY_BY_NAME.get(keyword)
    if section != DEFAULT and family != ENV:
        try:
            type_name = reading.value(section, TYPE) or ""
        except ValueError:
            type_name = ""
        written = {keyword, *(entry.keyword for entry in reading.file.entries(section))}
        driver = finder.choose(family, type_name, written)
        if not isinstance(driver, Missing):
            known = keywords_of(driver).by_name.get(keyword, known)
    return known or Keyword(keyword, "", scopable=True)


# Other programs' names for our keywords. The first candidate that the section knows is suggested.
_MEANT: Mapping[str, Tuple[str, ...]] = {
    "address": ("ipname",),
    "addr": ("ipname",),
    "command": ("script", "run_command"),
    "device": ("dev", "ipdev"),
    "directory": ("mnt", "path"),
    "image": ("run_image",),
    "interface": ("ipdev",),
    "ip": ("ipname",),
    "mask": ("netmask",),
    "mount": ("mnt",),
    "mount_options": ("mnt_opt",),
    "mount_point": ("mnt",),
    "mountpoint": ("mnt",),
    "nic": ("ipdev",),
    "options": ("mnt_opt", "run_args", "opts"),
    "ports": ("run_args",),
    "volumes": ("run_args",),
}


def nearest(word: str, known: Iterable[str]) -> str:
    import difflib

    names = list(known)
    meant = [name for name in _MEANT.get(word, ()) if name in names]
    found = meant or difflib.get_close_matches(word, names, 1, 0.7)
    return found[0] if found else ""
