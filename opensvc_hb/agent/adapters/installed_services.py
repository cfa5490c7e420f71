"""Which services of the installed agent are the heartbeat's, and what does each one hold?

It reads the services' files, and asks the agent for the values that only the agent can resolve.

Runs in: the runner process and the workers it forks; commands.
"""

from __future__ import annotations

import functools
import re
from dataclasses import replace
from pathlib import Path
from typing import Callable, Iterator

from opensvc_hb.agent.adapters import declaration, installed_commands
from opensvc_hb.agent.adapters.declaration import Declaration, Declarations, read_declaration, read_timeout_s
from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.adapters.installed_sections import applications_of, holdings_of, monitoring_of
from opensvc_hb.agent.config.names import cluster_nodes, is_service_name, list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.holdings import LOOKUP_LIMIT_S, run_limited
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.tracking import former_holdings
from opensvc_hb.linux.tracking.belongings import Belongings
from opensvc_hb.node import run_history
from opensvc_hb.node.finding.file_errors import (
    file_error,
    located_errors,
    raised_errors,
    service_error,
)
from opensvc_hb.node.finding.record import ERROR, Finding
from opensvc_hb.node.installed_agent import Family, InstalledAgent, find_agent
from opensvc_hb.node.ownership import UNKNOWN_HOLDING, WHOLE_SCRIPT, Holding, HoldingKind
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT, Configuration, read

IP_PROBE_S = 4.0  # how long agents probe an address before they take it (measured: 3.1 s)
QUERY_TIMEOUT_S = 50.0  # shorter than the runner's limit of 60 s, so that a hung agent is reported
# An installed agent's service counts as active until the agent has stopped it successfully.
_AGENT_HOLDINGS = (WHOLE_SCRIPT, Holding(HoldingKind.UNSEEN, "the installed agent"))
OLD_DISK_SECTIONS = {"vg": "vg", "loop": "loop", "pool": "zpool", "drbd": "drbd", "vdisk": "vdisk"}


class AgentGone(HbError):
    """The agent that drove this node's services is no longer installed."""


def installed_svcnames(root: Root, agent: InstalledAgent) -> list[str]:
    """Return the names of all services; `test/svc/web` of agent 2.1 is `web@test`."""
    conf_files = root.etc.glob("namespaces/*/svc/*.conf") if agent.family is Family.V2 else ()
    pairs = [(path.stem, path.parents[1].name) for path in sorted(conf_files)]
    return [*list_services(root), *("@".join(pair) for pair in pairs if all(map(is_service_name, pair)))]


def installed_file(root: Root, svcname: str) -> Path:
    """Return the file of a service, which may be in a namespace."""
    return Path(f"{root.service_stem(svcname)}.conf") if "@" in svcname else service_file(root, svcname)


