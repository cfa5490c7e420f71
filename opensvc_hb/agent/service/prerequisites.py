"""Finds what is wrong on this node for a resource of the embedded agent.

Joins what its driver finds with the checks of what its keywords name. Changes nothing. Called by the
background status, the resource monitor and `adapters/preflight`.

Nobody knows what a site's trigger does: it may log in to a disk array, or create an interface or a program.
So an error after a trigger is only a prediction. It becomes unknown, which refuses no switch and which a
person can accept.
"""

import contextlib
import functools
import traceback
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from opensvc_hb.agent.config.named import Named, named_in
from opensvc_hb.agent.config.sections import KEYWORD_BY_NAME
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault, is_builtin
from opensvc_hb.agent.resource import HoldingKind, Names, Occasion, Resource, Severity
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import SCSIRESERV_TYPE, Service, ServiceResource
from opensvc_hb.agent.service.order import start_sequence
from opensvc_hb.agent.service.presence import (
    NEEDED_AFTER_START,
    Presence,
    Provided,
    Qualify,
    as_found,
    program_finding,
)
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.errors import HbError
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.ownership import names_of

UNSEEN_STORAGE_TYPE = "disk.unseen"  # storage that only an installed agent understands
_START = "start"
_STEPS = ("pre_start", "blocking_pre_start", _START, "post_start", "blocking_post_start")  # of one resource
_EMPTY_AT_BOOT = ("/run", "/var/run", "/dev/shm")  # noqa: S108  # only compared with names


def provided_by(resources: Sequence[Resource]) -> Provided:
    disk_group = [resource for resource in resources if resource.group == "disk"]
    disks = [resource for resource in disk_group if resource.type_name != SCSIRESERV_TYPE]
    file_systems = [
        resource.options
        for resource in resources
        if resource.group == "fs" or resource.type_name == UNSEEN_STORAGE_TYPE
    ]
    mount_points = [str(options["mnt"]) for options in file_systems if options.get("mnt")]
    for resource in resources:
        if not is_builtin(resource) and not resource.options.get("mnt"):
            mount_points += names_of(resource.holds(), HoldingKind.MOUNT_POINT)
    return Provided(
        mount_points=tuple(mount_points),
        directories=tuple(str(options["path"]) for options in file_systems if options.get("path")),
        has_volumes=bool(disks),
        has_own_disks=not all(map(is_builtin, disks)),
        has_pool=any(disk.type_name in ("disk.zpool", UNSEEN_STORAGE_TYPE) for disk in disks),
    )


def named_by_resource(resource: Resource) -> Iterator[Named]:
    has_data = resource.group not in ("app", "container")
    for keyword in resource.keywords:
        for named in resource.named_by(keyword):
            yield named._replace(is_data=True) if has_data and named.kind is Names.FILE else named


def resource_findings(
    resource: Resource, presence: Presence, occasion: Occasion, qualify: Qualify = as_found
) -> Iterator[DriverFinding]:
    yield from presence.findings(named_by_resource(resource), occasion, qualify)
    # A site's driver knows the site's triggers, and no trigger plugs in the cable of an address.
    is_certain = resource.group == "ip" or not is_builtin(resource)
    for finding in resource.findings(occasion):
        is_prediction = finding.severity is Severity.ERROR and not is_certain
        yield qualify(finding, "") if is_prediction else finding


class Prerequisites:
    """The checks of one service on this node."""

    def __init__(self, loader: Loader, service: Service) -> None:
        self._loader = loader
        self._service = service
        self.presence = Presence(loader.run, lambda: self.provided)

    @functools.cached_property
    def _with_leaders(self) -> Sequence[Service]:
        """The service, and then the services that are started on its node before it."""
        _, at_sign, namespace = self._service.name.partition("@")
        services = [self._service]
        for service in services:  # the list grows during the loop
            leaders = {name + at_sign + namespace for name in service.defaults["hard_affinity"]}
            for name in leaders - {known.name for known in services}:
                with contextlib.suppress(HbError):  # the daemon reports a relation that it cannot obey
                    services.append(self._loader.service(name))
        return services

    @functools.cached_property
    def provided(self) -> Provided:
        """What the service and its leaders bring along."""
        members = chain.from_iterable(service.enabled for service in self._with_leaders)
        return provided_by([member.resource for member in members])

    def qualify(self, member: ServiceResource, finding: DriverFinding, name: str) -> DriverFinding:
        """Turn a fault into an unknown if the start may repair the object `name` before it is needed."""
        if finding.is_advisory or finding.severity is Severity.UNKNOWN:
            return finding
        for step in _steps_before(member, finding.keyword, self._with_leaders):
            if _may_provide(step, name, self.provided):
                cause = f"unless {step.name} of {step.member.rid} changes that, {finding.cause}"
                return finding._replace(cause=cause, severity=Severity.UNKNOWN)
        return finding

    def findings(self, member: ServiceResource, occasion: Occasion) -> list[DriverFinding]:
        """Return each finding of a resource once; if its driver fails, the rest is unknown."""
        findings: list[DriverFinding] = []
        qualify = functools.partial(self.qualify, member)
        try:
            for name, argv in member.triggers.items():
                findings += self.presence.findings(named_in(KEYWORD_BY_NAME[name], argv), occasion, qualify)
            findings += resource_findings(member.resource, self.presence, occasion, qualify)
        except HbError as error:
            findings.append(DriverFinding.unchecked("it", error))
        except DRIVER_ERRORS as error:  # a driver may raise anything
            self._loader.log(self._service.name).trace(traceback.format_exc())
            findings.append(
                DriverFinding(f"its driver fails: {format_fault(error)}", severity=Severity.UNKNOWN)
            )
        unique: dict[DriverFinding, DriverFinding] = {}
        for finding in findings:  # a driver may repeat what a keyword's check has found
            unique.setdefault(finding._replace(is_sendable=False), finding)
        return list(unique.values())

    def first_obstacle(self) -> str:
        """Return why a resource that the service needs would not start, as far as that is cheap to know."""
        for member in self._service.enabled:
            if member.optional or member.group in ("hb", "sync"):
                continue
            for finding in self.findings(member, Occasion.STANDBY):
                if finding.severity is Severity.ERROR and finding.text:
                    return f"{member.rid}: {finding.text}"
        return ""


class _Step(NamedTuple):
    member: ServiceResource
    name: str  # one of `_STEPS`


def _steps_before(member: ServiceResource, keyword: str, services: Sequence[Service]) -> Iterator[_Step]:
    """Yield the steps that have run when a resource uses one of its keywords."""
    own_step = keyword if keyword in (*_STEPS, *NEEDED_AFTER_START) else _START
    for service in reversed(services):
        for earlier in start_sequence(service):
            for name in _STEPS:
                if earlier.resource is member.resource and name == own_step:
                    return
                yield _Step(earlier, name)


def _may_provide(step: _Step, name: str, provided: Provided) -> bool:
    if step.name == _START:
        return step.member.group in ("app", "container") and is_below(name, _EMPTY_AT_BOOT)
    argv = step.member.triggers.get(step.name)
    if not argv:
        return False
    return program_finding(argv[0]) is None or provided.covers(Names.PROGRAM, argv[0])
