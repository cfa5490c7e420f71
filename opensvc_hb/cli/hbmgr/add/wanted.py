"""The service that the operator wants, from the options or from answers to questions. Changes nothing."""

from __future__ import annotations

import argparse
import os
import re
from functools import cached_property
from pathlib import Path
from typing import Iterable, Mapping, Sequence

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring.disk_layout import is_disk_directory, is_in_use
from opensvc_hb.agent.service.change import split_parameter
from opensvc_hb.cli.hbmgr.add import app_check, dialogue
from opensvc_hb.cli.hbmgr.add.data_choice import DataChooser, likely_places, places_text
from opensvc_hb.cli.hbmgr.add.node_calls import query_node
from opensvc_hb.cli.hbmgr.add.shared_disk import disk_errors
from opensvc_hb.cli.hbmgr.add.stack_choice import StackChooser
from opensvc_hb.cli.hbmgr.procedure import Procedure
from opensvc_hb.cli.hbmgr.provisioning import inventory
from opensvc_hb.cli.hbmgr.provisioning.gateway_check import with_gateway_checks
from opensvc_hb.cli.hbmgr.provisioning.node_steps import REPLY_TIMEOUT_S, Client, SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    DataReport,
    NodeFacts,
    Request,
)
from opensvc_hb.cli.hbmgr.provisioning.service_plan import (
    PROGRAM_KINDS,
    ServiceSpec,
    disk_directory,
    file_text,
    interfaces_of,
    parse_mounts,
    quoted,
)
from opensvc_hb.cli.hbmgr.provisioning.stack_sections import ENGINE_CHECK, Keywords, with_stacks
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.tracking.data_paths import DataPlace, contains, is_below, is_node_folder, volume_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse

_NO_PLACES = (
    "No directory with its data was found. If it will store any, such as uploads in the users' homes,\n"
    "name each directory with --mount: only those move."
)


