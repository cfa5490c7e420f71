"""Reads an installed agent's file into a service, which is declared, checked and proven like our own.

The agent validates the file, so a keyword that we do not know is ignored, and a section that we cannot read
is `Unchecked`.
"""

import contextlib
import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.adapters.installed_commands import eval_argv, run_query
from opensvc_hb.agent.adapters.installed_config import (
    AgentConfig,
    file_errors,
    monitoring_errors,
    refuse_orchestrate,
    unknown_service_reason,
)
from opensvc_hb.agent.adapters.installed_dialect import INHERITED_KEYWORDS, start_position, stop_position
from opensvc_hb.agent.adapters.installed_engine import OwnEngineContainer, engine_settings, locate_engine
from opensvc_hb.agent.adapters.installed_names import (
    AgentApplication,
    AgentContainer,
    AgentFlag,
    AgentHeartbeat,
    AgentUnit,
    AgentVolume,
    Unchecked,
    UncheckedStorage,
    address_driver,
)
from opensvc_hb.agent.adapters.installed_programs import AGENTS_WORK, AgentProgram, EarlierSections
from opensvc_hb.agent.adapters.installed_sections import (
    PASSIVE_FAMILIES,
    application_of,
    command_of,
    container_name,
    definition_of,
    has_own_engine,
    has_trigger,
    holds_here,
    is_standby,
    section_holdings,
    tags_of,
    volume_of,
)
from opensvc_hb.agent.adapters.proven_loader import ProvenLoader
from opensvc_hb.agent.config.foreign_keywords import missing_type_reason
from opensvc_hb.agent.config.keywords import Keyword
from opensvc_hb.agent.config.monitor_policy import CONTAINER_RESTARTS
from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import (
    KEYS,
    KEYWORD_BY_NAME,
    is_stated,
)
from opensvc_hb.agent.config.values import is_disabled, is_set, value_of
from opensvc_hb.agent.drivers import DRIVER_ERRORS, DriverFinder, NoDriver, group_of
from opensvc_hb.agent.resource import CommandResult, Resource
from opensvc_hb.agent.run_tool import run as run_tool
from opensvc_hb.agent.service.builder import ServiceBuilder
from opensvc_hb.agent.service.declared_keywords import keywords_of
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.loader import Loader, ValidationResult
from opensvc_hb.agent.service.model import Check, Service, ServiceResource
from opensvc_hb.agent.support import saved_config
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.tracking import former_holdings
from opensvc_hb.node.installed_agent import Family, InstalledAgent, choose_agent
from opensvc_hb.node.ownership import UNKNOWN_HOLDING, WHOLE_SCRIPT, Holding, HoldingKind, identity_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry, read
from opensvc_hb.parsing.values import seconds

_STORAGE_GROUPS = ("disk", "fs", "volume")
_STARTED_GROUPS = (*_STORAGE_GROUPS, "ip", "share", "container", "app")
_COMMON_DISKS = ("loop", "vg", "lvm", "md", "pool", "zpool", "drbd")  # those that our drivers know
# The types that our drivers start and stop, unless a section has a keyword or a tag that they do not obey.
_OUR_TYPES = ("ip", "fs", "share", "disk.drbd", "container.kvm")
_PASSIVE_KEYWORDS = frozenset(  # these change no start and no stop, or the agent obeys them around ours
    """comment standby shared provision unprovision size vg mkfs_opt create_options snap_size stat_timeout
    check_read prkey expose provisioner network guestos start_requires stop_requires""".split()  # noqa: SIM905
)
_AGENTS_TAGS = frozenset(("nostatus", "docker", "podman", "zone", "noalias", "nonrouted"))
_OWN_READINGS: Mapping[str, type[Resource]] = {
    "app.": AgentApplication,
    "app.simple": AgentApplication,
    "app.forking": AgentApplication,
    "container.docker": AgentContainer,
    "container.podman": AgentContainer,
    "fs.flag": AgentFlag,
}
READY_TIMEOUT_S = 30.0  # without `ready_timeout`: how long a resource may take to be up after its start
IP_PROBE_S = 4.0  # how long agents probe an address before they take it (measured: 3.1 s)
# With these holdings, a service counts as active until the agent has stopped it successfully.
_AGENT_HOLDINGS = (WHOLE_SCRIPT, AGENTS_WORK)
# The sections that start nothing, and those whose resources `_hidden_work` gets.
_KNOWN_FAMILIES = PASSIVE_FAMILIES | {*_STARTED_GROUPS, "loop", "vg", "pool", "drbd"}
# The keywords that say what a service holds. Only a thorough loader asks the agent for others.
_HOLDING_KEYWORDS = ("nodes", "mnt", "dev", "ipname", "name", "vgname", "poolname", "uuid", "res")


