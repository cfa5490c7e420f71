"""The service that the operator wants, from the options or from answers to questions. Changes nothing."""

from __future__ import annotations

import argparse
import os
import re
from typing import Any, Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.service_file.change import split_parameter
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.agent.service_file.text import set_value
from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.plan import PROGRAMS, Wanted, file_text, interfaces_of, mount_point, written
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.cli.hbmgr.procedure import Procedure
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused
from opensvc_hb.ini import parse
from opensvc_hb.linux.written_places import Place, is_below


class Request:
    """The operator's request, and what the nodes see; `asks` has this node first."""

    def __init__(self, options: argparse.Namespace, asks: Mapping[str, Ask], run: Procedure) -> None:
        self._options = options
        self._asks = asks
        self._run = run
        self._own = next(iter(asks))
        for text in (it for it in (*vars(options).values(), *options.ip) if isinstance(it, str)):
            if not text.isprintable():
                raise WrongInvocation(f"add: {text!r} is no name: it has more than one line")
        found = [(kind, value) for kind in PROGRAMS for value in [getattr(options, kind)] if value]
        if len(found) > 1:
            raise WrongInvocation(f"add: one of {', '.join(f'--{kind}' for kind, _ in found)} is enough")
        self._choose(*(found[0] if found else ("", "")))
        self.disk: str = options.disk or ""
        try:
            self.mount = self._as_before(mount_point(options.mount)) if options.mount else ""
        except ValueError as error:
            raise WrongInvocation(f"add --mount: {error}") from None
        self.addresses: List[str] = options.ip
        self.further: List[str] = []  # those that go to the disk besides the mount point
        self._asks_all = run.may_ask and not self.kind and not options.kw
        self.looked: Dict[str, Dict[str, Any]] = {}

    def _choose(self, kind: str, program: str) -> None:
        self.kind = kind
        self.program = self._as_before(os.path.abspath(program)) if kind in ("script", "compose") else program  # noqa: PTH100

    def _as_before(self, path: str) -> str:
        """Return the path that a shell means if it still stands in a directory that `add` has renamed."""
        return re.sub(rf"\.before-{re.escape(self._options.service)}-\d{{8}}-\d{{6}}(?=/|$)", "", path)

    def look(self, with_lists: bool = False) -> None:
        """Ask each node what it has."""
        request = {"do": "service look", "service": self._options.service, "may_exist": True}
        request.update(kind=self.kind, program=self.program, disk=self.disk, programs=with_lists)
        self.looked = {node: ask(request) for node, ask in self._asks.items()}
        for node in (node for node, seen in self.looked.items() if "file" not in seen):
            raise SetupRefused(f"{node} has an older release of opensvc-hb: upgrade it first")
        agents = {node: seen["dialect"] or "embedded" for node, seen in self.looked.items()}
        if len(set(agents.values())) > 1:
            have = ", ".join(f"{agent} on {node}" for node, agent in agents.items())
            raise SetupRefused(f"the nodes' agents read different files ({have}): install the same on all")

    def is_met_by(self, text: str) -> bool:
        """Tell whether a service's file says all that the options say."""
        file = parse(text, "", WORDS)
        values = {entry.value for section in file.sections for entry in file.entries(section)}
        values |= {value.removesuffix(".service") for value in values}
        named = (self.program.removesuffix(".service"), self.disk, self.mount)
        wanted = [*map(written, filter(None, named)), *(it.partition("/")[0] for it in self.addresses)]
        return values.issuperset(wanted) and self._with_keywords(text) == text

    def complete(self) -> None:
        """Ask for what the options omit, and settle what happens to data that would not move."""
        options = self._options
        if self._asks_all:
            self.look(with_lists=True)
            listed = self.looked
            self._choose(*dialogue.program(options.service, listed[self._own]["programs"]))
            self.look()
            found = self._places(self.text(with_disk=False))
            places = [Place(*each) for each in found["places"]]
            self._show("\nIts data are in:", places)
            has_data = bool(places or found["homes"])
            self.disk = self.disk or dialogue.disk(options.service, listed, found["needs_bytes"], has_data)
            if self.disk and not self.mount:
                compose_file = self.program if self.kind == "compose" else ""
                self.mount = dialogue.mount(options.service, compose_file, places, found["homes"])
            self.addresses = self.addresses or dialogue.address(self.looked)
            self.look()
        if bool(self.disk) != bool(self.mount):
            raise WrongInvocation("add: --disk and --mount go together")
        if not (self.kind or options.kw or self.disk or self.addresses):
            kinds = ", ".join(f"--{kind}" for kind in PROGRAMS)
            raise WrongInvocation(f"add: say what is to run: one of {kinds}")
        self.check_disk(options.mkfs)

    def check_disk(self, may_format: bool) -> None:
        """Refuse a disk that the nodes do not see alike, or that has no file system and may get none."""
        disks = {node: seen["disk"] for node, seen in self.looked.items() if self.disk}
        wrong = [f"{node}: {self.disk} {seen['problem']}" for node, seen in disks.items() if seen["problem"]]
        if wrong:
            raise SetupRefused("\n".join(wrong))
        others = [node for node, seen in disks.items() if seen != disks[self._own]]
        if others:
            raise SetupRefused(
                f"{self.disk}: is another disk on {' and '.join(others)}: its file system differs"
            )
        if self.is_blank and not may_format:
            what = f"{self.disk} has no file system"
            if not (self._run.may_ask and dialogue.agrees(f"{what}. Make an ext4 on it?")):
                raise SetupRefused(f"{what}: add --mkfs for an ext4, or make another one yourself")

    @property
    def is_blank(self) -> bool:
        return bool(self.disk) and not self.looked[self._own]["disk"]["type"]

    def settle_places(self) -> None:
        """Move, or leave behind, the data outside the disk; only the operator may decide that."""
        found, is_embedded = self._places(self.text()), not self.looked[self._own]["dialect"]
        places = [Place(*each) for each in found["places"] if not is_below(each[0], self.further)]
        if is_embedded and found.get("config_paths") and "\nconfig_paths " not in self.text():
            self._options.kw = [*self._options.kw, f"DEFAULT.config_paths={' '.join(found['config_paths'])}"]
        movable = [each for each in places if self.disk and is_embedded and not each.obstacle]
        self._show(
            "These data are not on a shared disk, so the other nodes would start without them:", places
        )
        asks = self._run.may_ask and not self._options.move_data
        if movable and (
            dialogue.agrees(f"Move them to {self.disk}, too?") if asks else self._options.move_data
        ):
            self.further += [each.path for each in movable]
            places, movable = [each for each in places if each not in movable], []
        paths = " ".join(each.path for each in places)
        is_empty = all(each.is_empty for each in places)
        if places and not (
            self._run.may_ask and dialogue.agrees(f"Go on, and leave {paths} behind?", is_empty)
        ):
            ways = ["--move-data moves them to the disk"] if movable else []
            ways += ["--disk and --mount give them a shared disk"] if not self.disk else []
            ways += [f"--kw '{'DEFAULT' if is_embedded else 'env'}.node_paths={paths}' leaves them behind"]
            raise SetupRefused(f"{paths} would not move with the service: {'; '.join(ways)}")

    def _places(self, text: str) -> Dict[str, Any]:
        request = {"do": "service places", "service": self._options.service, "text": text}
        return self._asks[self._own](request)

    def _show(self, head: str, places: Sequence[Place]) -> None:
        lines = [f"  {each}{each.obstacle and f': cannot move: {each.obstacle}'}" for each in places]
        if lines:
            self._run.say("\n".join([head, *lines]))

    @property
    def known(self) -> Tuple[Dict[str, str], str]:
        """The keywords of an existing application, and a machine's definition, by the first node with it."""
        found = dict(next((seen["known"] for seen in self.looked.values() if seen["known"]), {}))
        if self.kind == "container" and not found:
            raise SetupRefused(f"neither podman nor docker has a container {self.program} (ps --all)")
        definition = found.pop("definition", "")
        return found, definition

    def text(self, with_disk: bool = True) -> str:
        """Return the service's file."""
        own = self.looked[self._own]
        try:
            interfaces = dict(interfaces_of(address, self.looked) for address in self.addresses)
        except ValueError as error:
            raise WrongInvocation(f"add --ip: {error}") from None
        wanted = Wanted(
            *(tuple(self._asks), own["environment"], self.kind, self.program, self.known[0]),
            interfaces=interfaces,
            dialect=own["dialect"],
            stops_within_s=own["stops_within_s"],
        )
        if self.disk and with_disk:
            kind = own["disk"]["type"] or "ext4"
            wanted = wanted._replace(disk=self.disk, fs_type=kind, mount=self.mount, further=self.further)
        return self._with_keywords(file_text(wanted))

    def _with_keywords(self, text: str) -> str:
        for keyword in self._options.kw:
            place, sign, value = keyword.partition("=")
            section, key = split_parameter(place)
            if not (sign and section and key):
                raise WrongInvocation(f"add --kw {keyword}: write SECTION.KEYWORD=TEXT")
            text = set_value(text, section, key, value, may_add_section=True)
        return text
