"""The file of a new service while it takes shape, from options and answers. Changes nothing."""

from __future__ import annotations

import itertools
import os
import re
import secrets
import textwrap
from functools import partial
from typing import Callable, Iterable, Mapping, Optional, Sequence, TypeVar

from opensvc_hb.admin.data.application import ProbeAddresses
from opensvc_hb.admin.data.choice import DataChooser, likely_places, places_text
from opensvc_hb.admin.data.contents import FindDiskUse
from opensvc_hb.admin.data.directories import measure
from opensvc_hb.admin.data.paths import disk_directory, parse_mounts
from opensvc_hb.admin.data.survey import DataReport, FindData
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.replicas import Replica
from opensvc_hb.admin.host.services import service_configs, services_by_mount_point, values_in
from opensvc_hb.admin.kinds.base import ApplicationKind, DiskFacts, Position, WantedDisk
from opensvc_hb.admin.kinds.copies import is_copyable
from opensvc_hb.admin.kinds.disk import common_disks, usable_bytes
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS, NO_APPLICATION, require_usable_disk
from opensvc_hb.admin.service_text import SIDE_KEYWORDS, quoted, sections_of, values_of, with_keywords
from opensvc_hb.admin.services import app_check
from opensvc_hb.admin.services.addresses import AddressPlacer, command_warnings, provider_lines
from opensvc_hb.admin.services.gateway_check import PingGateway, with_gateway_checks
from opensvc_hb.admin.services.new_file import ServiceSpec, file_text
from opensvc_hb.admin.services.node_facts import NodeFacts, SurveyNode, shared_networks
from opensvc_hb.admin.services.replica_choice import ReplicaChooser
from opensvc_hb.admin.services.stack_choice import StackChooser
from opensvc_hb.admin.services.stack_sections import Keywords, with_stacks
from opensvc_hb.admin.services.wanted import AddQuestions, Programs, WantedService
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.monitoring.disk_layout import is_disk_directory, is_in_use
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.tracking.data_paths import DataPlace, contains, is_below, volume_of

Answer = TypeVar("Answer")
_ADJUSTMENT = re.compile(r"(DEFAULT|env|(ip|hb|check)#\w+)\.|fs#\w+\.mnt_opt")
_NO_PLACES = (
    "No directory with its data was found. If it will store any, such as uploads in the users' homes,\n"
    "name each directory with --mount: only those move."
)