class AddRequest:
    """The operator's request, and what the nodes see; `clients` has this node first."""

    def __init__(
        self, options: argparse.Namespace, root: Root, clients: Mapping[str, Client], procedure: Procedure
    ) -> None:
        self._options = options
        self._root = root
        self._clients = clients
        self._procedure = procedure
        self._own_node = next(iter(clients))
        for text in (*vars(options).values(), *options.ip, *options.unit, *options.compose):
            if isinstance(text, str) and not text.isprintable():
                raise WrongInvocation(f"add: {text!r} is no name: it has more than one line")
        for url in filter(app_check.is_url, options.check):
            raise WrongInvocation(f"add --check tests each node; for the application write --app-check {url}")
        self._app_check = "" if options.app_check is None else app_check.command_line(options.app_check)
        kinds = [kind for kind in PROGRAM_KINDS if getattr(options, kind)]
        kind_options = [f"--{kind}" for kind in kinds] + (["--all-stacks"] if options.all_stacks else [])
        if len(kind_options) > 1:
            raise WrongInvocation(f"add: one of {', '.join(kind_options)} is enough")
        self.chooser = StackChooser(root, self._own_node, options.service, procedure)
        self.stacks: Sequence[Keywords] = ()  # empty for a single stack, which has the disk to itself
        self.kind = ""
        self.program = ""
        self._further_programs: list[str] = []
        if kinds:
            self._choose(kinds[0], options.unit or options.compose or [getattr(options, kinds[0])])
        self.disk: str = options.disk or ""
        try:
            mounts = [self._original_path(path) for path in parse_mounts(options.mount)]
        except ValueError as error:
            raise WrongInvocation(f"add --mount: {error}") from None
        self.mount = mounts[0] if mounts else ""
        self.extra_dirs = mounts[1:]  # further directories to move to the disk
        self.left_behind: Sequence[DataPlace] = ()
        self.addresses: list[str] = options.ip
        self.node_facts: dict[str, NodeFacts] = {}
        self._gateway_checks: list[Mapping[str, str]] = []  # for each network, the command by node

    @property
    def own_facts(self) -> NodeFacts:
        return self.node_facts[self._own_node]

    @property
    def programs(self) -> list[str]:
        return [self.program, *self._further_programs] if self.program else []

    @property
    def directories(self) -> list[str]:
        return [self.mount, *self.extra_dirs] if self.mount else []

    def _choose(self, kind: str, names: Sequence[str]) -> None:
        self.kind = kind
        if kind in ("script", "compose"):
            names = [self._original_path(os.path.abspath(name)) for name in names]  # noqa: PTH100 - keep links
        distinct = {name.removesuffix(".service"): name for name in names}
        self.program, *self._further_programs = distinct.values()

    def _original_path(self, path: str) -> str:
        """Return the path that a shell means if it still stands in a directory that `add` has renamed."""
        return re.sub(rf"\.before-{re.escape(self._options.service)}-\d{{8}}-\d{{6}}(?=/|$)", "", path)

    def discover(self, list_programs: bool = False) -> None:
        """Ask each node what it has."""
        request = Request(
            self._options.service,
            kind=self.kind,
            program=self.program,
            units=tuple(self._further_programs) if self.kind == "unit" else (),
            disk=self.disk,
            programs=list_programs,
            may_exist=True,
            limit_s=REPLY_TIMEOUT_S,
        )
        self.node_facts = {
            node: query_node(client, "look", request, NodeFacts) for node, client in self._clients.items()
        }
        agent_by_node = {node: facts.dialect or "embedded" for node, facts in self.node_facts.items()}
        if len(set(agent_by_node.values())) > 1:
            summary = ", ".join(f"{agent} on {node}" for node, agent in agent_by_node.items())
            raise SetupRefused(f"the nodes' agents read different files ({summary}): install the same on all")

    def matches_file(self, config_text: str) -> bool:
        """Tell whether a service's file says all that the options say."""
        programs = [name.removesuffix(".service") for name in self.programs]
        has_values = values_of(config_text).issuperset(map(quoted, (*programs, *self.directories)))
        return has_values and self.has_settings_of(config_text, self._options.kw)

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

    def prompt_for_missing(self) -> None:
        """Ask for what the options omit."""
        options = self._options
        is_interactive = self._procedure.is_interactive
        takes_all_stacks = options.all_stacks
        asks_all = is_interactive and not self.kind and (takes_all_stacks or not options.kw)
        if asks_all:
            self.discover(list_programs=True)
            facts_with_disks = self.node_facts
        if asks_all and not takes_all_stacks:
            kind, names = dialogue.choose_programs(options.service, self.own_facts.programs)
            takes_all_stacks = kind == dialogue.ALL_STACKS
            if not takes_all_stacks:
                self._choose(kind, names)
        if takes_all_stacks or self.kind == "compose":
            self._choose_stacks(takes_all_stacks)
        if asks_all or takes_all_stacks:
            self.discover()
        if is_interactive and self.kind == "unit":
            self._require_units()
            self._ask_for_companions()
        if asks_all:
            self._ask_for_disk(facts_with_disks)
        elif is_interactive and self.disk and not self.mount:
            self._show_places(likely_places(self._data_report()))
        if self.disk and not self.mount and is_interactive:
            self.mount = dialogue.choose_mount(self._proposed_mount())
        elif self.disk and not self.mount and options.move_data:
            self._show_places(likely_places(self._data_report()))
            self.mount = self._proposed_mount()
        if asks_all and not self.addresses:
            self.addresses = dialogue.choose_address(self.node_facts)
        self._require_complete()
        self._require_units()
        self.check_disk(options.mkfs)
        self._find_gateways()

    def _find_gateways(self) -> None:
        """Find the networks of the service's addresses in which a gateway answers each node."""
        networks = {tuple(by_node.items()) for by_node in self._interfaces().values()}
        for network in sorted(networks) if len(self._clients) > 1 else ():
            commands = {}
            for node, interface in network:
                request = Request(self._options.service, may_exist=True, interface=interface)
                commands[node] = query_node(self._clients[node], "look", request, NodeFacts).gateway_check
                if not commands[node]:
                    break
            else:
                self._gateway_checks.append(commands)

    def _interfaces(self) -> dict[str, dict[str, str]]:
        """Return each node's interface for each address."""
        try:
            return dict(interfaces_of(address, self.node_facts) for address in self.addresses)
        except ValueError as error:
            raise WrongInvocation(f"add --ip: {error}") from None

    def _choose_stacks(self, takes_all: bool) -> None:
        """Settle which stacks the service gets, and which services it follows."""
        if self.own_facts.dialect:
            if takes_all or self._further_programs:
                raise SetupRefused("add: beside an installed agent a service takes no compose stacks")
            return
        files = self.chooser.all_files() if takes_all else self.chooser.with_related(self.programs)
        if not files:
            raise SetupRefused(f"no compose stack runs on {self._own_node} without a service: start one")
        self._choose("compose", files)
        if takes_all or len(files) > 1:
            self.stacks = self.chooser.keywords_of(self.programs)
        if not any(line.startswith("DEFAULT.hard_affinity=") for line in self._options.kw):
            leaders = self.chooser.services_to_follow(files)
            if leaders:
                self._options.kw = [*self._options.kw, f"DEFAULT.hard_affinity={' '.join(leaders)}"]

    def _require_complete(self) -> None:
        if bool(self.disk) != bool(self.mount):
            raise WrongInvocation(
                "add: --disk and --mount go together; --move-data finds the directories itself"
            )
        if not (self.kind or self._options.kw or self.disk or self.addresses):
            kind_options = ", ".join(f"--{kind}" for kind in PROGRAM_KINDS)
            raise WrongInvocation(f"add: say what is to run: one of {kind_options}")
        if self._app_check and self.own_facts.dialect:
            raise SetupRefused("add: an installed agent runs no --app-check: leave it out; see docs/hangs.md")
        if self._app_check and len(self.stacks) > 1:
            raise WrongInvocation("add --app-check: name the stack, as in --kw container#NAME.check=COMMAND")
        if self.extra_dirs and self.own_facts.dialect:
            raise SetupRefused("add: beside an installed agent a disk takes one directory: give one --mount")

    def _require_units(self) -> None:
        for unit in self.own_facts.missing_units:
            raise SetupRefused(
                f"{self._own_node} has no unit {unit}: correct the name, or install its package"
            )

    def _ask_for_companions(self) -> None:
        companions = self._data_report().companions
        for unit, reason in companions.items():
            if dialogue.confirm(f"{unit} {reason}. Make it a part of the service?"):
                self._further_programs.append(unit)
        if companions:
            self.discover()

    def _show_places(self, places: Sequence[DataPlace]) -> None:
        if places:
            self._procedure.report(
                places_text("\nThese places were found for its data; there may be more:", places)
            )
        else:
            self._procedure.report(f"\n{_NO_PLACES}")

    def _ask_for_disk(self, node_facts: Mapping[str, NodeFacts]) -> None:
        report = self._data_report()
        places = likely_places(report)
        if not self.stacks:  # their long list comes with the question whether to move them
            self._show_places(places)
        if not self.disk:
            has_data = bool(report.places or report.homes) or not all(place.is_empty for place in places)
            self.disk = dialogue.choose_disk(self._options.service, node_facts, report.needs_bytes, has_data)
            self.discover()

    def _proposed_mount(self) -> str:
        """Return the disk's former place, the project's directory, or the only directory with data."""
        if self.own_facts.former_mount:
            return self.own_facts.former_mount
        if self.stacks:
            return self._disk_directory()
        if self.kind == "compose" and not is_node_folder(str(Path(self.program).parent)):
            return str(Path(self.program).parent)
        report = self._data_report()
        movable = [place.path for place in likely_places(report) if not place.obstacle]
        folders = [path for path in movable if not volume_of(path)] or list(report.homes)
        if (len(folders) > 1 or (movable and not folders)) and not self.own_facts.dialect:
            return self._disk_directory()
        return folders[0] if folders else f"/srv/{self._options.service}"

    def _disk_directory(self) -> str:
        taken = inventory.services_by_mount_point(self._root, self._own_node)
        return disk_directory(self._options.service, [*taken, *self.directories])

    def give_disk_its_directory(self) -> None:
        """Mount a disk with several directories on one of root, so that none of them contains the others."""
        is_plain_mount_point = bool(self.stacks) and not is_in_use(self.mount)
        if is_disk_directory(self.mount) or (
            is_plain_mount_point and not contains(self.mount, self.programs)
        ):
            return
        directories = self.directories
        self.mount = self._disk_directory()
        self.extra_dirs = directories
        self._procedure.report(
            f"The disk is mounted on {self.mount}, and each of its directories from there."
        )

    def check_disk(self, may_format: bool) -> None:
        """Refuse a disk that the nodes do not see alike, or that has no file system and may get none."""
        disks = {node: facts.disk for node, facts in self.node_facts.items() if self.disk}
        errors = disk_errors(self._options.service, self.disk, disks, self._stated_values) if disks else []
        if errors:
            raise SetupRefused("\n".join(errors))
        if self.is_disk_blank and not may_format:
            problem = f"{self.disk} has no file system"
            if not (self._procedure.is_interactive and dialogue.confirm(f"{problem}. Make an ext4 on it?")):
                raise SetupRefused(f"{problem}: add --mkfs for an ext4, or make another one yourself")

    @property
    def _stated_values(self) -> list[str]:
        """The values of --kw, by which the operator may have written the disk's group or array."""
        return [line.partition("=")[2] for line in self._options.kw if line.startswith(("vg#", "disk#"))]

    @property
    def is_disk_blank(self) -> bool:
        return bool(self.disk) and not self.own_facts.disk.type

    def resolve_local_data(self, on_disk: Iterable[str]) -> None:
        """Move, or leave behind, the data outside the disk; `on_disk` are the directories that it has."""
        self.extra_dirs = [path for path in dict.fromkeys((*self.extra_dirs, *on_disk)) if path != self.mount]
        report = self._data_report()
        is_embedded = not self.own_facts.dialect
        if is_embedded and report.config_paths and "\nconfig_paths " not in self.render():
            self._options.kw = [*self._options.kw, f"DEFAULT.config_paths={' '.join(report.config_paths)}"]
        choice = DataChooser(self._procedure, self.disk, is_embedded, self._options.move_data).choose(report)
        self.extra_dirs += choice.moved
        self.left_behind = choice.left
        if self.disk and len(self._clients) > 1:
            moved = [os.path.realpath(folder) for folder in (self.mount, *self.extra_dirs)]
            self._ask_about_named_data([path for path in report.named_after_node if is_below(path, moved)])

    def _ask_about_named_data(self, paths: Sequence[str]) -> None:
        """The name may be there by chance, so without a terminal this is a warning."""
        if not paths:
            return
        self._procedure.report(
            f"warning: these data are named after {self._own_node}: {', '.join(paths)}\n"
            "On another node the application may look for that node's name, and start empty.\n"
            "Give it a fixed name in its settings; see docs/data.md"
        )
        if self._procedure.is_interactive and not dialogue.confirm("Go on with these names?", default=False):
            raise SetupRefused("nothing was written: run this command again when the name is fixed")

    def _data_report(self) -> DataReport:
        request = Request(self._options.service, text=self.render())
        return query_node(self._clients[self._own_node], "places", request, DataReport)

    @property
    def existing_settings(self) -> tuple[dict[str, str], str]:
        """The keywords of an existing application, and a machine's definition, by the first node with it."""
        settings = dict(next((facts.known for facts in self.node_facts.values() if facts.known), {}))
        if self.kind == "container" and not settings:
            raise SetupRefused(f"neither podman nor docker has a container {self.program} (ps --all)")
        vm_definition = settings.pop("definition", "")
        return settings, vm_definition

    def render(self) -> str:
        """Return the service's file."""
        facts = self.own_facts
        spec = ServiceSpec(
            nodes=tuple(self._clients),
            environment=facts.environment,
            kind="" if self.stacks else self.kind,
            program=self.program,
            keywords=self.existing_settings[0],
            interfaces=self._interfaces(),
            dialect=facts.dialect,
            stop_limit_s=facts.stops_within_s,
            further_units=self._further_programs,
        )
        if self.disk and self.mount:
            group = facts.disk.group
            if group is not None and len(self._clients) > 1 and group.name not in self._stated_values:
                spec = spec._replace(volume_group=group.name)
            kind = facts.disk.type or "ext4"
            spec = spec._replace(disk=self.disk, fs_type=kind, mount=self.mount, extra_dirs=self.extra_dirs)
        text = file_text(spec)
        if self.stacks:
            text = with_stacks(f"{text}\n{self._engine_check}", self.stacks, self.chooser.providers)
        keyword_lines = self._options.kw
        if self.disk and not self.mount:  # a line for a disk without a section would make the file invalid
            keyword_lines = [line for line in keyword_lines if not line.startswith("fs#")]
        text = self._apply_keywords(text, keyword_lines)
        if self._app_check:
            text = app_check.with_check(text, self._app_check)
        return with_gateway_checks(text, self._gateway_checks)

    @cached_property
    def _engine_check(self) -> str:
        is_a_unit = inventory.unit_properties("ActiveState", "docker.service").strip() == "active"
        return ENGINE_CHECK if is_a_unit else ""

    def _apply_keywords(self, config_text: str, keyword_lines: Sequence[str]) -> str:
        """Add these lines, and those that other options stand for."""
        kw_lines = [f"check#{number}.check={line}" for number, line in enumerate(self._options.check, 1)]
        kw_lines += [] if self._options.failback is None else [f"hb#0.failback={self._options.failback}"]
        kw_lines += [f"DEFAULT.parents={' '.join(self._options.after)}"] if self._options.after else []
        return with_keywords(config_text, [*kw_lines, *keyword_lines])


def with_keywords(config_text: str, keyword_lines: Sequence[str]) -> str:
    """Return a service's file with the values of --kw."""
    for line in keyword_lines:
        parameter, equals_sign, value = line.partition("=")
        section, key = split_parameter(parameter)
        if not (equals_sign and section and key):
            raise WrongInvocation(f"add --kw {line}: write SECTION.KEYWORD=TEXT")
        config_text = set_value(config_text, section, key, value, may_add_section=True)
    return config_text


def values_of(config_text: str) -> set[str]:
    file = parse(config_text, "", KEYS)
    values = set()
    for section in file.sections:
        for entry in file.entries(section):
            values.add(entry.value)
    return values | {value.removesuffix(".service") for value in values}
