"""Which services of the installed agent are the heartbeat's, and what does each one hold?

It reads the services' files, and asks the agent for the values that only the agent can resolve.

Runs in: the runner process and the workers it forks; commands.
"""

from __future__ import annotations

import functools
from dataclasses import replace
from pathlib import Path
from typing import Callable, Dict, Iterator, List, Tuple

from opensvc_hb import service_history
from opensvc_hb.agent.declared import (
    Declaration,
    Declarations,
    declared,
    file_mark,
    limit_s,
    written_at,
)
from opensvc_hb.agent.drivers import FAULTS, fault_text
from opensvc_hb.agent.holdings import LOOK_UP_S, within_limit
from opensvc_hb.agent.installed import commands
from opensvc_hb.agent.installed.sections import applications_of, holdings_of, monitoring_of
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.service_file.names import cluster_nodes, is_service_name, list_services, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.agent.unsectioned import Unsectioned
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.ini import DEFAULT, Configuration, read
from opensvc_hb.installed_agent import Family, InstalledAgent, find_agent
from opensvc_hb.linux import former_holdings
from opensvc_hb.linux.belongings import Belongings
from opensvc_hb.ownership import NOT_LOOKED_UP, WHOLE_SCRIPT, Holding, HoldingKind
from opensvc_hb.paths import Root

PING_S = 4.0  # how long agents probe an address before they take it (measured: 3.1 s)
STATUS_S = 50.0  # a hung agent is reported before the runner gives up, after 60 s
# Only a successful stop proves that the agent has stopped a service.
_THROUGH_AGENT = (WHOLE_SCRIPT, Holding(HoldingKind.UNSEEN, "the installed agent"))
DISKS_BEFORE_TWO = {"vg": "vg", "loop": "loop", "pool": "zpool", "drbd": "drbd", "vdisk": "vdisk"}


class AgentGone(HbError):
    """The agent that drove this node's services is no longer installed."""