class _InspectionBuilder(ServiceBuilder):
    """Builds the resources that a start depends on, and the checks."""

    uses_dns = False
    family = Family.V2
    has_steps = True  # False for agents before 1.8, whose actions our drivers take no part in

    def validate_checks(self) -> None:
        for section in self.file.sections:
            if section.startswith("check#"):
                self._build_check(section)

    def _build_check(self, section: str) -> Check | None:
        error_count = len(self.errors)
        check = super()._build_check(section)
        return check if len(self.errors) == error_count else None

    def _check_key(self, entry: Entry, keyword_by_name: Mapping[str, Keyword]) -> None:
        if entry.section.startswith("check#"):
            super()._check_key(entry, keyword_by_name)

    def _internal_syncs(self) -> list[ServiceResource]:
        return []

    def _reservation_for(self, member: ServiceResource) -> list[ServiceResource]:
        if not self.has_steps:
            return []
        reservations = super()._reservation_for(member)
        for reservation in reservations:
            with contextlib.suppress(ValueError):  # without such a line, the node's key holds
                key = int(value_of(self.config, member.rid, "prkey"), 16)
                reservation.resource.context = reservation.resource.context._replace(reservation_key=key)
        return [reservation._replace(by_agent=member.standby) for reservation in reservations]

    def _build_resource(self, section: str) -> ServiceResource | None:
        tags = tags_of(self.config, section)
        is_in_guest = "encap" in tags or is_set(self.config, section, "encap")
        if _group_of(section) not in _STARTED_GROUPS or is_in_guest or "noaction" in tags:
            return None
        try:
            member = self._read_with_driver(section)
        except DRIVER_ERRORS:  # a driver may raise anything; the section is then reported as unknown
            member = self._unchecked(section, "")
        if isinstance(member.resource, ForeignResource):
            member.resource.holdings = tuple(section_holdings(self.config, section, self.uses_dns))
        if isinstance(member.resource, AgentProgram) and member.resource.is_application:
            self._read_program(member.resource)
        if isinstance(member.resource, AgentUnit):
            member.resource.driver = self._unit_driver(member.resource)
            has_commands = any(member.resource.options[verb] for verb in ("start", "stop", "check"))
            member.resource.has_status = member.resource.is_only_unit = not has_commands
        if isinstance(member.resource, AgentContainer):
            member.resource.has_status = bool(member.resource.declared)
        return self._with_settings(member)._replace(by_agent=not self._is_ours(member))

    def _is_ours(self, member: ServiceResource) -> bool:
        """Tell whether our driver does all that the agent would do at a start or a stop of a section."""
        resource = member.resource
        section = member.rid
        is_our_type = member.group in _OUR_TYPES or resource.type_name in _OUR_TYPES
        if not self.has_steps or not is_our_type or isinstance(resource, AgentFlag):
            return False
        if any("#" in tag or tag in _AGENTS_TAGS for tag in tags_of(self.config, section)):
            return False
        keywords = {*keywords_of(type(resource)).by_name, *_PASSIVE_KEYWORDS}
        inherited = set(INHERITED_KEYWORDS.get(member.group, ())) - keywords
        if any(value_of(self.config, section, keyword) for keyword in inherited):
            return False
        if member.group == "container" and self.config.encapnodes:  # the agent also acts inside the guest
            return False
        return keywords.issuperset(self._written_keys(section))

    def _read_with_driver(self, section: str) -> ServiceResource:
        driver = self._driver_of(section)
        if driver is None:
            return self._unchecked(section, "")
        self.errors.clear()
        if driver.group == "ip":
            driver = address_driver(driver)  # type: ignore[arg-type]  # a class has its own hash
        member = self._make_resource(section, driver)
        if member is None:
            first_error = next(iter(self.errors.values()))
            return self._unchecked(section, first_error.where.partition("@")[0].partition(".")[2])
        if isinstance(member.resource, AgentApplication):
            member.resource.folder = Path(self.file.path).with_suffix(".d")
            start, stop = (value_of(self.config, section, verb) for verb in ("start", "stop"))
            member.resource.start_position = start_position(self.family, section, start)
            member.resource.stop_position = stop_position(self.family, section, stop)
        if isinstance(member.resource, AgentContainer):
            member.resource.container_name = container_name(self.config, section)
            member.resource.definition = definition_of(self.config, section)
            member.resource.engine_name = value_of(self.config, section, "type").lower()
        if isinstance(member.resource, OwnEngineContainer):
            member.resource.engine = engine_settings(self.config)
            member.resource.driver_class = self.finder.internal("container", "docker")
        return member

    def _read_program(self, program: AgentProgram) -> None:
        section = program.rid
        program.application = application_of(self.config, section)
        if program.application is not None:
            program.holdings = tuple(Holding(HoldingKind.UNIT, unit) for unit in program.application.units)
        program.script = value_of(self.config, section, "script")
        program.user = value_of(self.config, section, "user")
        program.stop_command = command_of(self.config, section, "stop")
        check = command_of(self.config, section, "check")
        is_readable = bool(check) and check[0].startswith("/") and "{" not in "".join(check)
        program.status_command = check if is_readable else ()
        if is_readable and self.family is Family.V1 and not isinstance(program, AgentUnit):
            program.status_command = (os.path.realpath(check[0]), *check[1:])  # as these agents call it
            program.checks_as_root = True
        # Without a check, agent 2.1 looks for the process of a simple application.
        is_unchecked = not is_set(self.config, section, "check") and not check
        has_no_status = is_unchecked and value_of(self.config, section, "type").lower() != "simple"
        program.has_status = isinstance(program, AgentApplication) and (is_readable or has_no_status)

    def _unit_driver(self, program: AgentUnit) -> Resource:
        """Return our driver for the unit, as if the section said `unit`."""
        driver_class = self.finder.choose("app", "", ("unit",))
        assert not isinstance(driver_class, NoDriver), "`_is_unit` has found the driver"
        assert program.application is not None, "`_is_unit` has found the unit"
        options: dict[str, object] = {"unit": program.application.units[0]}
        for name in ("timeout", "start_timeout", "stop_timeout"):
            with contextlib.suppress(ValueError):  # the limit is not stated, or only the agent can read it
                options[name] = seconds(value_of(self.config, program.rid, name))
        # The driver guards a unit only if the service has a heartbeat, and we build no [hb#N].
        heartbeat = AgentHeartbeat("hb", {}, program.context)
        siblings = program.context.service_resources
        context = program.context._replace(service_resources=lambda: (*siblings(), heartbeat))
        driver = driver_class(program.rid, options, context)
        driver.ready_limit_s = program.ready_limit_s
        driver.has_stated_start_limit = program.has_stated_start_limit
        vars(driver)["belongings"] = program.belongings  # its keywords are comments in the unit
        return driver

    def _with_settings(self, member: ServiceResource) -> ServiceResource:
        """Read the keywords that all sections share. The agent itself watches its standby resources."""
        config = self.config
        section = member.rid
        standby = is_standby(config, section) and not (member.resource.replicates and self.has_steps)
        monitor = holds_here(config, section, "monitor") and not standby
        restart_count = self._value_of(section, KEYWORD_BY_NAME["restart"]) or 0
        has_policy = isinstance(member.resource, AgentContainer) and member.resource.has_restart_policy
        if has_policy and not is_stated(config, section, "restart"):
            restart_count = CONTAINER_RESTARTS
        has_limit = is_stated(config, section, "ready_timeout")
        return member._replace(
            disable=is_disabled(config, section),
            optional=holds_here(config, section, "optional"),
            standby=standby,
            monitor=monitor,
            restart_count_max=restart_count,
            ready_limit_s=member.ready_limit_s if has_limit else READY_TIMEOUT_S,
            tags=tags_of(config, section),
        ).with_monitor_defaults(config)

    def _driver_of(self, section: str) -> type[Resource] | None:
        """Return the driver that needs of a node what the agent's driver needs; None if we have none."""
        family = section.partition("#")[0]
        type_name = value_of(self.config, section, "type").lower()
        if family == "volume":
            return AgentVolume
        if family == "fs" and {"bind", "rbind"} & set(value_of(self.config, section, "mnt_opt").split(",")):
            type_name = "bind"  # mount ignores the type then
        own_reading = _OWN_READINGS.get(f"{family}.{type_name}")
        if own_reading is AgentApplication and self._is_unit(section):
            return AgentUnit
        if own_reading is AgentContainer and has_own_engine(self.config, type_name):
            return OwnEngineContainer if type_name == "docker" else None
        if own_reading is not None:
            return own_reading
        if "drbd" in (family, type_name) and not self.has_steps:
            return None
        if missing_type_reason(family, type_name) or (
            group_of(family) == "disk" and self._has_foreign_disk()
        ):
            return None
        driver = self.finder.choose(family, type_name or self._implied_type(section))
        return None if isinstance(driver, NoDriver) else driver

    def _is_unit(self, section: str) -> bool:
        application = application_of(self.config, section)
        if application is None or not application.units:
            return False
        return not isinstance(self.finder.choose("app", "", ("unit",)), NoDriver)

    def _has_foreign_disk(self) -> bool:
        """Tell whether a disk appears only by the agent's start; the service's other disks may lie on it."""
        for section in self.file.sections:
            if _group_of(section) != "disk" or is_disabled(self.config, section):
                continue
            family = section.partition("#")[0]
            type_name = value_of(self.config, section, "type").lower() if family == "disk" else family
            if type_name not in (*_COMMON_DISKS, "lv", "zvol"):  # these two lie on a group or a pool
                return True
        return False

    def _unchecked(self, section: str, keyword: str) -> ServiceResource:
        driver = UncheckedStorage if _group_of(section) in _STORAGE_GROUPS else Unchecked
        context = self.make_context(section, self.nodes, self.drpnodes, self.default)
        resource = driver(section, {"mnt": value_of(self.config, section, "mnt")}, context)
        resource.keyword = keyword
        return ServiceResource(resource, driver.type_name, by_agent=True)


