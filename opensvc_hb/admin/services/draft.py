"""Holds what is settled of a new service, and renders its file. Changes nothing."""

import math
import os
import re
import secrets
import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from opensvc_hb.admin.data.paths import disk_directory, parse_mounts
from opensvc_hb.admin.data.survey import DataReport, find_data
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.replicas import Replica
from opensvc_hb.admin.host.services import services_by_mount_point
from opensvc_hb.admin.kinds.base import ApplicationKind, DiskFacts, Position, WantedDisk
from opensvc_hb.admin.kinds.copies import copy_sections, is_copyable
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS, NO_APPLICATION, of_disk_kinds, require_usable_disk
from opensvc_hb.admin.service_text import bind_section, quoted, section_text, values_of, with_keywords
from opensvc_hb.admin.services import app_check
from opensvc_hb.admin.services.addresses import AddressPlacer, provider_lines
from opensvc_hb.admin.services.gateway_check import with_gateway_checks
from opensvc_hb.admin.services.node_facts import NodeFacts, survey_node
from opensvc_hb.admin.services.replica_choice import ReplicaChooser
from opensvc_hb.admin.services.stack_choice import StackChooser
from opensvc_hb.admin.services.stack_sections import Keywords, with_stacks
from opensvc_hb.admin.services.wanted import WantedService
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.sections import KEYWORD_BY_NAME
from opensvc_hb.agent.service.disk_layout import is_disk_directory, is_in_use
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.tracking.data_paths import DataPlace, contains


