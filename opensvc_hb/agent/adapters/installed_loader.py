"""Builds an installed agent's service from our drivers, so that it is checked and compared like our own.

Such a service is only inspected: nothing starts or stops its resources. The agent validates the file, so a
keyword that we do not know is ignored, and a section that we cannot read is `Unchecked`.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Callable, Mapping, Optional

from opensvc_hb.agent.adapters.installed_names import (
    AgentApplication,
    AgentContainer,
    AgentFlag,
    AgentVolume,
    Unchecked,
    UncheckedStorage,
)
from opensvc_hb.agent.adapters.installed_sections import DATA_DIR_KEYS, KeywordEvaluator, value_of, volume_of
from opensvc_hb.agent.adapters.unobeyed_keywords import FALSE_WORDS
from opensvc_hb.agent.config.foreign_keywords import missing_type_reason
from opensvc_hb.agent.config.keywords import Keyword, Names, names_of
from opensvc_hb.agent.config.resolve import ResolvedConfig, UnresolvedError
from opensvc_hb.agent.config.sections import KEYS, RESERVATION_KEYWORDS
from opensvc_hb.agent.drivers import DriverFinder, NoDriver, group_of
from opensvc_hb.agent.resource import CommandResult, Resource
from opensvc_hb.agent.service.builder import ServiceBuilder
from opensvc_hb.agent.service.declared_keywords import has_disks
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Check, Service, ServiceResource
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry, read
from opensvc_hb.parsing.values import Parsed

_STORAGE_GROUPS = ("disk", "fs", "volume")
_STARTED_GROUPS = (*_STORAGE_GROUPS, "ip", "share", "container", "app")
# The disks that the agents bring up as our drivers do. An agent sets up DRBD in another way.
_COMMON_DISKS = ("loop", "vg", "lvm", "md", "pool", "zpool")
_OWN_READINGS: Mapping[str, type[Resource]] = {
    "app.": AgentApplication,
    "app.simple": AgentApplication,
    "app.forking": AgentApplication,
    "container.docker": AgentContainer,
    "container.podman": AgentContainer,
    "fs.flag": AgentFlag,
}
_REFERENCE = re.compile(r"(?<![${])\{[\w#.\[\]-]+\}")


class _AgentConfig(ResolvedConfig):
    """A file whose references the agent resolves if we cannot. The agent calls its object `path`."""

    def __init__(self, config: ResolvedConfig, path: str, evaluate: Optional[KeywordEvaluator]) -> None:
        super().__init__(config.file, config.svcname, config.node, config.cluster_nodes)
        self._path = path
        self._evaluate = evaluate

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

    def _builtin_value(self, name: str) -> Optional[str]:
        if name == "namespace":
            return self.svcname.partition("@")[2] or "root"
        return super()._builtin_value("svcname" if name == "name" else name)


class _InspectionBuilder(ServiceBuilder):
    """Builds the resources that a start depends on, and the checks."""

    def build_checks(self) -> tuple[Check, ...]:
        """Return the checks that are valid and enabled."""
        checks = [
            self._build_check(section) for section in self.file.sections if section.startswith("check#")
        ]
        return tuple(filter(None, checks))

    def _build_check(self, section: str) -> Optional[Check]:
        error_count = len(self.errors)
        check = super()._build_check(section)
        return check if len(self.errors) == error_count else None

    def _check_key(self, entry: Entry, keyword_by_name: Mapping[str, Keyword]) -> None:
        if entry.section.startswith("check#"):
            super()._check_key(entry, keyword_by_name)

    def _internal_syncs(self) -> list[ServiceResource]:
        return []

    def _fence_command(self, section: str) -> tuple[str, ...]:
        return ()

    def _reservation_for(self, member: ServiceResource) -> list[ServiceResource]:
        """The agent reserves disks with its own keys and tools."""
        keyword = RESERVATION_KEYWORDS[0]
        if not has_disks(type(member.resource)) or not self._value_of(member.rid, keyword):
            return []
        reservation = Unchecked(f"{member.rid}pr", {}, member.resource.context)
        reservation.keyword = keyword.name
        return [member._replace(resource=reservation, set_name=reservation.type_name, triggers={})]

    def _build_resource(self, section: str) -> Optional[ServiceResource]:
        tags = value_of(self.config, section, "tags").split()
        is_in_guest = "encap" in tags or self._is_set(section, "encap")
        if _group_of(section) not in _STARTED_GROUPS or is_in_guest or "noaction" in tags:
            return None
        driver = self._driver_of(section)
        if driver is None:
            return self._unchecked(section, "")
        self.errors.clear()
        member = self._make_resource(section, driver)
        if member is None:
            first_error = next(iter(self.errors.values()))
            return self._unchecked(section, first_error.where.partition("@")[0].partition(".")[2])
        if isinstance(member.resource, AgentApplication):
            member.resource.folder = Path(self.file.path).with_suffix(".d")
        return member._replace(standby=member.standby or self._is_set(section, "standby"))

    def _is_set(self, section: str, switch: str) -> bool:
        """Tell whether a switch holds here, by its own value or by its list of nodes, as in `disable_on`."""
        nodes = value_of(self.config, section, f"{switch}_on").lower().split()
        return value_of(self.config, section, switch).lower() not in FALSE_WORDS or self._lists_node(nodes)

    def _driver_of(self, section: str) -> Optional[type[Resource]]:
        """Return the driver that needs of a node what the agent's driver needs; None if we have none."""
        family = section.partition("#")[0]
        type_name = value_of(self.config, section, "type").lower()
        if family == "volume":
            return AgentVolume
        own_reading = _OWN_READINGS.get(f"{family}.{type_name}")
        if own_reading is AgentContainer and any(
            value_of(self.config, DEFAULT, key) for key in DATA_DIR_KEYS
        ):
            return None  # the service's own engine does not run on a spare node
        if own_reading is not None:
            return own_reading
        if missing_type_reason(family, type_name) or (
            group_of(family) == "disk" and self._has_foreign_disk()
        ):
            return None
        driver = self.finder.choose(family, type_name or self._implied_type(section))
        return None if isinstance(driver, NoDriver) else driver

    def _has_foreign_disk(self) -> bool:
        """Tell whether a disk appears only by the agent's start; the service's other disks may lie on it."""
        for section in self.file.sections:
            if _group_of(section) != "disk" or self._is_set(section, "disable"):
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
        return ServiceResource(
            resource=resource,
            set_name=driver.type_name,
            subset="",
            disable=self._is_set(section, "disable"),
            optional=self._is_set(section, "optional"),
            monitor=False,
            standby=False,
            restart_count_max=0,
            ready_limit_s=0.0,
            tags=(),
            triggers={},
        )