def _group_of(section: str) -> str:
    return group_of(section.partition("#")[0])


class InstalledLoader(Loader):
    """Loads an installed agent's services, for one call: it keeps each answer, because the agent is slow."""

    builder_class = _InspectionBuilder
    settings_section = "env"
    tolerates_nested_mounts = True  # the agents allow them, and so did our earlier releases

    def __init__(
        self,
        root: Root,
        node: str,
        run: Callable[..., CommandResult],
        agent: InstalledAgent,
        is_thorough: bool,
    ) -> None:
        super().__init__(root, node, run)
        self._agent = agent
        self._is_thorough = is_thorough
        self._cache["answers"] = {}  # now, so that the loaders for other nodes share them

    @property
    def finder(self) -> DriverFinder:
        return self._get_cached("finder", DriverFinder.for_inspection)

    def log(self, svcname: str) -> ServiceLog:
        return ServiceLog(svcname)  # the service's log file is the agent's

    def svcnames(self) -> list[str]:
        """Return the names of all services; `test/svc/web` of agent 2.1 is `web@test`."""
        files = self.root.etc.glob("namespaces/*/svc/*.conf") if self._agent.family is Family.V2 else ()
        pairs = [(path.stem, path.parents[1].name) for path in sorted(files)]
        return [*super().svcnames(), *("@".join(pair) for pair in pairs if all(map(is_service_name, pair)))]

    def path_of(self, svcname: str) -> Path:
        return Path(f"{self.root.service_stem(svcname)}.conf") if "@" in svcname else super().path_of(svcname)

    def file(self, svcname: str) -> Configuration:
        return self._read(svcname, self.path_of(svcname))

    def _read(self, svcname: str, path: Path) -> Configuration:
        """Read a service's file or its copy; the agent evaluates references and wildcards in `nodes`."""
        file = read(path, known=KEYS)
        sections = {name: dict(entries) for name, entries in file.sections.items()}
        entry = file.lookup(DEFAULT, "nodes")
        if entry is not None and set("{*$") & set(entry.value):
            nodes = re.sub(r"[\[\],']", " ", self._evaluate(svcname, DEFAULT, "nodes")).split()
            sections[DEFAULT]["nodes"] = entry._replace(value=" ".join(nodes))
        own_path = self.root.service_stem(svcname) + path.suffix  # scripts and volumes are found from there
        return Configuration(own_path, sections, file.section_lines, file.notices)

    def _evaluate(self, path: str, section: str, keyword: str) -> str:
        """Return a value as the agent resolves it; "" if it is not asked, or does not tell."""
        if not (self._is_thorough or keyword in _HOLDING_KEYWORDS or section.startswith("volume#")):
            return ""
        argv = tuple(eval_argv(self._agent, path, section, keyword))
        answers: dict[tuple[str, ...], str] = self._get_cached("answers", dict)
        if argv not in answers:
            result = run_query(self._agent, self.run, path, argv)
            answers[argv] = result.stdout.strip() if result.status == 0 else ""
        return answers[argv]

    def read_config(self, svcname: str) -> ResolvedConfig:
        return AgentConfig(super().read_config(svcname), self._agent, svcname, None)

    def node_errors(self) -> list[ConfigurationError]:
        return []  # node.conf is the agent's

    def name_errors(self, svcname: str) -> list[ConfigurationError]:
        return []  # `start_obstacle` reports a file that the agent does not read

    def start_obstacle(self, config: ResolvedConfig) -> str:
        refuse_orchestrate(self._agent, config)
        return unknown_service_reason(self._agent, config)

    def start_allowance_s(self, config: ResolvedConfig) -> float:
        return IP_PROBE_S * sum(_group_of(section) == "ip" for section in config.file.sections)

    def check_file(self, svcname: str, file: Configuration | None = None) -> ValidationResult:
        """Build a service without a question to the agent, and report what the heartbeat cannot obey."""
        file = file or self.file(svcname)
        builder = self._builder(svcname, file, svcname, asks=False)
        builder.validate_checks()
        errors = [*file_errors(self._agent, builder.config), *builder.errors.values(), *builder.unknown]
        service = self._assemble(svcname, file, asks=False)
        return ValidationResult([*errors, *monitoring_errors(service)], [], service)

    def completed(self, service: Service) -> Service:
        return self._assemble(service.name, service.config.file, asks=True)

    def service(self, svcname: str, cluster: bool = False, force: bool = False) -> Service:
        """Build a service together with the resources of its volumes; raises HbError.

        The agent may be able to read a file that we cannot, so only a thorough loader insists on the file.
        """
        try:
            file = self.file(svcname)
        except HbError:
            if self._is_thorough:
                raise
            return self._without_file(svcname)
        service = self._assemble(svcname, file, asks=True)
        if self._is_thorough:
            self._require_environment(service)
        return service

    def _without_file(self, svcname: str) -> Service:
        saved_path = saved_config.find(self.root, svcname)
        if saved_path is not None:
            with contextlib.suppress(HbError):
                return self._build_service(svcname, saved_path, cluster=False, force=False)
        empty = Configuration(f"{self.root.service_stem(svcname)}.conf", {DEFAULT: {}}, {}, ())
        return self._assemble(svcname, empty, asks=False, further=(UNKNOWN_HOLDING,))

    def _build_service(self, svcname: str, path: Path, cluster: bool, force: bool) -> Service:
        return self._assemble(svcname, self._read(svcname, path), asks=True)

    def _assemble(
        self, svcname: str, file: Configuration, asks: bool, further: Sequence[Holding] = ()
    ) -> Service:
        builder = self._builder(svcname, file, svcname, asks)
        service = builder.assemble()
        members = list(service.members)
        for member in service.enabled:
            members += self._volume_members(builder.config, member, asks)
        locate_engine(self._agent, builder.config, members)
        current = set(map(identity_of, file_holdings(service._replace(members=tuple(members)))))
        former = [
            holding for holding in former_holdings.read(str(self.root.run), svcname) if holding not in current
        ]
        context = builder.make_context("", builder.nodes, builder.drpnodes, builder.default)
        earlier = EarlierSections("an earlier section", {}, context)
        is_edited = self._was_edited_since_start(svcname)  # a section that is gone may have started anything
        hidden = _AGENT_HOLDINGS if is_edited else _hidden_work(builder.config, members, self._agent)
        earlier.holdings = (*hidden, *further, *former)
        earlier.known_rids = frozenset(member.rid for member in service.enabled)
        return service._replace(
            members=(ServiceResource(earlier, earlier.type_name, by_agent=True), *members)
        )

    def _was_edited_since_start(self, svcname: str) -> bool:
        saved_path = saved_config.find(self.root, svcname)
        if saved_path is None:
            return False
        try:
            return not saved_config.has_same_content(saved_path, self.path_of(svcname))
        except HbError:  # the file is gone
            return True

    def _builder(self, svcname: str, file: Configuration, path: str, asks: bool) -> _InspectionBuilder:
        builder = self._make_builder(svcname, file, self.node, cluster=False, force=False)
        assert isinstance(builder, _InspectionBuilder), "that is this loader's builder_class"
        builder.config = AgentConfig(builder.config, self._agent, path, self._evaluate if asks else None)
        builder.uses_dns = asks
        builder.family = self._agent.family
        builder.has_steps = self._agent.keeps_status
        return builder

    def _volume_members(
        self, config: ResolvedConfig, user: ServiceResource, asks: bool
    ) -> list[ServiceResource]:
        """Return the resources of a volume, with IDs such as `volume#1/fs#1`; only its user is watched."""
        if not isinstance(user.resource, AgentVolume):
            return []
        volume = volume_of(config, user.rid, user.resource.options["name"] or "")
        try:
            file = read(volume.file, known=KEYS)
        except HbError as error:
            user.resource.problem = (
                f"{volume.path} cannot be used on this node: {next(iter(error.each_line()))}"
            )
            return []
        _, at_sign, namespace = config.svcname.partition("@")
        builder = self._builder(volume.name + at_sign + namespace, file, volume.path, asks)
        # The parts belong to the service, and take its lock when they probe a device.
        owner = self._builder(config.svcname, config.file, config.svcname, asks)
        builder.make_context = owner.make_context
        builder.resources = owner.resources
        stays_up = user.standby or value_of(builder.config, DEFAULT, "topology") == "flex"
        members = []
        for member in builder.assemble().members:
            member.resource.rid = f"{user.rid}/{member.rid}"
            optional = member.optional or user.optional
            standby = member.standby or stays_up
            members.append(
                member._replace(monitor=False, restart_count_max=0, optional=optional, standby=standby)
            )
        return members


