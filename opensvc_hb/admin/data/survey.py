"""Collects what this node knows about the data of a new service's application. Changes nothing.

The kernel shows where it writes now (`agent/service/local_data`), and `hints.py` adds the rest.
"""

import contextlib
import ipaddress
import os
import pwd
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.data.directories import measure
from opensvc_hb.admin.data.hints import DataHint, HintFinder, Traces
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.services import services_by_mount_point
from opensvc_hb.admin.host.units import (
    data_directories,
    is_job,
    listeners_of,
    other_units,
    unit_properties,
    units_using,
)
from opensvc_hb.admin.kinds.base import Companion
from opensvc_hb.admin.kinds.table import of_application_kinds
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.local_data import covered_paths, node_local_data, service_pids, top_paths
from opensvc_hb.agent.service.node_named_data import named_data_finder, running_since
from opensvc_hb.agent.service.ports import ServicePorts
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.network.listeners import read_listeners
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import settings
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, is_below, is_disk_type
from opensvc_hb.node.ownership import HoldingKind, names_of
from opensvc_hb.node.paths import Root

_PATH_PROPERTIES = "RequiresMountsFor,ReadWritePaths,BindPaths,WorkingDirectory,ExecStart,Environment"


@dataclass(frozen=True)
class DataReport:
    """The reply to `find_data`: the data that would not move."""

    places: tuple[DataPlace, ...]
    hints: tuple[DataHint, ...] = ()
    homes: tuple[str, ...] = ()  # the directories that its units name; they need not exist
    needs_bytes: int = 0
    config_paths: tuple[str, ...] = ()
    user_config_paths: tuple[str, ...] = ()  # those of them that only the process of another user shows
    companions: tuple[Companion, ...] = ()
    binds_each_address: bool = False  # True if it listens at single addresses, which it finds at its start
    named_after_node: tuple[str, ...] = ()  # the paths of its data that have this node's name
    required: tuple[str, ...] = ()  # the directories that move without a question
    ports: tuple[str, ...] = ()  # where it waits for clients of other machines, as 80 or 53/udp
    open_databases: tuple[str, ...] = ()  # the files of databases that it writes, wherever they lie


@request("service places")
def find_data(root: Root, node: str, service: str, text: str) -> DataReport:
    """Find the data that would not move with a new service."""
    return DataSurvey(NewService(root, node, service, text)).report()


def describe_applications(session: Session, change: ServiceChange) -> tuple[str, ...]:
    service = NewService(session.root, session.node, change.service, change.stopped_text)
    return tuple(of_application_kinds(lambda kind: kind.descriptions(service)))