class InstalledServices:
    """The services of the installed agent on one node; `query` runs the agent's read-only commands."""

    def __init__(
        self, root: Root, node: str, agent: InstalledAgent, ask: Callable[..., CommandResult]
    ) -> None:
        self._root = root
        self._node = node
        self._agent = agent
        self._ask = ask

    def declare(self, look_up_s: float = LOOK_UP_S) -> Declarations:
        """Return this node's heartbeat services; on AgentGone the daemon keeps its known services."""
        self._must_be_there()
        found: Dict[str, Declaration] = {}
        errors: List[str] = []
        if self._agent.etc.resolve() != self._root.etc.resolve():
            what = f"has its services in {self._agent.etc}, where this daemon does not look"
            errors.append(f"{self._agent.name} {what}: make {self._root.etc} a link to it")
        # if two files have the same hb name, the one that has run here wins
        ran = {one.svcname for one in service_history.read(self._root).values()}
        for svcname in sorted(self._services(), key=lambda svcname: svcname not in ran):
            try:
                reading = self._reading(svcname)
                one = declared(reading)
                if one is None:
                    continue
                self._must_be_alone(reading)
                _, at, namespace = svcname.partition("@")
                one = replace(one, name=one.name.removesuffix(at + namespace) + at + namespace)
            except HbError as error:
                errors.extend(error.each_line())
                continue
            except FAULTS as error:  # a bad file must not hide the other services
                errors.append(f"{svcname}: its file cannot be read: {fault_text(error)}")
                continue
            if one.name in found:
                other = found[one.name].svcname
                errors.append(f"{svcname}: its hb name {one.name} is already {other}'s")
                continue
            unread = self._unread(reading) or one.obstacle
            errors.extend(filter(None, (unread, self._started_at_boot(reading), *self._ignored(reading))))
            found[one.name] = replace(self._measured(one, reading), obstacle=unread)
            try:
                found[one.name] = replace(found[one.name], monitoring=monitoring_of(reading))
            except ConfigurationError as error:
                errors.append(f"{error}; no resource of {svcname} is watched")
        tasks = {name: functools.partial(self.look_up, one.svcname) for name, one in found.items()}
        for name, each in within_limit(tasks, look_up_s).items():
            found[name] = replace(found[name], holds=each.holdings)
        return Declarations(tuple(sorted(found.values(), key=lambda one: one.svcname)), tuple(errors))

    def _services(self) -> List[str]:
        """Return the names of all services; `test/svc/web` of agent 2.1 is `web@test`."""
        files = self._root.etc.glob("namespaces/*/svc/*.conf") if self._agent.family is Family.TWO else ()
        names = [(path.stem, path.parents[1].name) for path in sorted(files)]
        return [*list_services(self._root), *("@".join(it) for it in names if all(map(is_service_name, it)))]

    def declare_as(self, svcname: str, name: str, nodes: Tuple[str, ...]) -> Declaration:
        """Return the declaration of a service whose name and nodes come from the `services` file."""
        reading = self._reading(svcname)
        limits_s = [limit_s(reading, keyword) for keyword in ("start_timeout", "stop_timeout")]
        return self._measured(
            Declaration(
                name,
                svcname,
                nodes,
                limits_s[0],
                limits_s[1],
                file=file_mark(reading),
                file_at=written_at(reading),
            ),
            reading,
        )

    def _must_be_there(self) -> None:
        now = find_agent(self._root.top)
        if now is None or not self._agent.command.exists():
            what = "is gone, and nobody else acts on its services: install it again, or see docs/agents.md"
        elif now.library != self._agent.library:  # the new agent's package restarts this daemon
            what = f"was replaced by {now.name}: hbmgr agent install"
        else:
            return
        raise AgentGone(f"{self._agent.name} {what}")

    def _reading(self, svcname: str) -> ResolvedConfig:
        """Read a service's file; if `nodes` has references or wildcards, the agent evaluates them."""
        is_plain = "@" not in svcname
        path = (
            service_file(self._root, svcname)
            if is_plain
            else Path(f"{self._root.service_stem(svcname)}.conf")
        )
        file = read(path, words=WORDS)
        entry = file.lookup(DEFAULT, "nodes")
        if entry is None or not set("{*$") & set(entry.value):
            return ResolvedConfig(file, svcname, self._node, cluster_nodes(self._root))
        argv = commands.evaluated(self._agent, svcname, DEFAULT, "nodes")
        answer = self._ask(argv, STATUS_S, {commands.CALLER: "1"})
        words = answer.stdout.replace("[", " ").replace("]", " ").replace(",", " ").replace("'", " ")
        sections = {name: dict(entries) for name, entries in file.sections.items()}
        sections[DEFAULT]["nodes"] = entry._replace(value=" ".join(words.split()))
        file = Configuration(file.path, sections, file.section_lines, file.notices)
        return ResolvedConfig(file, svcname, self._node)

    def _unread(self, reading: ResolvedConfig) -> str:
        """Return why the agent does not know a service whose file we can read; "" if it knows it."""
        path, ending = Path(reading.file.path), commands.ending(self._agent)
        link = path.with_name(reading.svcname)
        if path.suffix != ending:
            what = f"reads {reading.svcname}{ending} alone: mv {path} {link}{ending}"
        elif self._agent.family is Family.ONE and not link.exists():
            what = f"knows a service by its link alone: ln -s {self._agent.command} {link}"
        else:
            return ""
        return str(ConfigurationError(str(path), 0, "", f"{self._agent.name} {what}"))

    def _must_be_alone(self, reading: ResolvedConfig) -> None:
        file = reading.file
        entry = file.lookup(DEFAULT, "orchestrate")
        if self._agent.family is Family.TWO and entry is not None and entry.value.strip().lower() != "no":
            what = f"{entry.value} has the agent's own daemon start it, next to the heartbeat: set it to no"
            raise ConfigurationError(file.path, entry.line, f"{DEFAULT}.orchestrate", what)

    def _started_at_boot(self, reading: ResolvedConfig) -> str:
        """Return an error if agent 1.5 starts a service at boot in spite of the heartbeat."""
        entry = reading.file.lookup(DEFAULT, "autostart_node")
        if entry is None or not entry.value.strip() or not commands.is_first(self._agent):
            return ""
        what = f"{self._agent.name} starts it at boot, though another node may have it: remove this line"
        return str(ConfigurationError(reading.file.path, entry.line, f"{DEFAULT}.autostart_node", what))

    def _ignored(self, reading: ResolvedConfig) -> Iterator[str]:
        """Report disk sections in the older syntax, which agent 2.1 ignores when it starts the service."""
        for section, line in reading.file.section_lines.items():
            family, _, number = section.partition("#")
            kind = DISKS_BEFORE_TWO.get(family)
            if self._agent.family is Family.TWO and kind:
                what = f"{self._agent.name} ignores it: write [disk#{number}] and type = {kind}"
                yield str(ConfigurationError(reading.file.path, line, section, what))

    def _measured(self, one: Declaration, reading: ResolvedConfig) -> Declaration:
        """Add the service's holdings to a declaration, and time for address checks to its start limit."""
        names = (name for _, each in applications_of(reading) for name in each.units)
        units = (Holding(HoldingKind.UNIT, name) for name in names)
        holds = tuple(dict.fromkeys((*_THROUGH_AGENT, NOT_LOOKED_UP, *units, *holdings_of(reading))))
        addresses = sum(section.partition("#")[0] == "ip" for section in reading.file.sections)
        return replace(one, holds=holds, start_limit_s=one.start_limit_s + PING_S * addresses)

    def look_up(self, svcname: str) -> Unsectioned:
        """Return what a service holds, with the values that only the agent can resolve; raises HbError."""

        def evaluated(path: str, section: str, keyword: str) -> str:
            argv = commands.evaluated(self._agent, path, section, keyword)
            answer = self._ask(argv, STATUS_S, {commands.CALLER: "1"})
            return answer.stdout.strip() if answer.status == 0 else ""

        try:
            reading = self._reading(svcname)
        except HbError:  # reported elsewhere; the agent may still read the file
            return Unsectioned((*_THROUGH_AGENT, NOT_LOOKED_UP), {})
        former = former_holdings.read(str(self._root.run), svcname)  # holdings that left the file
        in_file = dict.fromkeys((*_THROUGH_AGENT, *holdings_of(reading, evaluated), *former))
        return Unsectioned.of(tuple(in_file), self._applications(svcname))

    def _applications(self, svcname: str) -> Dict[str, Belongings]:
        ask = functools.partial(self._ask, environment={})
        try:
            reading = self._reading(svcname)
        except HbError:  # reported elsewhere
            return {}
        return {rid: Belongings(each, str(self._root.run), ask) for rid, each in applications_of(reading)}