class ServiceDraft:
    """What is settled so far of a new service, and what the nodes see of it."""

    def __init__(self, session: Session, wanted: WantedService) -> None:
        self._session = session
        self._operator = session.operator
        self._wanted = wanted
        self._name = wanted.name
        self._keywords = list(wanted.keywords)
        self._app_check = None if wanted.app_check is None else app_check.command_line(wanted.app_check)
        self._gateway_checks: list[Mapping[str, str]] = []  # for each network, the command by node
        self.chooser = StackChooser(session, wanted.name)
        self.stacks: Sequence[Keywords] = ()  # empty for a single stack, which has the disk to itself
        self.kind = NO_APPLICATION
        self.programs: list[str] = []
        self.companions: list[str] = []  # the units that move with an application of another kind
        for option, names in wanted.programs.items():
            self._choose(APPLICATION_KINDS[option], names)
        self.disk = wanted.disk or ""
        self.replica: Optional[Replica] = None
        self._replica_chooser = ReplicaChooser(session, wanted)
        self._replica_secret = secrets.token_hex(16)
        self._unfinished_nodes: Sequence[str] = ()
        try:
            # The directories that move to the disk; its mount point is the first.
            self.directories = [self._original_path(path) for path in parse_mounts(wanted.mounts)]
        except ValueError as error:
            raise WrongInvocation(f"add --mount: {error}") from None
        self.synced = _copied_directories(wanted.copies)
        self._ip_command = wanted.ip_command
        self._placer = AddressPlacer(session, wanted.keywords)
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
    def wanted_disk(self) -> Optional[WantedDisk]:
        if not self.disk:
            return None
        if self.replica is not None:
            by_node = dict.fromkeys(self.node_facts, self.own_disk)
            parts = (self.replica, self._replica_secret, self._unfinished_nodes)
            return WantedDisk(self._name, self.disk, by_node, (), *parts)
        stated = [line.partition("=")[2] for line in self._keywords if line.startswith(("vg#", "disk#"))]
        by_node = {node: facts.disk for node, facts in self.node_facts.items()}
        return WantedDisk(self._name, self.disk, by_node, stated)

    @property
    def own_disk(self) -> DiskFacts:
        return self.own_facts.disk if self.replica is None else DiskFacts(size_bytes=self.replica.size_bytes)

    @property
    def is_disk_blank(self) -> bool:
        return bool(self.disk) and not self.own_disk.type

    def use_replica(self, replica: Optional[Replica]) -> None:
        if replica is not None:
            self.replica = replica
            self.disk = replica.device

    def _choose(self, kind: ApplicationKind, names: Sequence[str]) -> None:
        self.kind = kind
        if kind.is_path:
            names = [self._original_path(os.path.abspath(name)) for name in names]  # noqa: PTH100 - keep links
        self.programs = list({name.removesuffix(".service"): name for name in names}.values())

    def _original_path(self, path: str) -> str:
        """Return the path that a shell means if it still stands in a directory that `add` has renamed."""
        return re.sub(rf"\.before-{re.escape(self._name)}-\d{{8}}-\d{{6}}(?=/|$)", "", path)

    def discover(self, list_programs: bool = False) -> None:
        """Ask each node what it has."""
        further = tuple(self.programs[1:])
        disk = self.disk if self.replica is None else ""
        request = SurveyNode(self._name, self.kind.option, self.program, further, disk, list_programs)
        self.node_facts = self._session.nodes.send_to_all(request)
        agent_by_node = {node: facts.dialect or "embedded" for node, facts in self.node_facts.items()}
        if len(set(agent_by_node.values())) > 1:
            summary = ", ".join(f"{agent} on {node}" for node, agent in agent_by_node.items())
            raise Refused(f"the nodes' agents read different files ({summary}): install the same on all")

    # -- a file that exists -----------------------------------------------------------------------

    def matches_file(self, config_text: str) -> bool:
        """Tell whether a service's file says all that the options say."""
        programs = [name.removesuffix(".service") for name in self.programs]
        has_values = values_of(config_text).issuperset(
            map(quoted, (*programs, *self.directories, *self.synced))
        )
        return has_values and self.has_settings_of(config_text, self._keywords)

    def has_settings_of(self, config_text: str, keyword_lines: Sequence[str]) -> bool:
        """Tell whether a service's file has the disk, the addresses, the checks and these keywords."""
        required = [address.partition("/")[0] for address in self.addresses]
        required += [quoted(self.disk)] if self.disk else []
        has_values = values_of(config_text).issuperset(required)
        applied = self._apply_keywords(config_text, keyword_lines)
        if not self._app_check:
            return has_values and applied == config_text
        is_equal = config_text in (applied, app_check.with_check(applied, self._app_check))
        return has_values and is_equal and app_check.has_check(config_text, self._app_check)

    # -- what the options omit --------------------------------------------------------------------

    def complete(self, questions: AddQuestions) -> None:
        """Find what the options omit; on a terminal the operator chooses."""
        is_dialogue = self._needs_dialogue()
        if is_dialogue:
            self.discover(list_programs=True)
        free_disks = [facts.disks for facts in self.node_facts.values()]
        self._complete_programs(questions, is_dialogue)
        self._state_price()
        if self._wanted.replicate:
            self._require_replica()
        if is_dialogue:
            self._choose_disk(questions, common_disks(free_disks))
        elif self._operator.is_interactive and self.programs and not (self.disk or self.synced):
            self._offer_replica(self._data_report())
        self._complete_directories(questions, is_dialogue)
        if is_dialogue and not self.addresses:
            self._choose_addresses(questions)
        self._check_choices()
        self._find_gateways()
        self._choose_replica_network()

    def _needs_dialogue(self) -> bool:
        """Tell whether the operator is asked for all that is open: the application, its disk, its address."""
        lacks_programs = not self.programs and (self._wanted.all_stacks or not self._has_own_sections)
        lacks_disk = self.kind.brings_directories and not self.disk
        return self._operator.is_interactive and (lacks_programs or lacks_disk)

    def _ask_until_usable(self, question: Callable[[], Answer], take: Callable[[Answer], None]) -> Answer:
        """Repeat a question while the nodes refuse its answer, so that a typo costs no earlier answer."""
        while True:
            answer = question()
            try:
                take(answer)
            except (Refused, WrongInvocation) as error:
                self._session.report(textwrap.indent(str(error), "  "))
            else:
                return answer

    def _take_programs(self, chosen: Programs) -> None:
        self._choose(chosen.kind, chosen.names)
        if self.programs:
            self.discover()
            self._require_programs()

    def _complete_programs(self, questions: AddQuestions, is_dialogue: bool) -> None:
        takes_all_stacks = self._wanted.all_stacks
        if is_dialogue and not (takes_all_stacks or self.programs):
            question = partial(questions.choose_programs, self._name, self.own_facts.programs)
            takes_all_stacks = self._ask_until_usable(question, self._take_programs).takes_all_stacks
        if takes_all_stacks or self.kind.is_stack:
            self._choose_stacks(takes_all_stacks)
        if is_dialogue or takes_all_stacks:
            self.discover()
        if self._operator.is_interactive and self.kind.has_companions:
            self._require_programs()
            self._offer_companions()

    def _require_replica(self) -> None:
        named_bytes = sum(measure(folder).needs_bytes for folder in self.directories)
        needs_bytes = max(named_bytes, self._data_report().needs_bytes)
        self.use_replica(self._replica_chooser.require(self.node_facts, needs_bytes))

    def _complete_directories(self, questions: AddQuestions, is_dialogue: bool) -> None:
        is_interactive = self._operator.is_interactive
        if self.kind.brings_directories:
            self._take_required_directories()
        if self.disk and not self.directories and (is_interactive or self._wanted.move_data):
            if not is_dialogue:
                self._show_places(likely_places(self._data_report()))
            proposal = self._proposed_mount()
            self.directories = [questions.choose_mount(proposal) if is_interactive else proposal]

    def _choose_addresses(self, questions: AddQuestions) -> None:
        question = partial(
            questions.choose_addresses, shared_networks(self.node_facts), self._data_report().ports
        )
        self._ask_until_usable(question, self._take_addresses)
        if self._placer.netmasks and self._ip_command is None and not self.own_facts.dialect:
            self._ip_command = questions.choose_ip_command()

    def _take_addresses(self, addresses: Sequence[str]) -> None:
        for config in service_configs(self._session.root, self._session.node):
            for address in values_in(config, ["ipname"]):
                if address in addresses and config.svcname != self._name:
                    raise Refused(f"{address} is the address of {config.svcname}: choose a free one")
        self.addresses = addresses
        self._placer.netmasks.clear()  # those of a refused answer
        self._interfaces()  # it finds the routed addresses
        if addresses and not self._placer.netmasks:  # a routed one is probed when its provider is known
            conflicts = self._session.send_here(ProbeAddresses(self._name, self.render())).errors
            if conflicts:
                raise Refused("\n".join(conflicts))

    def _check_choices(self) -> None:
        self._require_complete()
        self.warnings = self._find_warnings()
        for warning in self.warnings:
            self._session.report(warning)
        self._require_programs()
        self.check_disk(self._wanted.mkfs)

    def _choose_replica_network(self) -> None:
        if self.replica is not None:
            used = [by_node[self._session.node] for by_node in self._interfaces().values()]
            self.replica = self._replica_chooser.away_from_clients(self.replica, self.node_facts, used)

    @property
    def _has_own_sections(self) -> bool:
        """Whether --kw says what is to run, and does not only adjust what the dialogue would write."""
        return any(not _ADJUSTMENT.match(line) for line in self._wanted.keywords)

    def _find_warnings(self) -> list[str]:
        """Return what the options permit, but hardly mean."""
        warnings = command_warnings(self._ip_command)
        if not (self.programs or self.disk or self._has_own_sections):
            problem = f"{self._name} has no application: after a move, none answers at its address"
            warnings.append(f"warning: {problem}. To name one, use an option such as --unit or --docker")
        return warnings

    def _state_price(self) -> None:
        if self.kind.brings_directories and self.own_facts.dialect:
            raise Refused(f"add --{self.kind.option} needs the embedded agent: see docs/2-setup/agents.md")
        if self.kind.price is not None:
            self._session.report(self.kind.price)

    def _take_required_directories(self) -> None:
        if not self.disk:
            raise Refused(f"add --{self.kind.option} needs a disk: name it with --disk or --replicate")
        required = self._data_report().required
        self.directories = [path for path in self.directories if not is_below(path, required)] + [*required]
        self.give_disk_its_directory()

    def _find_gateways(self) -> None:
        """Find the networks of the service's addresses in which a gateway answers each node."""
        networks = {tuple(by_node.items()) for by_node in self._interfaces().values()}
        for network in sorted(networks) if len(self.node_facts) > 1 else ():
            commands = {}
            for node, interface in network:
                check = self._session.nodes.send(node, PingGateway(self._name, interface)).check
                if check is None:
                    break
                commands[node] = check
            else:
                self._gateway_checks.append(commands)

    def _interfaces(self) -> dict[str, dict[str, str]]:
        """Return each node's interface for each address."""
        return self._placer.interfaces(self.addresses, self.node_facts, self._ip_command is not None)

    def _choose_stacks(self, takes_all: bool) -> None:
        """Settle which stacks the service gets, and which services it follows."""
        if self.own_facts.dialect:
            if takes_all or len(self.programs) > 1:
                raise Refused("add: beside an installed agent a service takes no compose stacks")
            return
        files = self.chooser.all_files() if takes_all else self.chooser.with_related(self.programs)
        if not files:
            raise Refused(f"no compose stack runs on {self._session.node} without a service: start one")
        self._choose(self.chooser.kind, files)
        if takes_all or len(files) > 1:
            self.stacks = self.chooser.keywords_of(self.programs)
        if not any(line.startswith("DEFAULT.hard_affinity=") for line in self._keywords):
            leaders = self.chooser.services_to_follow(files)
            if leaders:
                self._keywords.append(f"DEFAULT.hard_affinity={' '.join(leaders)}")

    def _require_complete(self) -> None:
        if bool(self.disk) != bool(self.directories):
            raise WrongInvocation(
                "add: --disk and --mount go together, as do --replicate and --mount; --move-data "
                "finds the directories itself"
            )
        if not (self.programs or self._keywords or self.disk or self.addresses):
            kind_options = ", ".join(f"--{option}" for option in APPLICATION_KINDS)
            raise WrongInvocation(f"add: say what is to run: one of {kind_options}")
        if self._app_check and self.own_facts.dialect:
            raise Refused(
                "add: an installed agent runs no --app-check: leave it out; see docs/3-run/restarts.md"
            )
        if (self._ip_command or self.synced) and self.own_facts.dialect:
            raise Refused(
                "add: --ip-command and --copy need the embedded agent: use --kw for your agent's keywords"
            )
        if self.synced and len(self.node_facts) == 1:
            raise WrongInvocation("add --copy: the service has no other node that would get the copies")
        if self._app_check and len(self.stacks) > 1:
            raise WrongInvocation("add --app-check: name the stack, as in --kw container#NAME.check=COMMAND")
        if len(self.directories) > 1 and self.own_facts.dialect:
            raise Refused("add: beside an installed agent a disk takes one directory: give one --mount")

    def _require_programs(self) -> None:
        for name in self.own_facts.missing_units:
            problem = f"{self._session.node} has no {self.kind.option} {name}"
            raise Refused(f"{problem}: correct the name, or install its package")

    def _offer_companions(self) -> None:
        companions = self._data_report().companions
        for unit, reason, is_proposed in companions:
            if self._operator.confirm(f"{unit} {reason}. Make it a part of the service?", is_proposed):
                self._add_unit(unit)
        if companions:
            self.discover()

    def _add_unit(self, unit: str) -> None:
        unit_kind = APPLICATION_KINDS["unit"]
        if self.kind is unit_kind:
            self.programs.append(unit)
            return
        self.companions.append(unit)
        taken = sections_of(self.render(), "app")
        number = next(number for number in itertools.count(1) if f"app#{number}" not in taken)
        # On a plain server, too, the containers run although this unit fails.
        keywords = {**unit_kind.section(unit, Position(number, number, ""), {}), **SIDE_KEYWORDS}
        for keyword, value in keywords.items():
            self._keywords.append(f"app#{number}.{keyword}={value}")

    # -- the disk and the data --------------------------------------------------------------------

    def _show_places(self, places: Sequence[DataPlace]) -> None:
        heading = "These places were found for its data; there may be more:"
        self._session.report(f"\n{places_text(heading, places) if places else _NO_PLACES}")

    def _choose_disk(self, questions: AddQuestions, disks: Mapping[str, DiskFacts]) -> None:
        report = self._data_report()
        places = likely_places(report)
        if not self.stacks:  # their long list comes with the question whether to move them
            self._show_places(places)
        if not self.disk and not self.synced:
            # Blank disks of virtual machines often have equal names without being shared.
            if not any(disk.type or disk.lasting_id for disk in disks.values()):
                self._offer_replica(report)
            if self.replica is None:
                proposal = _proposed_disk(self._name, disks, report.needs_bytes)
                question = partial(questions.choose_disk, disks, proposal, _has_data(report))
                self._ask_until_usable(question, self._take_disk)

    def _take_disk(self, disk: Optional[str]) -> None:
        self.disk = disk or ""
        self.discover()
        if disk is None:
            return
        self._require_usable_disk()
        conflicts = []
        for node, use in self._session.nodes.send_to_all(FindDiskUse(self._name, disk)).items():
            may_stay_mounted = node == self._session.node and not use.services  # the next answer decides
            conflicts += use.conflicts(node, disk, use.mounted if may_stay_mounted else ())
        if conflicts:
            raise Refused("\n".join(conflicts))

    def _require_usable_disk(self) -> None:
        disk = self.wanted_disk
        if disk is not None:
            require_usable_disk(disk)

    def _offer_replica(self, report: DataReport) -> None:
        if _has_data(report) or self.directories:
            self.use_replica(self._replica_chooser.offer(self.node_facts, report.needs_bytes))

    def _proposed_mount(self) -> str:
        """Return the disk's former place, the application's own directory, or the only one with data."""
        if self.own_facts.former_mount:
            return self.own_facts.former_mount
        if self.stacks:
            return self._disk_directory()
        home = self.kind.home(self.program)
        if home is not None:
            return home
        report = self._data_report()
        movable = [place.path for place in likely_places(report) if not place.obstacle]
        folders = [path for path in movable if not volume_of(path)] or list(report.homes)
        if (len(folders) > 1 or (movable and not folders)) and not self.own_facts.dialect:
            return self._disk_directory()
        return folders[0] if folders else f"/srv/{self._name}"

    def _disk_directory(self) -> str:
        taken = services_by_mount_point(self._session.root, self._session.node)
        return disk_directory(self._name, [*taken, *self.directories])

    def give_disk_its_directory(self) -> None:
        """Mount a disk with several directories on one of root, so that none of them contains the others."""
        mount = self.directories[0]
        is_plain_mount_point = (
            bool(self.stacks) and not is_in_use(mount) and not contains(mount, self.programs)
        )
        if is_disk_directory(mount) or is_plain_mount_point:
            return
        self.directories.insert(0, self._disk_directory())
        self._session.report(
            f"The disk is mounted on {self.directories[0]}, and each of its directories from there."
        )

    def check_disk(self, may_format: bool) -> None:
        """Refuse a disk that the nodes do not see alike, or that has no file system and may get none."""
        if self.replica is not None:
            self._unfinished_nodes = self._replica_chooser.unfinished_nodes()
            return
        self._require_usable_disk()
        if self.is_disk_blank and not may_format:
            problem = f"{self.disk} has no file system"
            if not (
                self._operator.is_interactive and self._operator.confirm(f"{problem}. Make an ext4 on it?")
            ):
                raise Refused(f"{problem}: add --mkfs for an ext4, or make another one yourself")

    def resolve_local_data(self, on_disk: Iterable[str]) -> None:
        """Move, or leave behind, the data outside the disk; `on_disk` are the directories that it has."""
        self.directories = list(dict.fromkeys((*self.directories, *on_disk)))
        report = self._data_report()
        is_embedded = not self.own_facts.dialect
        self.needs_restart = report.binds_each_address and bool(self.addresses)
        if is_embedded:
            self._keywords[:0] = self._policy_lines(report)  # a later line of --kw replaces one
        spare_nodes = self._session.nodes.names[1:]
        chooser = DataChooser(self._operator, self.disk, is_embedded, self._wanted.move_data, spare_nodes)
        choice = chooser.choose(report)
        self.directories += choice.moved
        self.synced += choice.synced
        self.left_behind = choice.left
        self.ports = report.ports
        moved = [os.path.realpath(folder) for folder in (*self.directories, *self.synced)]
        if spare_nodes:
            self._warn_of_databases([path for path in report.open_databases if not is_below(path, moved)])
        if (self.disk or self.synced) and spare_nodes:
            self._warn_of_named_data([path for path in report.named_after_node if is_below(path, moved)])

    def _policy_lines(self, report: DataReport) -> list[str]:
        lines = []
        # A sync sends these only with the operator's word.
        if report.config_paths and report.user_config_paths and "\nconfig_paths " not in self.render():
            lines.append(f"DEFAULT.config_paths={' '.join(report.user_config_paths)}")
        for number, address in enumerate(self._interfaces(), 1):
            if report.binds_each_address and address not in self._placer.netmasks:
                lines.append(f"ip#{number}.alias=false")
        return lines

    def _warn_of_databases(self, paths: Sequence[str]) -> None:
        """A database in a cache may be dispensable, so this is only a warning."""
        for path in paths:
            option = "--mount" if self.disk else "--copy"
            warning = (
                f"warning: the open database {path} stays on {self._session.node}. "
                f"If {self._name} needs it on each node, name its directory with {option}"
            )
            self._session.report(warning)
            self.warnings = [*self.warnings, warning]

    def _warn_of_named_data(self, paths: Sequence[str]) -> None:
        """The name may be there by chance, so without a terminal this is only a warning."""
        if not paths:
            return
        self._session.report(
            f"warning: these data are named after {self._session.node}: {', '.join(paths)}\n"
            "On another node the application may look for that node's name, and start empty.\n"
            "Give it a fixed name in its settings; see docs/3-run/applications.md"
        )
        if self._operator.is_interactive and not self._operator.confirm(
            "Go on with these names?", default=False
        ):
            raise Refused("nothing was written: run this command again when the name is fixed")

    def _data_report(self) -> DataReport:
        return self._session.send_here(FindData(self._name, self.render()))

    # -- the file ---------------------------------------------------------------------------------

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
        """Return the service's file."""
        facts = self.own_facts
        spec = ServiceSpec(
            nodes=self._session.nodes.names,
            environment=self._environment,
            kind=self.kind,
            programs=() if self.stacks else self.programs,
            keywords=self.existing_settings[0],
            disk=self.wanted_disk if self.directories else None,
            directories=self.directories,
            interfaces=self._interfaces(),
            dialect=facts.dialect,
            stop_limit_s=facts.stops_within_s,
            netmasks=self._placer.netmasks,
            synced=self.synced,
        )
        text = file_text(spec)
        if self.stacks:
            text = with_stacks(f"{text}\n{self.chooser.engine_check}", self.stacks, self.chooser.providers)
        keyword_lines = self._keywords
        if self.disk and not self.directories:  # a line for a disk without a section would make it invalid
            keyword_lines = [line for line in keyword_lines if not line.startswith("fs#")]
        text = self._apply_keywords(text, keyword_lines)
        if self._app_check:
            text = app_check.with_check(text, self._app_check)
        return with_gateway_checks(text, self._gateway_checks)

    def _apply_keywords(self, config_text: str, keyword_lines: Sequence[str]) -> str:
        """Add these lines, and those that other options stand for."""
        wanted = self._wanted
        lines = [f"check#{number}.check={line}" for number, line in enumerate(wanted.checks, 1)]
        if wanted.failback is not None:
            lines.append(f"hb#0.failback={wanted.failback}")
        if wanted.after:
            lines.append(f"DEFAULT.parents={' '.join(wanted.after)}")
        return with_keywords(config_text, [*lines, *provider_lines(self._ip_command), *keyword_lines])


def _has_data(report: DataReport) -> bool:
    return bool(report.places or report.homes) or not all(place.is_empty for place in likely_places(report))


def _copied_directories(texts: Sequence[str]) -> list[str]:
    try:
        paths = parse_mounts(texts)
    except ValueError as error:
        raise WrongInvocation(f"add --copy: {error}") from None
    for path in paths:
        if not is_copyable(path):
            raise WrongInvocation(f"add --copy: {path!r} has a special sign: name its parent")
    return paths


def _proposed_disk(service: str, disks: Mapping[str, DiskFacts], needs_bytes: int) -> Optional[str]:
    """Return the disk with the service's label, the largest blank one, or the only one that fits."""
    for name, disk in disks.items():
        if disk.label == service[:16]:
            return name
    fitting = [name for name, disk in disks.items() if usable_bytes(disk.size_bytes) > needs_bytes]
    blank = [name for name in fitting if not disks[name].type]
    if blank:
        return max(blank, key=lambda name: disks[name].size_bytes)
    return fitting[0] if len(fitting) == 1 else None