class DataSurvey:
    """One look at an application, which need not run."""

    def __init__(self, service: NewService) -> None:
        self._service = service
        self._root = service.loader.root
        self._holdings = service.all_holdings()
        self._units = units_of(self._holdings)
        self._shown_units = [unit for unit in self._units if "@." not in unit]  # systemd shows no template
        self._pids = service_pids(self._root, service.name, self._holdings)
        self._covered = covered_paths(self._root, service.config, self._holdings)
        self._packages = Packages(run)
        self._servers = settings.server_packages(self._packages, self._units, self._pids)
        self._settings = settings.find_settings(UnitGraph(run), self._packages, self._units, self._pids)
        self._config_paths = [*self._settings.by_root, *self._settings.by_users]

    def report(self) -> DataReport:
        service = self._service
        homes = data_directories(service.units, self._covered)
        # Also take what the units and the compose file name: a stopped application shows no open files.
        filled_homes = [path for path in homes if path.startswith("/var/") and measure(path).files]
        named = [DataPlace(path, "its unit names it") for path in filled_homes]
        named += of_application_kinds(lambda kind: kind.data_places(service))
        finder = DataFinder(read_mounts(), self._covered)
        required = top_paths(of_application_kinds(lambda kind: kind.required_places(service, finder)))
        required = [place for place in required if not is_below(place.path, self._covered)]
        places = top_paths([*required, *node_local_data(self._root, service.config, self._holdings, named)])
        own_folders = of_application_kinds(lambda kind: kind.own_folders(service, finder))
        hints = [*map(DataHint, own_folders), *self._hints()]
        likely = top_paths([*places, *(hint.place for hint in hints if not hint.doubt)])
        folders = [place.path for place in likely if not place.obstacle]
        return DataReport(
            places=tuple(places),
            hints=tuple(hints),
            homes=tuple(homes),
            needs_bytes=sum(measure(folder).needs_bytes for folder in folders),
            config_paths=tuple(self._config_paths),
            user_config_paths=tuple(self._settings.by_users),
            companions=self._companions(folders) if self._units else (),
            binds_each_address=self._binds_each_address(),
            named_after_node=self._named_after_node(folders),
            required=tuple(place.path for place in required),
            ports=self._ports(),
            open_databases=self._open_databases(finder),
        )

    def _ports(self) -> tuple[str, ...]:
        ports = ServicePorts(self._root, self._service.name, self._holdings, read_listeners(), run)
        listeners = set(listeners_of(self._pids))
        with contextlib.suppress(HbError):  # a manager that does not run has no sockets and no containers
            listeners.update(ports.needed(with_published=True))
        public = [each for each in sorted(listeners) if not ipaddress.ip_address(each.address).is_loopback]
        return tuple(dict.fromkeys(listener.name for listener in public))

    def _open_databases(self, finder: DataFinder) -> tuple[str, ...]:
        paths: set[str] = set()
        for pid in self._pids:
            paths.update(finder.open_databases(pid))
        return tuple(sorted(paths))

    def _binds_each_address(self) -> bool:
        addresses = [ipaddress.ip_address(listener.address) for listener in listeners_of(self._pids)]
        has_single = any(not (address.is_unspecified or address.is_loopback) for address in addresses)
        return has_single and not self._service.has_engine

    def _named_after_node(self, folders: Sequence[str]) -> tuple[str, ...]:
        service = self._service
        mount_points = names_of(self._holdings, HoldingKind.MOUNT_POINT)
        finder = named_data_finder(service.config, [*mount_points, *folders], service.settings_section)
        return tuple(finder.find(self._pids, since=running_since(self._root, service.name, self._pids)))

    def _hints(self) -> list[DataHint]:
        not_on_disks = [mount.mount_point for mount in read_mounts() if not is_disk_type(mount.fs_type)]
        covered = [*self._covered, *(path for path in not_on_disks if path != "/")]
        foreign = services_by_mount_point(self._root, self._service.loader.node)
        return HintFinder(covered, foreign).hints(self._traces())

    def _traces(self) -> Traces:
        texts = {unit: unit_properties(_PATH_PROPERTIES, unit) for unit in self._shown_units}
        files = [*self._config_paths, *self._service.config_paths]
        files += settings.paths_in(unit_properties("EnvironmentFiles", *self._shown_units))
        for path in settings.paths_in("\n".join(texts.values())):
            if os.path.isfile(path):  # noqa: PTH113 - a text may name a path that is too long
                files.append(path)
        texts.update(settings.settings_texts(files))
        texts.update({script: settings.without_comments(text_of(script)) for script in self._service.scripts})
        family = self._packages.with_parts(self._servers)
        virtual_packages: list[str] = []
        for package in family:
            virtual_packages += package.provides
        other_users = {}
        for unit, pids in other_units(self._units).items():
            other_users.update({account.pw_name: unit for account in settings.accounts_of(pids)})
        package_files = {package.name: self._packages.files(package) for package in family}
        return Traces(texts, package_files, virtual_packages, self._accounts(), other_users)

    def _accounts(self) -> list[pwd.struct_passwd]:
        """Return the users of its processes and units, and those that are named like its packages."""
        accounts = settings.accounts_of(self._pids)
        names = unit_properties("User", *self._shown_units).split()
        for name in (*names, *(package.name for package in self._servers)):
            with contextlib.suppress(KeyError):
                accounts.append(pwd.getpwnam(name))
        return [account for account in dict.fromkeys(accounts) if account.pw_uid not in (0, settings.NOBODY)]

    def _companions(self, folders: Sequence[str]) -> tuple[Companion, ...]:
        """Return the units without a service that use the same data, or come with the same package."""
        reasons = {}
        for package in self._servers:
            names = {Path(file).name for file in self._packages.files(package)}
            if names.intersection(self._units):
                reasons.update(dict.fromkeys(names, f"comes with the package {package.name}, too"))
        mount_points = names_of(self._holdings, HoldingKind.MOUNT_POINT)
        reasons.update(units_using([*folders, *mount_points], self._units))
        free_units = [unit for unit in other_units(self._units) if kind_of_drop_in(unit) is None]
        companions = of_application_kinds(lambda kind: kind.companions(self._service))
        companions += [
            Companion(unit, reasons[unit])
            for unit in sorted(free_units)
            if unit in reasons and not is_job(unit)
        ]
        return tuple({companion.unit: companion for companion in companions}.values())