class ServiceDraft:
    """What is settled so far of a new service, and what the nodes see of it."""

    def __init__(self, session: Session, wanted: WantedService) -> None:
        self._session = session
        self._operator = session.operator
        self._wanted = wanted
        self.name = wanted.name
        self.keywords = list(wanted.keywords)
        self.app_check = None if wanted.app_check is None else app_check.command_line(wanted.app_check)
        self.gateway_checks: list[Mapping[str, str]] = []  # for each network, the command by node
        self.chooser = StackChooser(session, wanted.name)
        self.stacks: Sequence[Keywords] = ()  # empty for a single stack, which has the disk to itself
        self.kind = NO_APPLICATION
        self.programs: list[str] = []
        self.companions: list[str] = []  # the units that move with an application of another kind
        for option, names in wanted.programs.items():
            self.choose(APPLICATION_KINDS[option], names)
        self.disk = wanted.disk or ""
        self.replica: Replica | None = None
        self.replica_chooser = ReplicaChooser(session, wanted)
        self._replica_secret = secrets.token_hex(16)
        self._unfinished_nodes: Sequence[str] = ()
        try:
            # The directories that move to the disk; its mount point is the first.
            self.directories = [self._original_path(path) for path in parse_mounts(wanted.mounts)]
        except ValueError as error:
            raise WrongInvocation(f"add --mount: {error}") from None
        self.synced = _copied_directories(wanted.copies)
        self.ip_command = wanted.ip_command
        self.placer = AddressPlacer(session, wanted.keywords)
        self.left_behind: Sequence[DataPlace] = ()
        self.warnings: Sequence[str] = ()
        self.addresses = wanted.addresses
        self.ports: Sequence[str] = ()  # where the application waits for clients
        self.needs_restart = False  # True if the application would not notice its new address
        self.node_facts: dict[str, NodeFacts] = {}

    @property
    def own_facts(self) -> NodeFacts:
        return self.node_facts[self._session.node]

    @property
    def program(self) -> str:
        return next(iter(self.programs), "")

    @property
    def wanted_disk(self) -> WantedDisk | None:
        if not self.disk:
            return None
        if self.replica is not None:
            by_node = dict.fromkeys(self.node_facts, self.own_disk)
            parts = (self.replica, self._replica_secret, self._unfinished_nodes)
            return WantedDisk(self.name, self.disk, by_node, (), *parts)
        stated = [line.partition("=")[2] for line in self.keywords if line.startswith(("vg#", "disk#"))]
        by_node = {node: facts.disk for node, facts in self.node_facts.items()}
        return WantedDisk(self.name, self.disk, by_node, stated)

    @property
    def own_disk(self) -> DiskFacts:
        return self.own_facts.disk if self.replica is None else DiskFacts(size_bytes=self.replica.size_bytes)

    @property
    def is_disk_blank(self) -> bool:
        return bool(self.disk) and not self.own_disk.type

    def use_replica(self, replica: Replica | None) -> None:
        if replica is not None:
            self.replica = replica
            self.disk = replica.device

    def choose(self, kind: ApplicationKind, names: Sequence[str]) -> None:
        self.kind = kind
        if kind.is_path:
            names = [self._original_path(os.path.abspath(name)) for name in names]  # noqa: PTH100 - keep links
        self.programs = list({name.removesuffix(".service"): name for name in names}.values())

    def _original_path(self, path: str) -> str:
        """Return the path that a shell means if it still stands in a directory that `add` has renamed."""
        return re.sub(rf"\.before-{re.escape(self.name)}-\d{{8}}-\d{{6}}(?=/|$)", "", path)

    def discover(self, list_programs: bool = False) -> None:
        """Ask each node what it has."""
        further = tuple(self.programs[1:])
        disk = self.disk if self.replica is None else ""
        request = survey_node(self.name, self.kind.option, self.program, further, disk, list_programs)
        self.node_facts = self._session.nodes.send_to_all(request)
        agent_by_node = {node: facts.dialect or "embedded" for node, facts in self.node_facts.items()}
        if len(set(agent_by_node.values())) > 1:
            summary = ", ".join(f"{agent} on {node}" for node, agent in agent_by_node.items())
            raise Refused(f"the nodes' agents read different files ({summary}): install the same on all")

    def matches_file(self, config_text: str) -> bool:
        """Tell whether a service's file says all that the options say."""
        programs = [name.removesuffix(".service") for name in self.programs]
        has_values = values_of(config_text).issuperset(
            map(quoted, (*programs, *self.directories, *self.synced))
        )
        return has_values and self.has_settings_of(config_text, self.keywords)

    def has_settings_of(self, config_text: str, keyword_lines: Sequence[str]) -> bool:
        """Tell whether a service's file has the disk, the addresses, the checks and these keywords."""
        required = [address.partition("/")[0] for address in self.addresses]
        required += [quoted(self.disk)] if self.disk else []
        has_values = values_of(config_text).issuperset(required)
        applied = self._apply_keywords(config_text, keyword_lines)
        if not self.app_check:
            return has_values and applied == config_text
        is_equal = config_text in (applied, app_check.with_check(applied, self.app_check))
        return has_values and is_equal and app_check.has_check(config_text, self.app_check)

    def interfaces(self) -> dict[str, dict[str, str]]:
        return self.placer.interfaces(self.addresses, self.node_facts, self.ip_command is not None)

    def require_usable_disk(self) -> None:
        disk = self.wanted_disk
        if disk is not None:
            require_usable_disk(disk)

    def new_disk_directory(self) -> str:
        taken = services_by_mount_point(self._session.root, self._session.node)
        return disk_directory(self.name, [*taken, *self.directories])

    def give_disk_its_directory(self) -> None:
        """Mount a disk with several directories on one of root, so that none of them contains the others."""
        mount = self.directories[0]
        is_plain_mount_point = (
            bool(self.stacks) and not is_in_use(mount) and not contains(mount, self.programs)
        )
        if is_disk_directory(mount) or is_plain_mount_point:
            return
        self.directories.insert(0, self.new_disk_directory())
        self._session.report(
            f"The disk is mounted on {self.directories[0]}, and each of its directories from there."
        )

    def check_disk(self, may_format: bool) -> None:
        """Refuse a disk that the nodes do not see alike, or that has no file system and may get none."""
        if self.replica is not None:
            self._unfinished_nodes = self.replica_chooser.unfinished_nodes()
            return
        self.require_usable_disk()
        if self.is_disk_blank and not may_format:
            problem = f"{self.disk} has no file system"
            if not (
                self._operator.is_interactive and self._operator.confirm(f"{problem}. Make an ext4 on it?")
            ):
                raise Refused(f"{problem}: add --mkfs for an ext4, or make another one yourself")

    def data_report(self) -> DataReport:
        return self._session.send_here(find_data(self.name, self.render()))

    @property
    def existing_settings(self) -> tuple[dict[str, str], str]:
        """The keywords of an existing application, and its definition, by the first node that has it."""
        settings = dict(next((facts.known for facts in self.node_facts.values() if facts.known), {}))
        self.kind.require_found(self.program, settings)
        definition = settings.pop("definition", "")
        return settings, definition

    @property
    def _environment(self) -> str:
        """A clustered service is in production, unless an agent or a node.conf demands another type."""
        is_demanded = any(facts.is_environment_set or facts.dialect for facts in self.node_facts.values())
        return self.own_facts.environment if is_demanded else "PRD"

    def render(self) -> str:
        facts = self.own_facts
        spec = ServiceSpec(
            nodes=self._session.nodes.names,
            environment=self._environment,
            kind=self.kind,
            programs=() if self.stacks else self.programs,
            keywords=self.existing_settings[0],
            disk=self.wanted_disk if self.directories else None,
            directories=self.directories,
            interfaces=self.interfaces(),
            dialect=facts.dialect,
            stop_limit_s=facts.stops_within_s,
            netmasks=self.placer.netmasks,
            synced=self.synced,
        )
        text = file_text(spec)
        if self.stacks:
            text = with_stacks(f"{text}\n{self.chooser.engine_check}", self.stacks, self.chooser.providers)
        keyword_lines = self.keywords
        if self.disk and not self.directories:  # a line for a disk without a section would make it invalid
            keyword_lines = [line for line in keyword_lines if not line.startswith("fs#")]
        text = self._apply_keywords(text, keyword_lines)
        if self.app_check:
            text = app_check.with_check(text, self.app_check)
        return with_gateway_checks(text, self.gateway_checks)

    def _apply_keywords(self, config_text: str, keyword_lines: Sequence[str]) -> str:
        """Add these lines, and those that other options stand for."""
        wanted = self._wanted
        lines = [f"check#{number}.check={line}" for number, line in enumerate(wanted.checks, 1)]
        if wanted.failback is not None:
            lines.append(f"hb#0.failback={wanted.failback}")
        if wanted.after:
            lines.append(f"DEFAULT.parents={' '.join(wanted.after)}")
        return with_keywords(config_text, [*lines, *provider_lines(self.ip_command), *keyword_lines])