def _group_of(section: str) -> str:
    return group_of(section.partition("#")[0])


class InstalledLoader(Loader):
    """Loads an installed agent's services. Without `evaluate` the agent is not asked for values."""

    builder_class = _InspectionBuilder
    settings_section = "env"

    def __init__(
        self,
        root: Root,
        node: str,
        run: Callable[..., CommandResult],
        read_file: Callable[[str], Configuration],
        evaluate: Optional[KeywordEvaluator],
    ) -> None:
        super().__init__(root, node, run)
        self._read_file = read_file
        self._evaluate = evaluate

    @property
    def finder(self) -> DriverFinder:
        return self._get_cached("finder", DriverFinder.for_inspection)

    def for_node(self, node: str) -> Loader:
        return InstalledLoader(self.root, node, self.run, self._read_file, self._evaluate)

    def file(self, svcname: str) -> Configuration:
        return self._read_file(svcname)

    def service(self, svcname: str, cluster: bool = False, force: bool = False) -> Service:
        """Build a service together with the resources of its volumes; raises HbError."""
        builder = self._builder(svcname, self.file(svcname), svcname)
        service = builder.assemble()
        self._require_environment(service)
        members = list(service.members)
        for member in service.enabled:
            if isinstance(member.resource, AgentVolume):
                members += self._volume_members(builder.config, member.resource, member.optional)
        return service._replace(members=tuple(members))

    def checks(self, config: ResolvedConfig) -> tuple[tuple[Check, ...], list[ConfigurationError]]:
        """Return a service's checks, and the errors in their sections."""
        builder = self._builder(config.svcname, config.file, config.svcname)
        checks = builder.build_checks()
        return checks, [*builder.errors.values(), *builder.unknown]

    def _builder(self, svcname: str, file: Configuration, path: str) -> _InspectionBuilder:
        builder = self._make_builder(svcname, file, self.node, cluster=False, force=False)
        assert isinstance(builder, _InspectionBuilder), "that is this loader's builder_class"
        builder.config = _AgentConfig(builder.config, path, self._evaluate)
        return builder

    def _volume_members(
        self, config: ResolvedConfig, user: AgentVolume, is_optional: bool
    ) -> list[ServiceResource]:
        """Return the resources of a volume, with IDs such as `volume#1/fs#1`."""
        volume = volume_of(config, user.rid, user.options["name"] or "")
        try:
            file = read(volume.file, known=KEYS)
        except HbError as error:
            user.problem = f"{volume.path} cannot be used on this node: {next(iter(error.each_line()))}"
            return []
        _, at_sign, namespace = config.svcname.partition("@")
        members = []
        for member in self._builder(volume.name + at_sign + namespace, file, volume.path).assemble().members:
            member.resource.rid = f"{user.rid}/{member.rid}"
            members.append(member._replace(optional=member.optional or is_optional))
        return members
