"""What becomes of an OpenHA installation here: the files that would be written, service by service.

`make_plan` reads, converts and checks; it writes nothing. Every error is found in one reading.

Called by `hbmgr import`.
"""

from __future__ import annotations

import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Dict, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.embedded import EmbeddedAgent
from opensvc_hb.cli.hbmgr.importing.convert import (
    ImportFindings,
    converted,
    monitor_line,
    node_line,
    read_or_tell,
    service_line,
    with_both_protocols,
)
from opensvc_hb.cli.hbmgr.importing.services import PlannedService, planned_service
from opensvc_hb.cli.hbmgr.importing.source import Source, day, last_written, usual_sources
from opensvc_hb.core.config import Protocol
from opensvc_hb.daemon.configuration.settings import Settings, read_settings
from opensvc_hb.daemon.openha.beside import MONITOR, program_places
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.links.cluster_files import read_monitor, read_nodes
from opensvc_hb.links.openha_limits import check_links
from opensvc_hb.links.openha_packet import SERVICES_MAX
from opensvc_hb.paths import Root
from opensvc_hb.services_table import ServiceLine, read_services


@dataclass(frozen=True)
class PlannedFile:
    """One file of `etc/opensvc/hb`."""

    path: Path  # the file's present or future path
    content: bytes  # the planned content
    before: Optional[bytes]  # the current content; None if the file does not exist

    @property
    def change(self) -> str:
        """Return what happens to the file: `new`, `replaced` or `unchanged`."""
        if self.before is None:
            return "new"
        return "unchanged" if self.before == self.content else "replaced"


@dataclass(frozen=True)
class Plan:
    """The complete plan of an import."""

    source: Source
    files: Tuple[PlannedFile, ...]
    services: Tuple[PlannedService, ...]
    programs: Tuple[Path, ...]  # the directories whose OpenHA programs are disabled
    notes: Tuple[str, ...]  # about things that are accepted but worth saying, in file order
    errors: Tuple[ConfigurationError, ...]  # if there is any, nothing is written

    @property
    def first(self) -> Tuple[str, ...]:
        """Return the freeze-stop commands that keep a peer from starting our services when OpenHA ends."""
        return tuple(
            f"on {service.threat}: {self.source.service_command} -A {service.line.name} freeze-stop "
            f"(where opensvc-hb runs: hbmgr freeze-stop {service.line.name})"
            for service in self.services
            if service.threat
        )


def make_plan(source: Source, root: Root, node: str, openha_runs: bool = False) -> Plan:
    """Return what importing an installation on this node would do."""
    # `root` is only read. `openha_runs`: OpenHA's daemons still run here.
    found = ImportFindings()
    found.errors.extend(source.errors)
    found.notes.extend(source.notes)
    _other_installations(source, root, found)
    contents = {
        "nodes": converted(source.nodes, node_line, found),
        "monitor": converted(source.monitor, monitor_line, found),
        "services": converted(source.services, service_line, found, required=False),
        "hb.conf": with_both_protocols(read_or_tell(root.hb / "hb.conf", found) or b""),
    }
    lines = _check(source, root, node, contents, found)
    agents = {declared.name: declared.svcname for declared in EmbeddedAgent(root, node).declare().services}
    services = tuple(planned_service(source, root, node, line, agents, openha_runs, found) for line in lines)
    _check_scripts(source, lines, found)
    _tunables(source, found)
    files = tuple(
        PlannedFile(root.hb / name, content, read_or_tell(root.hb / name, found))
        for name, content in contents.items()
        if content is not None
    )
    programs = directories_of_programs(source, root)
    return Plan(source, files, services, programs, tuple(found.notes), tuple(found.errors))


def directories_of_programs(source: Source, root: Root) -> Tuple[Path, ...]:
    own = (source.programs,) if (source.programs / MONITOR).exists() else ()
    return tuple(dict.fromkeys((*own, *program_places(root))))


def _check_scripts(source: Source, lines: Sequence[ServiceLine], found: ImportFindings) -> None:
    """Report each check script that may power the other node off, as OpenHA's guide suggests."""
    first: Dict[str, int] = {}
    for line in lines:
        first.setdefault(line.check_script, line.line)
    for script, number in first.items():
        if Path(script).name == "true":
            continue
        what = (
            f"{script} is called before each start, as by OpenHA; if it switches the other node off, better "
            "name that device in hb.conf: docs/fencing.md"
        )
        found.note(source.services, number, what)