def _hidden_work(
    config: ResolvedConfig, members: Sequence[ServiceResource], agent: InstalledAgent
) -> tuple[Holding, ...]:
    """Return the holdings that stand for the start scripts, and for the work that only the agent knows.

    A section counts as visible to the guardian only if it is known to be: the agents have many more drivers.
    """
    if agent.family is Family.V1 and not agent.is_1_8:
        return _AGENT_HOLDINGS  # such an agent also starts scripts and containers that have no section
    moving = [member for member in members if not member.disable and not member.standby]
    if not moving or _has_unknown_parts(config) or not all(map(_is_visible, moving)):
        return _AGENT_HOLDINGS
    scripts = []
    for member in moving:
        resource = member.resource
        if isinstance(resource, AgentApplication) and resource.application and not resource.application.units:
            scripts.append(Holding(HoldingKind.LAUNCHER, member.rid))
    return tuple(scripts)


def _has_unknown_parts(config: ResolvedConfig) -> bool:
    """Tell whether the file has a section that we do not read, or a trigger that only the agent runs."""
    if value_of(config, DEFAULT, "mode") not in ("", "hosted"):
        return True
    for section in config.file.sections:
        family = section.partition("#")[0]
        if family not in _KNOWN_FAMILIES:
            return True
        if family == "ip" and value_of(config, section, "type").lower() not in ("", "host"):
            return True
    return has_trigger(config, [DEFAULT])


def _is_visible(member: ServiceResource) -> bool:
    resource = member.resource
    if isinstance(resource, AgentVolume):  # the sections of its own file are among the members
        return not resource.problem
    if isinstance(resource, AgentApplication):  # without a start that we can read, the agent may find one
        return resource.application is not None
    if isinstance(resource, AgentContainer):
        is_named = "--name" in (resource.options["run_args"] or "")
        return not (is_named or resource.options["docker_service"])
    if isinstance(resource, UncheckedStorage) or member.group == "ip":
        is_unreadable = isinstance(resource, Unchecked) and bool(resource.keyword)
        return bool(resource.holds()) and not is_unreadable  # a host name may not have been resolved
    return not isinstance(resource, Unchecked)


def agents_loader(root: Root, node: str) -> Loader:
    """Return the loader of the agent that drives this node's services."""
    agent = choose_agent(root).active
    return ProvenLoader(root, node) if agent is None else InstalledLoader(root, node, run_tool, agent, False)
