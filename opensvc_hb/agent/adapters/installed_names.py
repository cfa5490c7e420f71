"""Does this node have what the file of an installed agent's service names?

Our drivers are not installed beside such an agent, so the keywords that we can check are declared here. Any
other section is unknown. The agent is not run, because that takes seconds. Called by `preflight`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, Iterator, Mapping, Optional, Sequence

from opensvc_hb.agent.adapters.installed_sections import DATA_DIR_KEYS, is_device, units_of_script, value_of
from opensvc_hb.agent.adapters.unobeyed_keywords import FALSE_WORDS
from opensvc_hb.agent.config.keywords import Keyword, Names, command, scoped
from opensvc_hb.agent.config.named import Named, named_in
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYWORD_BY_NAME, TRIGGER_KEYWORDS
from opensvc_hb.agent.drivers import group_of
from opensvc_hb.agent.resource import CommandResult, Finding, Occasion, Severity
from opensvc_hb.agent.service.presence import Presence, Provided, find_program
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_NOT_STARTED = ("hb", "sync", "subset", "task", "check", "stonith")  # families that no start depends on


def _word(name: str, names: Names, *aliases: str) -> Keyword:
    return scoped(name, "", kind=Kind.WORD, names=names, aliases=aliases)


def _call(text: str) -> tuple[str, ...]:
    """Convert an application's verb, which is a command unless it is a position or a boolean."""
    return () if text.isdigit() or text.lower() in ("true", "yes", "t", "y", *FALSE_WORDS) else command(text)


_APPLICATION = (
    scoped("script", "", command, kind=Kind.CALL, names=Names.PROGRAM),
    scoped("start", "", _call, kind=Kind.CALL, names=Names.PROGRAM),
    scoped("stop", "", _call, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
    scoped("check", "", _call, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
    _word("cwd", Names.DIRECTORY),
)
_OWNERS = (_word("user", Names.USER), _word("group", Names.GROUP))
_ADDRESS = (_word("ipdev", Names.INTERFACE), _word("ipname", Names.HOST))
# The keywords that name something, by a section's family and type.
_KEYWORDS: Mapping[str, Sequence[Keyword]] = {
    **dict.fromkeys(("app.", "app.simple", "app.forking"), (*_APPLICATION, *_OWNERS)),
    **dict.fromkeys(("ip.", "ip.host"), _ADDRESS),
    **dict.fromkeys(("loop.", "disk.loop"), (_word("file", Names.FILE),)),
    **dict.fromkeys(("fs.bind", "fs.none"), (_word("dev", Names.DIRECTORY),)),
    **dict.fromkeys(("fs.tmpfs", "fs.flag", "fs.directory"), _OWNERS),
    **dict.fromkeys(("container.docker", "container.podman"), (_word("image", Names.IMAGE, "run_image"),)),
}


def installed_findings(
    config: ResolvedConfig, run: Callable[..., CommandResult]
) -> Iterator[tuple[str, Finding]]:
    """Yield each finding after its section."""
    sections = [name for name in config.file.sections if "#" in name and not _is_set(config, name, "disable")]
    presence = Presence(run, lambda: _provided(config, sections))
    for finding in _keyword_findings(config, DEFAULT, KEYWORD_BY_NAME["pre_monitor_action"], presence):
        yield DEFAULT, finding
    for section in sections:
        if section.partition("#")[0] in _NOT_STARTED:
            continue
        keywords = _keywords_of(config, section)
        findings = []
        if keywords is None:
            cause = "only the installed agent knows whether it can start here: try it with hbmgr drill"
            findings.append(Finding(cause, severity=Severity.UNKNOWN))
        for keyword in (*(keywords or ()), *TRIGGER_KEYWORDS):
            findings += _keyword_findings(config, section, keyword, presence)
        is_optional = _is_set(config, section, "optional")
        for finding in findings:
            yield section, finding._replace(severity=Severity.ADVICE) if is_optional else finding


def _is_set(config: ResolvedConfig, section: str, switch: str) -> bool:
    """Tell whether `disable` or `optional` holds on this node."""
    nodes = value_of(config, section, f"{switch}_on").lower().split()
    is_true = value_of(config, section, switch).lower() not in FALSE_WORDS
    return is_true or "nodes" in nodes or config.node in nodes


def _keywords_of(config: ResolvedConfig, section: str) -> Optional[Sequence[Keyword]]:
    """Return the keywords to check; None if they would not show that the section can start."""
    family = section.partition("#")[0]
    type_name = value_of(config, section, "type").lower()
    if family == "container" and any(value_of(config, DEFAULT, keyword) for keyword in DATA_DIR_KEYS):
        return None
    keywords = _KEYWORDS.get(f"{family}.{type_name}")
    if keywords is None and family == "fs" and is_device(value_of(config, section, "dev"), type_name, ""):
        return (_word("dev", Names.DEVICE), *_OWNERS)
    return keywords


def _keyword_findings(
    config: ResolvedConfig, section: str, keyword: Keyword, presence: Presence
) -> Iterator[Finding]:
    unreadable = Finding("only the installed agent can read this value", "", Severity.UNKNOWN, keyword.name)
    try:
        value = keyword.convert(config.value(section, keyword) or "")
    except ValueError:
        yield unreadable
        return
    for named in named_in(keyword, value):
        if "{" in named.name:
            yield unreadable
            continue
        yield from presence.findings(_resolved(config, section, named), Occasion.ROUND)
        if named.kind is Names.INTERFACE:
            yield from _link_findings(named)


def _link_findings(interface: Named) -> Iterator[Finding]:
    state = text_of(f"/sys/class/net/{interface.name}/operstate")
    if state in ("down", "lowerlayerdown"):
        cause = f"interface {interface.name} is down: set it up, and look at its cable"
        yield Finding(cause, keyword=interface.keyword)


def _resolved(config: ResolvedConfig, section: str, named: Named) -> Iterator[Named]:
    """Yield an object as the agent would find it; a link to `hbmgr` also names a unit."""
    if named.kind is Names.IMAGE:
        yield named._replace(engine=value_of(config, section, "type").lower())
    elif named.kind is Names.PROGRAM and named.keyword in ("script", "start", "stop", "check"):
        path = Path(config.file.path).with_suffix(".d") / named.name
        program = str(path) if path.exists() else find_program(named.name) or str(path)
        yield named._replace(name=program)
        yield from (named._replace(kind=Names.UNIT, name=unit) for unit in units_of_script(program))
    else:
        yield named


def _provided(config: ResolvedConfig, sections: Sequence[str]) -> Provided:
    families = {section.partition("#")[0] for section in sections}
    types = {value_of(config, section, "type").lower() for section in sections}
    file_systems = [section for section in sections if section.startswith("fs#")]
    return Provided(
        mount_points=tuple(filter(None, (value_of(config, section, "mnt") for section in file_systems))),
        directories=tuple(filter(None, (value_of(config, section, "path") for section in file_systems))),
        has_volumes=any(group_of(family) in ("disk", "volume") for family in families),
        has_pool=not {"pool", "zpool", "volume"}.isdisjoint(families | types),
    )