def _copied_directories(texts: Sequence[str]) -> list[str]:
    try:
        paths = parse_mounts(texts)
    except ValueError as error:
        raise WrongInvocation(f"add --copy: {error}") from None
    for path in paths:
        if not is_copyable(path):
            raise WrongInvocation(f"add --copy: {path!r} has a special sign: name its parent")
    return paths


class ServiceSpec(NamedTuple):
    """A new service as the operator requested it."""

    nodes: Sequence[str]
    environment: str
    kind: ApplicationKind = NO_APPLICATION
    programs: Sequence[str] = ()  # the applications' names or paths, in the order of start
    keywords: Mapping[str, str] = {}  # further keywords of the application's section
    disk: WantedDisk | None = None
    directories: Sequence[str] = ()  # the disk's mount point, and those that are mounted from there
    interfaces: Mapping[str, Mapping[str, str]] = {}  # the interface for each service address on each node
    dialect: str = ""  # the installed agent's file format ("1.5" ... "2.1"); "" for the embedded agent
    stop_limit_s: float = 0.0  # the stop timeout of the application's units; 0 if unknown
    netmasks: Mapping[str, int] = {}  # the prefix length of each address outside the nodes' networks
    synced: Sequence[str] = ()  # the directories that are copied to the other nodes


def file_text(spec: ServiceSpec) -> str:
    # Agents 1.8 and 2.1 take service_type from the node. Without an id, 2.1 would generate one on each node.
    header_by_dialect = {"1.8": "", "2.1": f"id = {uuid.uuid4()}\n"}
    header = header_by_dialect.get(spec.dialect, f"service_type = {spec.environment}\n")
    if spec.dialect == "1.8" and spec.kind.option == "image":
        header += "docker_daemon_private = false\n"  # by default that agent expects a daemon of the service
    stop_timeout_line = ""
    stop_timeout_s = math.ceil(spec.stop_limit_s / 0.9) + 20  # a unit gets only 90% of it
    if stop_timeout_s > KEYWORD_BY_NAME["stop_timeout"].default and not spec.dialect:
        stop_timeout_line = f"\nstop_timeout = {stop_timeout_s}"
    blocks = [
        f"[DEFAULT]\n{header}nodes = {' '.join(spec.nodes)}{stop_timeout_line}",
        f"[hb#0]\ntype = {'openha' if spec.dialect in header_by_dialect else 'OpenHA'}",
    ]
    for number, (address, interfaces) in enumerate(spec.interfaces.items(), 1):
        netmask = {"netmask": str(spec.netmasks[address])} if address in spec.netmasks else {}
        keywords = {"ipname": address, **netmask, **_interface_keywords(interfaces)}
        blocks.append(section_text(f"ip#{number}", keywords))
    if spec.disk is not None:
        blocks += _disk_sections(spec.disk, spec.directories, spec.dialect)
    for number, name in enumerate(spec.programs, 1):
        keywords = spec.kind.section(name, Position(number, len(spec.programs), spec.dialect), spec.keywords)
        blocks.append(section_text(f"{spec.kind.family}#{number}", keywords))
    return "\n\n".join([*blocks, *copy_sections(spec.synced, spec.kind.family == "container")]) + "\n"


def _disk_sections(disk: WantedDisk, directories: Sequence[str], dialect: str) -> list[str]:
    mount, *further = directories
    sections = of_disk_kinds(lambda kind: kind.sections(disk, dialect))
    keywords = {"type": disk.own.type or "ext4", "dev": quoted(disk.name), "mnt": quoted(mount)}
    sections.append(section_text("fs#1", keywords))
    return sections + [bind_section(number, mount, folder) for number, folder in enumerate(further, 2)]


def _interface_keywords(by_node: Mapping[str, str]) -> dict[str, str]:
    """Return the interface that most nodes have, and a keyword for each node with another one."""
    common = Counter(by_node.values()).most_common(1)[0][0]
    return {"ipdev": common, **{f"ipdev@{node}": name for node, name in by_node.items() if name != common}}