def _other_installations(source: Source, root: Root, found: ImportFindings) -> None:
    """Report other OpenHA installations; it is an error if one ran more recently than this one."""
    for other in usual_sources(root):
        if other.monitor == source.monitor or not other.monitor.exists():
            continue
        here, there = last_written(source.states), last_written(other.states)
        if there > here:
            what = (
                f"the last state there is of {day(here) if here else 'no day at all'}, and that of another "
                f"OpenHA, in {other.states}, of {day(there)}: that one ran: hbmgr import {other.directory}"
            )
            found.error(source.states, 0, "", what)
        else:
            what = f"another OpenHA lies here, not read: {source.monitor.parent} is; name what ran"
            found.note(other.monitor.parent, 0, what)


def _check(
    source: Source, root: Root, node: str, contents: Mapping[str, Optional[bytes]], found: ImportFindings
) -> Tuple[ServiceLine, ...]:
    """Parse the planned files as the daemon will; return the valid lines of the services file."""
    lines: Tuple[ServiceLine, ...] = ()
    with tempfile.TemporaryDirectory(prefix="hbmgr-import-") as folder:
        stage = Path(folder)
        (stage / "conf.d").mkdir()
        for name, content in contents.items():
            if content is not None:
                (stage / name).write_bytes(content)
        for extra in sorted((root.hb / "conf.d").glob("*.conf")):
            (stage / "conf.d" / extra.name).write_bytes(read_or_tell(extra, found) or b"")
        shown: Dict[str, str] = {
            str(stage / "nodes"): str(source.nodes),
            str(stage / "monitor"): str(source.monitor),
            str(stage / "services"): str(source.services),
        }

        def attempt(read: Callable[[], object]) -> object:
            try:
                return read()
            except ConfigurationErrors as several:
                for one in several.errors:
                    path = shown.get(one.path, one.path.replace(str(stage), str(root.hb)))
                    found.errors.append(ConfigurationError(path, one.line, one.where, one.what))
                return None

        nodes = attempt(lambda: read_nodes(stage / "nodes")) if contents["nodes"] is not None else None
        if isinstance(nodes, tuple):
            links = (
                attempt(lambda: read_monitor(stage / "monitor", nodes))
                if contents["monitor"] is not None
                else None
            )
            if isinstance(links, tuple):
                impossible, notes = check_links(links, Protocol.BOTH, str(source.monitor))
                found.errors.extend(impossible)
                found.notes.extend(notes)
            if node not in nodes:
                have = ", ".join(nodes)
                found.error(source.nodes, 0, "", f"this node, {node}, is not listed (have {have})")
        read = attempt(lambda: read_services(stage / "services"))
        lines = read if isinstance(read, tuple) else ()
        settings = attempt(lambda: read_settings(stage, under_root=root.top != Path("/")))
        if isinstance(settings, Settings) and settings.protocol is not Protocol.BOTH:
            what = "is not both after all: remove it there, and import again"
            found.error(root.hb / "conf.d", 0, "protocol", what)
    if len(lines) > SERVICES_MAX:
        what = f"{len(lines)} services: next to a node with OpenHA at most {SERVICES_MAX} are possible"
        found.error(source.services, 0, "", what)
    for line in lines:
        strange = [name for name in line.nodes if isinstance(nodes, tuple) and name not in nodes]
        if strange and node in line.nodes:
            what = f"{', '.join(strange)} is not in {source.nodes}: add it there"
            found.error(source.services, line.line, "primary, secondary", what)
    return lines


def _tunables(source: Source, found: ImportFindings) -> None:
    """Report the effect of each tunable."""
    words = {
        "HEARTBEAT_TALK_DELAY_ON_START": "has no counterpart: wait_for_peer of hb.conf (90 s) is how long a "
        "node waits for a peer that it has not heard yet, and START_READY is offered, not slept",
        "FREEZE_SERVICE_SECONDARY_INSTANCE_ON_START": "has no counterpart: an instance that is frozen stays "
        "frozen across boots (hbmgr freeze-stop), one that is not is free",
    }
    for name, tunable in source.tunables.items():
        if name in words and source.tunables_path is not None:
            found.note(source.tunables_path, tunable.line, f"{name} {words[name]}")
