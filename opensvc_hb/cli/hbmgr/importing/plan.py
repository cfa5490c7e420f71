"""What becomes of an OpenHA installation here: the files that would be written, service by service.

`make_plan` reads, converts and checks; it writes nothing. Every error is found in one reading.
"""

import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.cli.hbmgr.importing import convert
from opensvc_hb.cli.hbmgr.importing.convert import ImportDraft, convert_file, read_or_report
from opensvc_hb.cli.hbmgr.importing.services import PlannedService, planned_service
from opensvc_hb.cli.hbmgr.importing.source import OpenHaSetup, date_text, states_written_at, usual_sources
from opensvc_hb.core.model.config import Protocol
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.openha.beside import MONITOR, program_directories
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.links.cluster_files import read_monitor, read_nodes
from opensvc_hb.links.openha.limits import check_links
from opensvc_hb.links.openha.packet import SERVICES_MAX
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import ServiceLine, read_services

_T = TypeVar("_T")


@dataclass(frozen=True)
class PlannedFile:
    """One file of `etc/opensvc/hb`."""

    path: Path  # where the file is, or will be written
    content: bytes  # the content that the import will write
    before: bytes | None  # the current content; None if the file does not exist

    @property
    def change(self) -> str:
        """Return what happens to the file: `new`, `replaced` or `unchanged`."""
        if self.before is None:
            return "new"
        return "unchanged" if self.before == self.content else "replaced"


@dataclass(frozen=True)
class ImportPlan:
    """The complete plan of an import."""

    source: OpenHaSetup
    files: tuple[PlannedFile, ...]
    services: tuple[PlannedService, ...]
    programs: tuple[Path, ...]  # the directories whose OpenHA programs are disabled
    notes: tuple[str, ...]  # remarks that do not block the import, in file order
    errors: tuple[ConfigurationError, ...]  # errors that block the import; any error means no write

    @property
    def freeze_commands(self) -> tuple[str, ...]:
        """Return the freeze-stop commands that keep a peer from starting our services when OpenHA ends."""
        return tuple(
            f"on {service.competing_node}: {self.source.service_command} -A {service.line.name} freeze-stop "
            f"(where opensvc-hb runs: hbmgr freeze-stop {service.line.name})"
            for service in self.services
            if service.competing_node
        )


def make_plan(source: OpenHaSetup, root: Root, node: str, openha_runs: bool = False) -> ImportPlan:
    draft = ImportDraft(source, root, node, openha_runs, list(source.errors), list(source.notes))
    _check_other_installations(source, root, draft)
    bytes_by_name = {
        "nodes": convert_file(source.nodes, convert.convert_node_line, draft),
        "monitor": convert_file(source.monitor, convert.convert_monitor_line, draft),
        "services": convert_file(source.services, convert.convert_service_line, draft, required=False),
        "hb.conf": convert.with_both_protocols(read_or_report(root.hb / "hb.conf", draft) or b""),
    }
    service_lines = _validate_files(draft, bytes_by_name)
    svcnames = {service.name: service.svcname for service in EmbeddedAgent(root, node).declare().services}
    services = tuple(planned_service(draft, line, svcnames) for line in service_lines)
    _check_scripts(source, service_lines, draft)
    _note_tunables(source, draft)
    files = tuple(
        PlannedFile(root.hb / name, data_bytes, read_or_report(root.hb / name, draft))
        for name, data_bytes in bytes_by_name.items()
        if data_bytes is not None
    )
    programs = directories_of_programs(source, root)
    return ImportPlan(source, files, services, programs, tuple(draft.notes), tuple(draft.errors))


def directories_of_programs(openha: OpenHaSetup, root: Root) -> tuple[Path, ...]:
    program_dirs = (openha.programs,) if (openha.programs / MONITOR).exists() else ()
    return tuple(dict.fromkeys((*program_dirs, *program_directories(root))))


def _check_scripts(openha: OpenHaSetup, service_lines: Sequence[ServiceLine], draft: ImportDraft) -> None:
    """Report each check script that may power the other node off, as OpenHA's guide suggests."""
    line_by_script: dict[str, int] = {}
    for line in service_lines:
        line_by_script.setdefault(line.check_script, line.line)
    for script, line_number in line_by_script.items():
        if Path(script).name == "true":
            continue
        message = (
            f"{script} is called before each start, as by OpenHA; if it switches the other node off, better "
            "name that device in hb.conf: docs/2-setup/fencing.md"
        )
        draft.note(openha.services, line_number, message)