class InstalledServices:
    """The services of the installed agent on one node; `run_query` runs the agent's read-only commands."""

    def __init__(
        self, root: Root, node: str, agent: InstalledAgent, run_query: Callable[..., CommandResult]
    ) -> None:
        self._root = root
        self._node = node
        self._agent = agent
        self._run_query = run_query

    def declare(self, lookup_limit_s: float = LOOKUP_LIMIT_S) -> Declarations:
        """Return this node's heartbeat services; on AgentGone the daemon keeps its known services."""
        self._require_agent()
        by_name: dict[str, Declaration] = {}
        errors: list[Finding] = []
        if self._agent.etc.resolve() != self._root.etc.resolve():
            problem_text = f"has its services in {self._agent.etc}, where this daemon does not look"
            subject = f"{self._agent.name} {problem_text}"
            advice = f"make {self._root.etc} a link to it"
            errors.append(Finding.of("configuration-error/service", ERROR, subject=subject, reason=advice))
        # If two services have the same heartbeat name, prefer the service that has already run on this node.
        ran_here = {service.svcname for service in run_history.read(self._root).values()}
        for svcname in sorted(
            installed_svcnames(self._root, self._agent), key=lambda svcname: svcname not in ran_here
        ):
            try:
                config = self._read_config(svcname)
                service = read_declaration(config)
                if service is None:
                    continue
                self._refuse_orchestrate(config)
                _, at, namespace = svcname.partition("@")
                service = replace(service, name=service.name.removesuffix(at + namespace) + at + namespace)
            except HbError as error:
                errors.extend(raised_errors(error, svcname, [svcname]))
                continue
            except DRIVER_ERRORS as error:  # a bad file must not hide the other services
                errors.append(service_error(svcname, f"its file cannot be read: {format_fault(error)}"))
                continue
            if service.name in by_name:
                other_svcname = by_name[service.name].svcname
                errors.append(
                    service_error(svcname, f"its hb name {service.name} is already {other_svcname}'s")
                )
                continue
            obstacle = self._unknown_service_reason(config) or service.obstacle
            if obstacle:
                errors.append(file_error(config.file.path, obstacle, [svcname]))
            errors += located_errors((*self._autostart_errors(config), *self._skip_errors(config)), [svcname])
            by_name[service.name] = replace(self._with_holdings(service, config), obstacle=obstacle)
            try:
                by_name[service.name] = replace(by_name[service.name], monitoring=monitoring_of(config))
            except ConfigurationError as error:
                message = f"{error}; no resource of {svcname} is watched"
                errors.append(file_error(error.path, message, [svcname], error.line))
            by_name[service.name] = self._with_checks(by_name[service.name], config, errors)
        tasks = {name: functools.partial(self.look_up, service.svcname) for name, service in by_name.items()}
        for name, external_use in run_limited(tasks, lookup_limit_s).items():
            by_name[name] = replace(by_name[name], holds=external_use.holdings)
        return Declarations(
            tuple(sorted(by_name.values(), key=lambda service: service.svcname)), tuple(errors)
        )

    def declare_as(self, svcname: str, name: str, nodes: tuple[str, ...]) -> Declaration:
        """Return the declaration of a service whose name and nodes come from the `services` file."""
        config = self._read_config(svcname)
        start_max_s = read_timeout_s(config, "start_timeout")
        stop_s = read_timeout_s(config, "stop_timeout")
        digest = declaration.file_digest(config)
        written_at = declaration.file_mtime(config)
        service = Declaration(name, svcname, nodes, start_max_s, stop_s, file=digest, file_at=written_at)
        return self._with_holdings(declaration.with_relations(service, config), config)

    def _require_agent(self) -> None:
        current_agent = find_agent(self._root.top)
        if current_agent is None or not self._agent.command.exists():
            problem = "is gone, and nobody else acts on its services: install it again, or see docs/agents.md"
        elif current_agent.library != self._agent.library:  # the agent was replaced by another version
            problem = f"was replaced by {current_agent.name}: hbmgr agent install"
        else:
            return
        raise AgentGone(f"{self._agent.name} {problem}")

    def _read_config(self, svcname: str) -> ResolvedConfig:
        """Read a service's file; if `nodes` has references or wildcards, the agent evaluates them."""
        root = self._root
        conf_file = read(installed_file(root, svcname), known=KEYS)
        config_entry = conf_file.lookup(DEFAULT, "nodes")
        if config_entry is None or not set("{*$") & set(config_entry.value):
            return ResolvedConfig(conf_file, svcname, self._node, cluster_nodes(root))
        nodes_text = re.sub(r"[\[\],']", " ", self._evaluate_keyword(svcname, DEFAULT, "nodes").stdout)
        sections = {name: dict(entries) for name, entries in conf_file.sections.items()}
        sections[DEFAULT]["nodes"] = config_entry._replace(value=" ".join(nodes_text.split()))
        conf_file = Configuration(conf_file.path, sections, conf_file.section_lines, conf_file.notices)
        return ResolvedConfig(conf_file, svcname, self._node)

    def _evaluate_keyword(self, path: str, section: str, keyword: str) -> CommandResult:
        argv = installed_commands.eval_argv(self._agent, path, section, keyword)
        return self._run_query(argv, QUERY_TIMEOUT_S, {installed_commands.CALLER_VARIABLE: "1"})

    def _agents_value(self, path: str, section: str, keyword: str) -> str:
        result = self._evaluate_keyword(path, section, keyword)
        return result.stdout.strip() if result.status == 0 else ""

    def loader(self, asks_agent: bool = True) -> InstalledLoader:
        """Return a loader for one round or status. It keeps each answer, because the agent is slow."""
        read_file = functools.cache(lambda svcname: self._read_config(svcname).file)
        evaluate = functools.cache(self._agents_value) if asks_agent else None
        return InstalledLoader(self._root, self._node, self._run_query, read_file, evaluate)

    def _with_checks(
        self, service: Declaration, config: ResolvedConfig, errors: list[Finding]
    ) -> Declaration:
        """Add the valid [check#N] to a declaration; `errors` collects what is wrong with the others."""
        checks, check_errors = self.loader(asks_agent=False).checks(config)
        errors.extend(located_errors(check_errors, [config.svcname]))
        return replace(
            service,
            required_checks=tuple(check.rid for check in checks if not check.optional),
            check_timeout_s=max((check.timeout_s for check in checks), default=0.0),
        )

    def _unknown_service_reason(self, config: ResolvedConfig) -> str:
        """Return why the agent does not know a service whose file we can read; "" if it knows it."""
        path = Path(config.file.path)
        suffix = installed_commands.config_suffix(self._agent)
        link_path = path.with_name(config.svcname)
        if path.suffix != suffix:
            problem_text = f"reads {config.svcname}{suffix} alone: mv {path} {link_path}{suffix}"
        elif self._agent.family is Family.V1 and not link_path.exists():
            problem_text = f"knows a service by its link alone: ln -s {self._agent.command} {link_path}"
        else:
            return ""
        return str(ConfigurationError(str(path), 0, "", f"{self._agent.name} {problem_text}"))

    def _refuse_orchestrate(self, config: ResolvedConfig) -> None:
        config_file = config.file
        entry = config_file.lookup(DEFAULT, "orchestrate")
        if self._agent.family is Family.V2 and entry is not None and entry.value.strip().lower() != "no":
            reason = f"{entry.value} has the agent's own daemon start it, next to the heartbeat: set it to no"
            raise ConfigurationError(config_file.path, entry.line, f"{DEFAULT}.orchestrate", reason)

    def _autostart_errors(self, config: ResolvedConfig) -> Iterator[ConfigurationError]:
        """Report that agent 1.5 starts a service at boot in spite of the heartbeat."""
        entry = config.file.lookup(DEFAULT, "autostart_node")
        if entry is None or not entry.value.strip() or not installed_commands.is_1_5(self._agent):
            return
        problem = f"{self._agent.name} starts it at boot, though another node may have it: remove this line"
        yield ConfigurationError(config.file.path, entry.line, f"{DEFAULT}.autostart_node", problem)

    def _skip_errors(self, config: ResolvedConfig) -> Iterator[ConfigurationError]:
        """Report disk sections in the older syntax, which agent 2.1 ignores at a start."""
        for section, line in config.file.section_lines.items():
            family, _, section_index = section.partition("#")
            kind = OLD_DISK_SECTIONS.get(family)
            if self._agent.family is Family.V2 and kind:
                problem = f"{self._agent.name} ignores it: write [disk#{section_index}] and type = {kind}"
                yield ConfigurationError(config.file.path, line, section, problem)

    def _with_holdings(self, service: Declaration, config: ResolvedConfig) -> Declaration:
        """Add the service's holdings to a declaration, and time for address checks to its start limit."""
        unit_names = (name for _, app in applications_of(config) for name in app.units)
        units = (Holding(HoldingKind.UNIT, name) for name in unit_names)
        holdings = tuple(dict.fromkeys((*_AGENT_HOLDINGS, UNKNOWN_HOLDING, *units, *holdings_of(config))))
        ip_count = sum(section.partition("#")[0] == "ip" for section in config.file.sections)
        return replace(service, holds=holdings, start_limit_s=service.start_limit_s + IP_PROBE_S * ip_count)

    def look_up(self, svcname: str) -> ExternalUse:
        """Return what a service holds, with the values that only the agent can resolve; raises HbError."""
        try:
            config = self._read_config(svcname)
        except HbError:  # `declare` reports the error; the agent may still be able to read the file
            return ExternalUse((*_AGENT_HOLDINGS, UNKNOWN_HOLDING), {})
        removed_holdings = former_holdings.read(str(self._root.run), svcname)  # since deleted from the file
        holdings = dict.fromkeys(
            (*_AGENT_HOLDINGS, *holdings_of(config, self._agents_value), *removed_holdings)
        )
        return ExternalUse.lookup(tuple(holdings), self.app_belongings(svcname))

    def app_belongings(self, svcname: str) -> dict[str, Belongings]:
        run_query = functools.partial(self._run_query, environment={})
        try:
            config = self._read_config(svcname)
        except HbError:  # `declare` reports an unreadable file
            return {}
        return {rid: Belongings(app, str(self._root.run), run_query) for rid, app in applications_of(config)}
