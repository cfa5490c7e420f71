"""Builds a service for this node: its resources, their sets and their options.

A file is refused as a whole, with one line for everything that is wrong: the agents built a service without
the file system whose section was bad. Only a keyword that nobody knows stops no service that runs. Reads and
starts nothing. Called by `loader`.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from opensvc_hb.agent import drivers
from opensvc_hb.agent.config import foreign_keywords, sections
from opensvc_hb.agent.config.data_copies import is_backup, is_each_minute
from opensvc_hb.agent.config.keywords import Keyword, boolean, scoped, valid_node_list, value_kind_of
from opensvc_hb.agent.config.resolve import ENV_SECTION, SCOPE_GROUPS, ResolvedConfig, scopes_of
from opensvc_hb.agent.config.sections import IMPLICIT_SYNCS, RESERVATION_KEYWORDS, subset_name
from opensvc_hb.agent.config.useless_sections import find_merged_resources
from opensvc_hb.agent.drivers import DRIVER_ERRORS, DriverFinder, NoDriver, format_fault
from opensvc_hb.agent.resource import Resource, ResourceContext, SyncResource
from opensvc_hb.agent.service import declared_keywords
from opensvc_hb.agent.service.declared_keywords import COMMON_BY_NAME, TYPE, SectionKeywords, suggest_keyword
from opensvc_hb.agent.service.model import (
    Check,
    Service,
    ServiceResource,
    in_start_order,
    log_name,
    subset_names,
)
from opensvc_hb.errors import SHOWN_MAX, ConfigurationError, ConfigurationErrors
from opensvc_hb.node.tried_disks import TrialOutcome
from opensvc_hb.parsing.fence_arguments import FENCE_AGENT_NAME, fence_agent_args
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry
from opensvc_hb.parsing.text_file import find_lookalike_char
from opensvc_hb.parsing.values import Kind, parse_value

MAX_QUOTED_CHARS = 120  # the longest value that an error message quotes in full

NODE_LIST_KEYWORDS = ("nodes", "drpnodes", "drpnode", "encapnodes")  # keywords that list a service's nodes

_TRIGGER_NAMES = tuple(trigger.name for trigger in sections.TRIGGER_KEYWORDS)
_SCRIPT_TYPES = ("simple", "forking")
_MOUNT_OPTIONS = scoped("mnt_opt", "")
_SUBVOL_OPTION = re.compile(r"\bsubvol(id)?=")
_SCSIRESERV_NAMES = (RESERVATION_KEYWORDS[0].name, *RESERVATION_KEYWORDS[0].aliases)


def _is_false(text: str) -> bool:
    try:
        return not boolean(parse_value(text, Kind.WORD).text)
    except ValueError:
        return False


# Makes a resource's context from its name in the log, the nodes, the drpnodes, and a reader of [DEFAULT].
ContextFactory = Callable[[str, tuple[str, ...], tuple[str, ...], Callable[[str], Any]], ResourceContext]


class ServiceBuilder:
    """Builds one service from its file, and collects all problems.

    `errors` has the invalid settings, `unknown` the unknown keywords.
    """

    def __init__(
        self,
        name: str,
        file: Configuration,
        node: str,
        driver_finder: DriverFinder,
        context: ContextFactory,
        is_conf: bool = False,  # True for a `.conf` file, in which `service_type` may be left out
        environment: str = "TST",  # the service type of a `.conf` file without `env`
        cluster_nodes: Sequence[str] = (),  # the cluster's nodes; () without a cluster
    ) -> None:
        self.name = name
        self.file = file
        self.node = node
        self.finder = driver_finder
        self.make_context = context
        self.is_conf = is_conf
        self.environment = environment
        self.errors: dict[str, ConfigurationError] = {}
        self.unknown: list[ConfigurationError] = []
        self.notices: list[ConfigurationError] = list(file.notices)
        self.inherited: set[str] = set()
        self.resources: list[Resource] = []  # the enabled resources, once the service is assembled
        self.read_trial: Callable[[], TrialOutcome | None] = lambda: None  # the loader sets it
        self.read_passed: Callable[[], Sequence[str]] = tuple  # the sections that have passed that trial
        self.config = ResolvedConfig(file, name, node, cluster_nodes)
        self.nodes = self.config.nodes
        self.drpnodes = self.config.drpnodes
        self._node_scopes = set(scopes_of(node, self.nodes, self.drpnodes))
        self.known_scopes = {*self.nodes, *self.drpnodes, *self.config.encapnodes, *SCOPE_GROUPS, node}

    def build(self) -> Service:
        """Build the service; raises ConfigurationErrors if the file has errors."""
        service = self.assemble()
        if self.errors:
            raise ConfigurationErrors(sorted(self.errors.values(), key=lambda error: error.line))
        return service

    def assemble(self) -> Service:
        """Build as much of the service as possible, for validation only; problems go to `errors`."""
        default_values = self._read_section(DEFAULT, declared_keywords.DEFAULT_SECTION)
        service_type = self._service_type(default_values)
        resources: list[ServiceResource] = []
        subsets: set[str] = set()
        fence_commands: list[tuple[str, ...]] = []
        checks = {name: self._build_check(name) for name in self.file.sections if name.startswith("check#")}
        for section in self.file.sections:
            if section in (DEFAULT, ENV_SECTION, *IMPLICIT_SYNCS) or section in checks:
                continue
            if subset_name(section):
                if self._read_section(section, declared_keywords.SUBSET_SECTION).get("parallel"):
                    subsets.add(subset_name(section))
                continue
            if section.partition("#")[0] == sections.STONITH:
                fence_commands.append(self._fence_command(section))
                continue
            member = self._build_resource(section)
            if member is not None:
                resources.append(member)
                resources.extend(self._reservation_for(member))
        if not self.errors:
            resources.extend(self._internal_syncs())
        self._check_default_keys()
        if self.node in self.drpnodes:  # a disaster recovery node has no heartbeat
            resources = [member for member in resources if member.group != "hb"]
        resources = in_start_order(resources)
        self.resources.extend(member.resource for member in resources if not member.disable)
        return Service(
            name=self.name,
            path=self.file.path,
            node=self.node,
            nodes=self.nodes,
            drpnodes=self.drpnodes,
            service_type=service_type,
            members=tuple(resources),
            parallel_sets=_sets_in_subsets(resources, subsets),
            defaults=default_values,
            config=self.config,
            notices=tuple(self.notices),
            fences=tuple(filter(None, fence_commands)),
            checks=tuple(filter(None, checks.values())),
        )

    def _service_type(self, default_values: Mapping[str, Any]) -> str:
        service_type = default_values.get("service_type") or default_values.get("env")
        if service_type is not None:
            return str(service_type)
        if not self.is_conf and not (self.file.own(DEFAULT, "service_type") or self.file.own(DEFAULT, "env")):
            line = self.file.section_lines.get(DEFAULT, 1)
            allowed_text = ", ".join(sections.SERVICE_TYPES)
            self._error(line, f"{DEFAULT}.service_type", f"must be set, one of {allowed_text}")
        return self.environment

    def _build_resource(self, section: str) -> ServiceResource | None:
        """Return the resource of a section; None if there is none, or if its driver fails."""
        try:
            member = self._choose_and_build(section)
            if member is not None:
                hash(member.resource.sort_key)  # a driver's bad sort key must fail here, not in the sort
        except DRIVER_ERRORS as error:  # a driver may raise anything
            self._error(self.file.section_lines[section], section, f"its driver fails: {format_fault(error)}")
            return None
        return member

    def _choose_and_build(self, section: str) -> ServiceResource | None:
        line = self.file.section_lines[section]
        family = section.partition("#")[0]
        reason = sections.section_name_error(section)
        if reason:
            self._error(line, section, reason)
            return None
        type_entry = self.config.entry(section, TYPE)
        if type_entry is None and family == "disk" and not self.file.sections[section]:
            problem_text = "says nothing, and makes no resource"
            self.notices.append(ConfigurationError(self.file.path, line, section, problem_text))
            return None
        type_name = self._convert_value(TYPE, type_entry) if type_entry else self._implied_type(section)
        if type_name is None:
            return None  # `_convert_value` has reported the invalid type
        section_keys = self._written_keys(section)
        if type_name.lower() in _SCRIPT_TYPES and "unit" in section_keys and "script" not in section_keys:
            type_name = ""  # ignore `type`: the systemd unit has its own Type=
        driver = self.finder.choose(family, type_name, section_keys)
        missing_reason = foreign_keywords.missing_type_reason(family, type_name.lower())
        if not isinstance(driver, NoDriver):
            if type_name.lower() in driver.types or not missing_reason:
                return self._make_resource(section, driver)
            reason = missing_reason
        elif driver.is_broken:
            reason = driver.reason
        else:
            reason = missing_reason or foreign_keywords.missing_section_reason(family) or driver.reason
        key_name = f"{section}.type" if type_entry else section
        if isinstance(driver, NoDriver) and driver.type_choices and reason is driver.reason:
            key_name = f"{section}.type"
            reason = f"type must be set in section {section} (one of {driver.type_choices})"
        repeat = next((key for key in self.file.repeated_in.get(section, ()) if key.key == "type"), None)
        if repeat is not None and repeat.differs:
            reason += f". It says type on line {repeat.first_line}, too: is a header missing between them?"
        self._error(type_entry.line if type_entry else line, key_name, reason)
        return None

    def _written_keys(self, section: str) -> list[str]:
        return [config_entry.keyword for config_entry in self.file.entries(section)]

    def _implied_type(self, section: str) -> str:
        """Return `btrfs` if a section's mount options name a subvolume, else ""."""
        mnt_option = self.config.entry(section, _MOUNT_OPTIONS)
        return "btrfs" if mnt_option is not None and _SUBVOL_OPTION.search(mnt_option.value) else ""

    def _make_resource(self, section: str, driver: type[Resource]) -> ServiceResource | None:
        old_error_count = len(self.errors)
        keywords = declared_keywords.with_extra_keywords(driver, self._written_keys(section))
        key_values = self._read_section(section, keywords)
        line, error_text = find_merged_resources(self.file, section, keywords.required)
        if error_text:
            self._error(line, section, error_text)
        if "encap" in (key_values.get("tags") or ()):
            line = self.file.section_lines.get(section, 0)
            self._error(line, f"{section}.tags", "guests (encap) are not available")
        if len(self.errors) > old_error_count:
            return None
        subset_name = str(key_values.get("subset") or "")
        name = log_name(section, driver.type_name, subset_name)
        context = self.make_context(name, self.nodes, self.drpnodes, self.default)
        options = {name: key_values[name] for name in keywords.options}
        resource = drivers.call_site_driver(driver.__module__, lambda: driver(section, options, context))
        if isinstance(resource, SyncResource):
            resource.is_backup = is_backup(self.config, section)
            resource.is_each_minute = is_each_minute(self.config, section)
        resource.has_stated_ready_limit = "ready_timeout" in self.file.keywords
        resource.has_stated_start_limit = sections.is_stated(self.config, DEFAULT, "start_timeout")
        resource.ready_limit_s = float(key_values.get("ready_timeout", sections.READY_LIMIT_S))
        return ServiceResource(
            resource=resource,
            set_name=f"{driver.type_name}:{subset_name}" if subset_name else driver.type_name,
            subset=subset_name,
            disable=self._is_disabled(key_values),
            optional=bool(key_values.get("optional")) or self._lists_node(key_values.get("optional_on", ())),
            monitor=bool(key_values.get("monitor")) or self._lists_node(key_values.get("monitor_on", ())),
            standby=self._lists_node(key_values.get("always_on", ())) and not driver.replicates,
            restart_count_max=int(key_values.get("restart") or 0),
            ready_limit_s=resource.ready_limit_s,
            tags=tuple(key_values.get("tags") or ()),
            triggers={name: key_values[name] for name in filter(key_values.get, _TRIGGER_NAMES)},
        ).with_monitor_defaults(self.config)

    def _build_check(self, section: str) -> Check | None:
        """Return the check of a section; None if it is disabled here."""
        options = self._read_section(section, declared_keywords.CHECK_SECTION)
        problem = "timeout is at most 20" if options["timeout"] > 20 else sections.section_name_error(section)
        if problem:  # the limit is 20 s so that a check and its retry fit into one status
            self._error(self.file.section_lines[section], section, problem)
        check = Check(section, options["check"], options["timeout"], options["optional"])
        return None if self._is_disabled(options) else check

    def _fence_command(self, section: str) -> tuple[str, ...]:
        """Return the fence command of a stonith section; () if the section is invalid or disabled."""
        fence_type = str(self._value_of(section, TYPE) or "").lower()
        if fence_type == "ilo":
            self._error(self.file.section_lines[section], f"{section}.type", foreign_keywords.ILO_REFUSAL)
            return ()
        if not FENCE_AGENT_NAME.fullmatch(fence_type):
            key_values = self._read_section(section, declared_keywords.STONITH_SECTION)
            return () if self._is_disabled(key_values) else key_values["cmd"] or ()
        keywords = declared_keywords.fence_agent_keywords(self._written_keys(section))
        key_values = self._read_section(section, keywords)
        options = {name: str(key_values[name]) for name in keywords.options if key_values[name] is not None}
        return () if self._is_disabled(key_values) else fence_agent_args(fence_type, options)

    def _reservation_for(self, member: ServiceResource) -> list[ServiceResource]:
        """Return the resource RIDpr that reserves a resource's disks, if they are to be reserved."""
        section = member.rid
        driver = type(member.resource)
        if not declared_keywords.has_disks(driver) or not self._reserves(section):
            return []
        rid = f"{section}pr"
        if rid in self.file.sections:
            line = self.file.section_lines[rid]
            self._error(line, rid, f"the reservation of {section} has this name: choose another number")
            return []
        reserve_driver = self.finder.internal("disk", "scsireserv")
        context = self.make_context(rid.upper(), self.nodes, self.drpnodes, self.default)
        no_preempt = self._value_of(section, RESERVATION_KEYWORDS[1])
        if self.config.entry(section, RESERVATION_KEYWORDS[1]) is None:
            no_preempt = self.read_trial() is TrialOutcome.RESERVED_WITHOUT_ABORT
        resource = reserve_driver(rid, {"protects": member.resource, "no_preempt_abort": no_preempt}, context)
        base_resource = member._replace(subset="", restart_count_max=0, triggers={})
        return [base_resource._replace(resource=resource, set_name=resource.type_name)]

    def _reserves(self, section: str) -> bool:
        """Tell whether a section's disks are reserved: by its `scsireserv`, or else by their trial."""
        return bool(self._value_of(section, RESERVATION_KEYWORDS[0])) or section in self.read_passed()

    def _is_disabled(self, key_values: Mapping[str, Any]) -> bool:
        """Tell whether a resource is disabled here; no section can override `disable` of [DEFAULT]."""
        if self.default("disable"):
            return True
        if self._lists_node(key_values.get("enable_on", ())):
            return False
        return bool(key_values.get("disable")) or self._lists_node(key_values.get("disable_on", ()))

    def _lists_node(self, node_names: Sequence[str]) -> bool:
        """Tell whether a list names this node, directly or through `nodes` or `drpnodes`."""
        return not self._node_scopes.isdisjoint(node_names)

    def _internal_syncs(self) -> list[ServiceResource]:
        """Create the implicit syncs: sync#i0 for two nodes or more, sync#i1 for disaster recovery nodes."""
        driver = self.finder.internal("sync", "service_files")
        is_needed = [bool(len(self.nodes) + len(self.drpnodes) >= 2), bool(self.drpnodes)]
        syncs = [self._make_resource(rid, driver) for rid, needed in zip(IMPLICIT_SYNCS, is_needed) if needed]
        return [resource for resource in syncs if resource is not None]

    def default(self, keyword: str) -> Any:
        """Return the value of a keyword of [DEFAULT]."""
        keyword_spec = COMMON_BY_NAME.get(keyword)
        if keyword_spec is None:
            return self.file.value(DEFAULT, keyword, self.config.scopes)
        entry = self.config.entry(DEFAULT, keyword_spec)
        return keyword_spec.default if entry is None else self._convert_value(keyword_spec, entry, quiet=True)

    def _read_section(self, section: str, keywords: SectionKeywords) -> dict[str, Any]:
        """Return the value of each keyword; report unknown, missing and malformed ones."""
        if section != DEFAULT:
            self.inherited.update(keywords.by_name)
            for config_entry in self.file.entries(section):
                self._check_key(config_entry, keywords.by_name)
        used_keys = {keywords.by_name[name].name for name in self.file.keywords if name in keywords.by_name}
        key_values = dict(keywords.defaults)
        for name in filter((used_keys | keywords.required).__contains__, keywords.defaults):
            key_values[name] = self._value_of(section, keywords.by_name[name])
        return key_values

    def _check_key(self, entry: Entry, keyword_by_name: Mapping[str, Keyword]) -> None:
        key_name = f"{entry.section}.{entry.key}"
        keyword = keyword_by_name.get(entry.keyword)
        if keyword is None:
            self._report_unknown_key(entry, keyword_by_name)
        elif entry.scope and not keyword.scopable:
            self._error(entry.line, key_name, f"{keyword.name} cannot be scoped")
        elif entry.scope and entry.scope not in self.known_scopes:
            self._add_notice(entry, f"'{entry.scope}' is no node of this service: never holds")
        elif entry.keyword != keyword.name:
            canonical_key = entry.key.replace(entry.keyword, keyword.name, 1)
            if self.file.own(entry.section, canonical_key):
                problem_text = f"is the same as {keyword.name}, which is also set: keep one"
                self._error(entry.line, key_name, problem_text)

    def _report_unknown_key(self, entry: Entry, known_keys: Iterable[str]) -> None:
        """Report a keyword that no driver declares, according to its effect in the agents."""
        key_name = f"{entry.section}.{entry.key}"
        family = entry.section.partition("#")[0]
        if suggest_keyword(entry.keyword, _SCSIRESERV_NAMES) and not _is_false(entry.value):
            # A misspelt `scsireserv` is an error, or the service would run with unprotected disks.
            fix_hint = f"write {_SCSIRESERV_NAMES[0]}" if _SCSIRESERV_NAMES[0] in known_keys else "remove it"
            self._error(entry.line, key_name, f"no disk would be reserved by this: {fix_hint}")
            return
        if family == "check" and entry.keyword in COMMON_BY_NAME:
            self._error(entry.line, key_name, "a check runs on all nodes, and nothing starts or stops it")
            return
        foreign_keyword = foreign_keywords.classify_keyword(drivers.group_of(family), entry.keyword)
        if foreign_keyword is None:
            suggestion = suggest_keyword(entry.keyword, known_keys) if len(self.unknown) < SHOWN_MAX else ""
            problem_text = f"unknown keyword{f': did you mean {suggestion}?' if suggestion else ''}"
            self.unknown.append(ConfigurationError(self.file.path, entry.line, key_name, problem_text))
        elif foreign_keyword.is_refused:
            self._error(entry.line, key_name, foreign_keyword.reason)
        else:
            self._add_notice(entry, foreign_keyword.reason)

    def _check_default_keys(self) -> None:
        """Check the keys of [DEFAULT]: its own keywords, and those that sections inherit."""
        for config_entry in self.file.entries(DEFAULT):
            if config_entry.keyword in COMMON_BY_NAME:
                self._check_key(config_entry, COMMON_BY_NAME)
                self._convert_value(COMMON_BY_NAME[config_entry.keyword], config_entry)
            elif config_entry.keyword not in self.inherited:
                self._report_unknown_key(config_entry, COMMON_BY_NAME)

    def _value_of(self, section: str, keyword: Keyword) -> Any:
        entry = self.config.entry(section, keyword)
        if entry is None or (keyword.required and not parse_value(entry.value, value_kind_of(keyword)).text):
            if keyword.required and not self._has_alternative_key(section, keyword):
                line = entry.line if entry else self.file.section_lines[section]
                problem_text = keyword.missing.format(section=section)
                problem_text = problem_text or f"{keyword.name} must be set in section {section}"
                self._error(line, f"{section}.{keyword.name}", problem_text)
            return keyword.default
        if entry.section != section and entry.section == DEFAULT and keyword in declared_keywords.BASE_KEYS:
            return self._convert_value(keyword, entry, quiet=True)  # the check of [DEFAULT] reports errors
        return self._convert_value(keyword, entry)

    def _has_alternative_key(self, section: str, keyword: Keyword) -> bool:
        """Tell whether another keyword of the section replaces a required one."""
        alternative_keys = (entry for entry in self.file.entries(section) if entry.keyword in keyword.unless)
        return any("/" in parse_value(entry.value, Kind.CALL).text for entry in alternative_keys)

    def _convert_value(self, keyword: Keyword, entry: Entry, quiet: bool = False) -> Any:
        try:
            value_text, notice, _ = self.config.text(entry, keyword)
            if notice and not quiet:
                self._add_notice(entry, notice)
            if keyword.candidates is None:
                value = keyword.convert(value_text)
                if keyword.convert is valid_node_list and not quiet:
                    self._check_nodes(entry, value)
                return value
            choices = {name.lower(): name for name in keyword.candidates}
            if value_text.lower() in choices:
                return keyword.convert(choices[value_text.lower()])
            error_text = f"'{value_text}' is not allowed (one of {', '.join(keyword.candidates)})"
        except ValueError as error:
            error_text = str(error)
            if len(entry.value) > MAX_QUOTED_CHARS:
                error_text = error_text.replace(entry.value, f"{entry.value[:60]} ... {entry.value[-20:]}")
        lookalike_hint = "" if entry.value.isascii() else find_lookalike_char(entry.value)
        if lookalike_hint:
            error_text = f"{error_text}: {lookalike_hint} is in it, and looks like another letter"
        if not quiet:
            self._error(entry.line, f"{entry.section}.{entry.key}", error_text)
        return keyword.default

    def _check_nodes(self, entry: Entry, node_names: Sequence[str]) -> None:
        """Report the names in a resource's node list that are not nodes of the service."""
        if entry.keyword not in NODE_LIST_KEYWORDS:
            for name in node_names:
                if name not in self.known_scopes:
                    self._add_notice(entry, f"'{name}' is no node of this service: it changes nothing")

    def _error(self, line: int, key_name: str, problem_text: str) -> None:
        error = ConfigurationError(self.file.path, line, key_name, problem_text)
        self.errors.setdefault(str(error), error)

    def _add_notice(self, entry: Entry, problem_text: str) -> None:
        self.notices.append(self.config.location_of(entry).error(problem_text))


def _sets_in_subsets(members: list[ServiceResource], subsets: set[str]) -> frozenset[str]:
    return frozenset(member.set_name for member in members if subsets.intersection(subset_names(member)))
