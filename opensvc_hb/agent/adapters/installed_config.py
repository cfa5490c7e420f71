"""Finds the lines of a file that hold on this node for an installed agent, and those that it misreads."""

import functools
import re
from collections.abc import Callable, Iterator
from pathlib import Path

from opensvc_hb.agent.adapters.installed_commands import config_suffix
from opensvc_hb.agent.adapters.installed_dialect import DEFAULT_TYPES, UNSCOPED, default_engine, spellings
from opensvc_hb.agent.config.keywords import Keyword, Names, names_of
from opensvc_hb.agent.config.resolve import ResolvedConfig, UnresolvedError, scopes_of
from opensvc_hb.agent.config.sections import read_setting
from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of
from opensvc_hb.agent.service.model import Service
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.parsing.ini import DEFAULT, Entry
from opensvc_hb.parsing.values import Kind, Parsed, parse_value

KeywordEvaluator = Callable[[str, str, str], str]  # asks the agent for a value: (service, section, keyword)
OLD_DISK_SECTIONS = {"vg": "vg", "loop": "loop", "pool": "zpool", "drbd": "drbd", "vdisk": "vdisk"}
_REFERENCE = re.compile(r"(?<![${])\{[\w#.\[\]-]+\}")


class AgentConfig(ResolvedConfig):
    """A file whose references the agent resolves if we cannot. The agent calls its object `path`."""

    def __init__(
        self, config: ResolvedConfig, agent: InstalledAgent, path: str, evaluate: KeywordEvaluator | None
    ) -> None:
        super().__init__(config.file, config.svcname, config.node, config.cluster_nodes)
        self._path = path
        self._evaluate = evaluate
        self._agent = agent
        self._family = agent.family

    @functools.cached_property
    def scopes(self) -> tuple[str, ...]:
        """The agents know two more classes, each of which is by default the first node of its list."""
        scopes = scopes_of(self.node, self.nodes, self.drpnodes, self.encapnodes)
        for name, nodes in (("flex_primary", self.nodes), ("drp_flex_primary", self.drpnodes)):
            if self.node in (self._node_list(name) or nodes[:1]):
                scopes += (name,)
        return scopes

    def entry(self, section: str, keyword: Keyword) -> Entry | None:
        if section.startswith(("check#", "hb#", "stonith#")):  # these are the daemon's, so our own rules hold
            return super().entry(section, keyword)
        if keyword.name == "type" and self._family is Family.V2:
            return self._type_entry(section)
        if keyword.name == "name" and self._family is Family.V1 and self._is_docker_container(section):
            return None  # these agents name each container after its section
        entries = (
            self._entry_of(section, name, keyword.scopable) for name in spellings(self._family, keyword)
        )
        return next(filter(None, entries), None)

    def _entry_of(self, section: str, name: str, is_scopable: bool) -> Entry | None:
        if not is_scopable or name in UNSCOPED:
            return self.file.lookup(section, name)
        # For agent 2.1, any line of a section beats [DEFAULT].
        own_entry = self._own_entry(section, name) if self._family is Family.V2 else None
        return own_entry or self.file.lookup(section, name, self.scopes)

    def _own_entry(self, section: str, name: str) -> Entry | None:
        keys = (*(f"{name}@{scope}" for scope in self.scopes), name)
        return next(filter(None, (self.file.own(section, key) for key in keys)), None)

    def _is_docker_container(self, section: str) -> bool:
        return section.startswith("container#") and self.file.value(section, "type", self.scopes) == "docker"

    def _type_entry(self, section: str) -> Entry | None:
        """Return a line with the type that agent 2.1 uses, also if the section leaves the choice to it."""
        family = section.partition("#")[0]
        entry = self._own_entry(section, "type")
        if entry is None and family in DEFAULT_TYPES and section in self.file.section_lines:
            entry = Entry(section, "type", DEFAULT_TYPES[family], self.file.section_lines[section])
        if entry is not None and family == "container" and parse_value(entry.value, Kind.WORD).text == "oci":
            return entry._replace(value=self._default_engine)
        return entry

    @functools.cached_property
    def _default_engine(self) -> str:
        return default_engine(self._agent)

    def text(self, entry: Entry, keyword: Keyword) -> Parsed:
        if entry.section.startswith("check#"):  # the daemon runs a check, so our own rules hold
            return super().text(entry, keyword)
        try:
            parsed = super().text(entry, keyword)
        except UnresolvedError:
            return self._ask_agent(entry)
        names_object = names_of(keyword) not in (None, Names.NOTHING) or keyword.name == "run_args"
        if not names_object or not _REFERENCE.search(parsed.text):
            return parsed
        if names_of(keyword) is Names.PROGRAM and not _REFERENCE.search(parsed.text.split()[0]):
            return parsed  # a program's arguments are not checked
        return self._ask_agent(entry)

    def _ask_agent(self, entry: Entry) -> Parsed:
        text = "" if self._evaluate is None else self._evaluate(self._path, entry.section, entry.keyword)
        if text.startswith("["):  # agent 2.1 prints a list as Python does
            text = " ".join(re.findall("'([^']*)'", text))
        if text in ("", "None") or _REFERENCE.search(text):
            raise UnresolvedError("the installed agent does not tell this value")
        return Parsed(text)

    def _builtin_value(self, name: str) -> str | None:
        if name == "namespace":
            return self.svcname.partition("@")[2] or "root"
        return super()._builtin_value("svcname" if name == "name" else name)