def _check_other_installations(openha: OpenHaSetup, root: Root, draft: ImportDraft) -> None:
    """Report other OpenHA installations; it is an error if one ran more recently than this one."""
    for other_setup in usual_sources(root):
        if other_setup.monitor == openha.monitor or not other_setup.monitor.exists():
            continue
        own_mtime = states_written_at(openha.states)
        other_mtime = states_written_at(other_setup.states)
        if other_mtime > own_mtime:
            message = (
                f"the last state there is of {date_text(own_mtime) if own_mtime else 'no day at all'}, "
                f"and that of another OpenHA, in {other_setup.states}, of {date_text(other_mtime)}: "
                f"that one ran: hbmgr import {other_setup.directory}"
            )
            draft.error(openha.states, 0, "", message)
        else:
            message = f"another OpenHA lies here, not read: {openha.monitor.parent} is; name what ran"
            draft.note(other_setup.monitor.parent, 0, message)


def _validate_files(draft: ImportDraft, file_bytes: Mapping[str, bytes | None]) -> tuple[ServiceLine, ...]:
    """Parse the planned files as the daemon will; return the valid lines of the services file."""
    openha = draft.source
    root = draft.root
    node = draft.node
    with tempfile.TemporaryDirectory(prefix="hbmgr-import-") as folder:
        temp_dir = Path(folder)
        _write_trial_files(draft, file_bytes, temp_dir)
        openha_paths = {"nodes": openha.nodes, "monitor": openha.monitor, "services": openha.services}
        source_paths = {str(temp_dir / name): str(path) for name, path in openha_paths.items()}

        def try_read(read_file: Callable[[], _T]) -> _T | None:
            try:
                return read_file()
            except ConfigurationErrors as error_list:
                for error in error_list.errors:
                    path = source_paths.get(error.path, error.path.replace(str(temp_dir), str(root.hb)))
                    draft.errors.append(ConfigurationError(path, error.line, error.where, error.what))
                return None

        nodes = try_read(lambda: read_nodes(temp_dir / "nodes")) if file_bytes["nodes"] is not None else None
        if nodes is not None and file_bytes["monitor"] is not None:
            links = try_read(lambda: read_monitor(temp_dir / "monitor", nodes))
            if links is not None:
                link_errors, link_notes = check_links(links, Protocol.BOTH, str(openha.monitor))
                draft.errors.extend(link_errors)
                draft.notes.extend(link_notes)
        if nodes is not None and node not in nodes:
            draft.error(openha.nodes, 0, "", f"this node, {node}, is not listed (have {', '.join(nodes)})")
        service_lines = try_read(lambda: read_services(temp_dir / "services")) or ()
        settings = try_read(lambda: read_settings(temp_dir, root.shares_machine))
        if settings is not None and settings.protocol is not Protocol.BOTH:
            message = "is not both after all: remove it there, and import again"
            draft.error(root.hb / "conf.d", 0, "protocol", message)
    _validate_services(draft, service_lines, nodes)
    return service_lines


def _write_trial_files(draft: ImportDraft, file_bytes: Mapping[str, bytes | None], folder: Path) -> None:
    """Fill a folder with the planned files, and with the node's present conf.d."""
    (folder / "conf.d").mkdir()
    for name, content in file_bytes.items():
        if content is not None:
            (folder / name).write_bytes(content)
    for extra_file in sorted((draft.root.hb / "conf.d").glob("*.conf")):
        (folder / "conf.d" / extra_file.name).write_bytes(read_or_report(extra_file, draft) or b"")


def _validate_services(draft: ImportDraft, lines: Sequence[ServiceLine], nodes: Sequence[str] | None) -> None:
    openha = draft.source
    if len(lines) > SERVICES_MAX:
        message = f"{len(lines)} services: next to a node with OpenHA at most {SERVICES_MAX} are possible"
        draft.error(openha.services, 0, "", message)
    if nodes is None:
        return  # the nodes file has its own error
    for line in lines:
        unknown_nodes = [name for name in line.nodes if name not in nodes]
        if unknown_nodes and draft.node in line.nodes:
            message = f"{', '.join(unknown_nodes)} is not in {openha.nodes}: add it there"
            draft.error(openha.services, line.line, "primary, secondary", message)


def _note_tunables(openha: OpenHaSetup, draft: ImportDraft) -> None:
    tunable_effects = {
        "HEARTBEAT_TALK_DELAY_ON_START": "has no counterpart: wait_for_peer of hb.conf (90 s) is how long a "
        "node waits for a peer that it has not heard yet, and a start follows as soon as the peer agrees",
        "FREEZE_SERVICE_SECONDARY_INSTANCE_ON_START": "has no counterpart: an instance that is frozen stays "
        "frozen across boots (hbmgr freeze-stop), and a boot freezes no other instance",
    }
    for name, tunable in openha.tunables.items():
        if name in tunable_effects and openha.tunables_path is not None:
            draft.note(openha.tunables_path, tunable.line, f"{name} {tunable_effects[name]}")
