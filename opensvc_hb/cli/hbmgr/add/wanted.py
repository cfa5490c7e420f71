"""The service that the operator wants, from the options or from answers to questions. Changes nothing."""

from __future__ import annotations

import argparse
import os
import re
from typing import Any, Mapping, Sequence

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.change import split_parameter
from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.cli.hbmgr.procedure import Procedure
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_plan import (
    PROGRAM_KINDS,
    ServiceSpec,
    file_text,
    interfaces_of,
    parse_mount,
    quoted,
)
from opensvc_hb.linux.tracking.data_paths import DataPlace, is_below
from opensvc_hb.parsing.ini import parse


class AddRequest:
    """The operator's request, and what the nodes see; `clients` has this node first."""

    def __init__(self, options: argparse.Namespace, clients: Mapping[str, Client], proc: Procedure) -> None:
        self._options = options
        self._clients = clients
        self._procedure = proc
        self._own_node = next(iter(clients))
        for text in (arg for arg in (*vars(options).values(), *options.ip) if isinstance(arg, str)):
            if not text.isprintable():
                raise WrongInvocation(f"add: {text!r} is no name: it has more than one line")
        programs = [(kind, value) for kind in PROGRAM_KINDS for value in [getattr(options, kind)] if value]
        if len(programs) > 1:
            raise WrongInvocation(f"add: one of {', '.join(f'--{kind}' for kind, _ in programs)} is enough")
        self._choose(*(programs[0] if programs else ("", "")))
        self.disk: str = options.disk or ""
        try:
            self.mount = self._original_path(parse_mount(options.mount)) if options.mount else ""
        except ValueError as error:
            raise WrongInvocation(f"add --mount: {error}") from None
        self.addresses: list[str] = options.ip
        self.extra_dirs: list[str] = []  # further directories to move to the disk
        self._is_interactive = proc.is_interactive and not self.kind and not options.kw
        self.node_facts: dict[str, dict[str, Any]] = {}

    def _choose(self, kind: str, program: str) -> None:
        self.kind = kind
        is_path = kind in ("script", "compose")
        self.program = self._original_path(os.path.abspath(program)) if is_path else program  # noqa: PTH100

    def _original_path(self, path: str) -> str:
        """Return the path that a shell means if it still stands in a directory that `add` has renamed."""
        return re.sub(rf"\.before-{re.escape(self._options.service)}-\d{{8}}-\d{{6}}(?=/|$)", "", path)

    def discover(self, list_programs: bool = False) -> None:
        """Ask each node what it has."""
        request = {"do": "service look", "service": self._options.service, "may_exist": True}
        request.update(kind=self.kind, program=self.program, disk=self.disk, programs=list_programs)
        self.node_facts = {node: client(request) for node, client in self._clients.items()}
        agent_by_node = {node: facts["dialect"] or "embedded" for node, facts in self.node_facts.items()}
        if len(set(agent_by_node.values())) > 1:
            summary = ", ".join(f"{agent} on {node}" for node, agent in agent_by_node.items())
            raise SetupRefused(f"the nodes' agents read different files ({summary}): install the same on all")

    def matches_file(self, config_text: str) -> bool:
        """Tell whether a service's file says all that the options say."""
        file = parse(config_text, "", KEYS)
        file_values = {entry.value for section in file.sections for entry in file.entries(section)}
        file_values |= {value.removesuffix(".service") for value in file_values}
        wanted = (self.program.removesuffix(".service"), self.disk, self.mount)
        required = [*map(quoted, filter(None, wanted)), *(addr.partition("/")[0] for addr in self.addresses)]
        return file_values.issuperset(required) and self._apply_keywords(config_text) == config_text

    def prompt_for_missing(self) -> None:
        """Ask for what the options omit, and settle what happens to data that would not move."""
        options = self._options
        if self._is_interactive:
            self.discover(list_programs=True)
            facts_by_node = self.node_facts
            self._choose(*dialogue.choose_program(options.service, facts_by_node[self._own_node]["programs"]))
            self.discover()
            data_reply = self._query_places(self.render(with_disk=False))
            places = [DataPlace(*data_dir) for data_dir in data_reply["places"]]
            self._show_places("\nIts data are in:", places)
            has_data = bool(places or data_reply["homes"])
            self.disk = self.disk or dialogue.choose_disk(
                options.service, facts_by_node, data_reply["needs_bytes"], has_data
            )
            if self.disk and not self.mount:
                compose_file = self.program if self.kind == "compose" else ""
                self.mount = dialogue.choose_mount(options.service, compose_file, places, data_reply["homes"])
            self.addresses = self.addresses or dialogue.choose_address(self.node_facts)
            self.discover()
        if bool(self.disk) != bool(self.mount):
            raise WrongInvocation("add: --disk and --mount go together")
        if not (self.kind or options.kw or self.disk or self.addresses):
            kind_options = ", ".join(f"--{kind}" for kind in PROGRAM_KINDS)
            raise WrongInvocation(f"add: say what is to run: one of {kind_options}")
        self.check_disk(options.mkfs)

    def check_disk(self, may_format: bool) -> None:
        """Refuse a disk that the nodes do not see alike, or that has no file system and may get none."""
        disks = {node: disk["disk"] for node, disk in self.node_facts.items() if self.disk}
        errors = [f"{node}: {self.disk} {disk['problem']}" for node, disk in disks.items() if disk["problem"]]
        if errors:
            raise SetupRefused("\n".join(errors))
        differing_nodes = [node for node, disk in disks.items() if disk != disks[self._own_node]]
        if differing_nodes:
            raise SetupRefused(
                f"{self.disk}: is another disk on {' and '.join(differing_nodes)}: its file system differs"
            )
        if self.is_disk_blank and not may_format:
            problem = f"{self.disk} has no file system"
            if not (self._procedure.is_interactive and dialogue.confirm(f"{problem}. Make an ext4 on it?")):
                raise SetupRefused(f"{problem}: add --mkfs for an ext4, or make another one yourself")

    @property
    def is_disk_blank(self) -> bool:
        return bool(self.disk) and not self.node_facts[self._own_node]["disk"]["type"]

    def resolve_local_data(self) -> None:
        """Move, or leave behind, the data outside the disk; only the operator may decide that."""
        reply = self._query_places(self.render())
        is_embedded = not self.node_facts[self._own_node]["dialect"]
        places = [DataPlace(*place) for place in reply["places"] if not is_below(place[0], self.extra_dirs)]
        if is_embedded and reply.get("config_paths") and "\nconfig_paths " not in self.render():
            self._options.kw = [*self._options.kw, f"DEFAULT.config_paths={' '.join(reply['config_paths'])}"]
        movable_dirs = [place for place in places if self.disk and is_embedded and not place.obstacle]
        heading = "These data are not on a shared disk, so the other nodes would start without them:"
        self._show_places(heading, places)
        should_prompt = self._procedure.is_interactive and not self._options.move_data
        if movable_dirs and (
            dialogue.confirm(f"Move them to {self.disk}, too?") if should_prompt else self._options.move_data
        ):
            self.extra_dirs += [place.path for place in movable_dirs]
            places = [place for place in places if place not in movable_dirs]
            movable_dirs = []
        paths = " ".join(place.path for place in places)
        is_empty = all(place.is_empty for place in places)
        if places and not (
            self._procedure.is_interactive and dialogue.confirm(f"Go on, and leave {paths} behind?", is_empty)
        ):
            hints = ["--move-data moves them to the disk"] if movable_dirs else []
            hints += ["--disk and --mount give them a shared disk"] if not self.disk else []
            hints += [f"--kw '{'DEFAULT' if is_embedded else 'env'}.node_paths={paths}' leaves them behind"]
            raise SetupRefused(f"{paths} would not move with the service: {'; '.join(hints)}")

    def _query_places(self, config_text: str) -> dict[str, Any]:
        request = {"do": "service places", "service": self._options.service, "text": config_text}
        return self._clients[self._own_node](request)

    def _show_places(self, heading: str, data_places: Sequence[DataPlace]) -> None:
        lines = [f"  {place}{place.obstacle and f': cannot move: {place.obstacle}'}" for place in data_places]
        if lines:
            self._procedure.report("\n".join([heading, *lines]))

    @property
    def existing_settings(self) -> tuple[dict[str, str], str]:
        """The keywords of an existing application, and a machine's definition, by the first node with it."""
        settings = dict(next((facts["known"] for facts in self.node_facts.values() if facts["known"]), {}))
        if self.kind == "container" and not settings:
            raise SetupRefused(f"neither podman nor docker has a container {self.program} (ps --all)")
        vm_definition = settings.pop("definition", "")
        return settings, vm_definition

    def render(self, with_disk: bool = True) -> str:
        """Return the service's file."""
        facts = self.node_facts[self._own_node]
        try:
            interfaces = dict(interfaces_of(address, self.node_facts) for address in self.addresses)
        except ValueError as error:
            raise WrongInvocation(f"add --ip: {error}") from None
        spec = ServiceSpec(
            *(tuple(self._clients), facts["environment"], self.kind, self.program, self.existing_settings[0]),
            interfaces=interfaces,
            dialect=facts["dialect"],
            stop_limit_s=facts["stops_within_s"],
        )
        if self.disk and with_disk:
            kind = facts["disk"]["type"] or "ext4"
            spec = spec._replace(disk=self.disk, fs_type=kind, mount=self.mount, extra_dirs=self.extra_dirs)
        return self._apply_keywords(file_text(spec))

    def _apply_keywords(self, config_text: str) -> str:
        kw_lines = [f"check#{number}.check={line}" for number, line in enumerate(self._options.check, 1)]
        kw_lines += [] if self._options.failback is None else [f"hb#0.failback={self._options.failback}"]
        kw_lines += [f"DEFAULT.parents={' '.join(self._options.after)}"] if self._options.after else []
        for keyword in (*kw_lines, *self._options.kw):
            parameter, equals_sign, value = keyword.partition("=")
            section, key = split_parameter(parameter)
            if not (equals_sign and section and key):
                raise WrongInvocation(f"add --kw {keyword}: write SECTION.KEYWORD=TEXT")
            config_text = set_value(config_text, section, key, value, may_add_section=True)
        return config_text