def unknown_service_reason(agent: InstalledAgent, config: ResolvedConfig) -> str:
    """Return why the agent does not know a service whose file we can read; "" if it knows it."""
    path = Path(config.file.path)
    suffix = config_suffix(agent)
    link_path = path.with_name(config.svcname)
    if path.suffix != suffix:
        problem_text = f"reads {config.svcname}{suffix} alone: mv {path} {link_path}{suffix}"
    elif agent.family is Family.V1 and not link_path.exists():
        problem_text = f"finds a service only by its link: ln -s {agent.command} {link_path}"
    else:
        return ""
    return str(ConfigurationError(str(path), 0, "", f"{agent.name} {problem_text}"))


def refuse_orchestrate(agent: InstalledAgent, config: ResolvedConfig) -> None:
    entry = config.file.lookup(DEFAULT, "orchestrate")
    if agent.family is Family.V2 and entry is not None and entry.value.strip().lower() != "no":
        reason = f"{entry.value} has the agent's own daemon start it, next to the heartbeat: set it to no"
        raise config.location_of(entry).error(reason)


def file_errors(agent: InstalledAgent, config: ResolvedConfig) -> Iterator[ConfigurationError]:
    """Report a start at boot by agent 1.5, and the disk sections in the older syntax for agent 2.1."""
    entry = config.file.lookup(DEFAULT, "autostart_node")
    if entry is not None and entry.value.strip() and agent.is_1_5:
        problem = f"{agent.name} starts it at boot, though another node may have it: remove this line"
        yield config.location_of(entry).error(problem)
    for section, line in config.file.section_lines.items():
        family, _, section_index = section.partition("#")
        kind = OLD_DISK_SECTIONS.get(family)
        if agent.family is Family.V2 and kind:
            problem = f"{agent.name} ignores it: write [disk#{section_index}] and type = {kind}"
            yield ConfigurationError(config.file.path, line, section, problem)


def monitoring_errors(service: Service) -> Iterator[ConfigurationError]:
    """Report the invalid settings of the monitor; they do not keep the agent from starting the service."""
    for member in service.enabled:
        try:
            if member.rid in service.config.file.sections:
                read_setting(service.config, member.rid, "monitor")
                read_setting(service.config, member.rid, "restart")
        except ConfigurationError as error:
            yield error
    try:
        monitoring_of(service)
    except ConfigurationError as error:
        problem = f"{error.what}; no resource of {service.name} is watched"
        yield ConfigurationError(error.path, error.line, error.where, problem)
