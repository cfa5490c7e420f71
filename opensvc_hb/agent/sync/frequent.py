"""Sends the copies that are due more often than the timer runs. The results are in the service's log.

Runs in: a process of its own, which the daemon starts:

    python -m opensvc_hb.agent.adapters.copy_sender SVCNAME due|now NODE...

If the service has such copies, it prints their shortest interval in seconds. With `now`, a node has returned
or the last try has failed, so only a backup's interval counts, and a missed copy is made up for.
"""

import time
from collections.abc import Sequence

from opensvc_hb.agent.actions.sequences import START
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.sync_schedule import EACH_MINUTE, Schedule, held_back, schedule_of
from opensvc_hb.agent.resource import Status, SyncResource
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.support.lock import FREQUENT_COPY, service_lock
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.agent.sync.action import SyncRun, as_sync, raise_on_sigterm
from opensvc_hb.agent.sync.routes import lasting_routes
from opensvc_hb.node.copy_senders import TIMER_S


def frequent_copies(service: Service) -> list[ServiceResource]:
    """Return the copies of data: a short interval or a node's return can make each of them due."""
    sections = data_sections(service.config)
    return [
        member for member in service.enabled if member.rid in sections and "src" in member.resource.options
    ]


def interval_s(members: Sequence[ServiceResource]) -> float:
    windows = (window for member in members for window in _schedule(as_sync(member)))
    return min([TIMER_S, *(60 * window.interval_min for window in windows)])


def _schedule(resource: SyncResource) -> Schedule:
    return EACH_MINUTE if resource.is_each_minute else schedule_of(resource.options)


def send_due(loader: Loader, service: Service, nodes: Sequence[str], is_urgent: bool) -> bool:
    """Tell whether all that was due is sent; raises HbError, OSError and PreemptedError."""
    members = frequent_copies(service)
    slack_s = interval_s(members) / 2  # a copy that is nearly due must not wait for a further round
    due = [member for member in members if _is_due(member, nodes, slack_s, is_urgent)]
    if not due:
        return True
    with (
        lasting_routes(loader, nodes),
        service_lock(loader.root, service.name, 0.0, FREQUENT_COPY) as lock_fd,
        tagged(loader.root, service.name, START),
        raise_on_sigterm(),
    ):
        if evaluate(loader, service).frozen or due[0].resource.rest is not Status.UP:
            return False
        sync_run = SyncRun(loader, service, lock_fd, validates=False)
        sync_run.send_to("nodes", due, nodes)
    loader.ask_daemon({"request": "changed", "service": service.name})
    return not sync_run.failed


def _is_due(member: ServiceResource, nodes: Sequence[str], slack_s: float, is_urgent: bool) -> bool:
    resource = as_sync(member)
    is_frequent = any(60 * window.interval_min < TIMER_S for window in _schedule(resource))
    if not is_frequent and member.triggers.keys() & {"pre_syncnodes", "post_syncnodes"}:
        return False  # a trigger may stop the application, so it runs only when its schedule says
    if is_urgent and any(map(resource.has_missed, nodes)):
        return True
    oldest_s = min(resource.last_sync_s(node) or 0.0 for node in nodes)
    if is_urgent and not resource.is_backup:
        return not held_back(_schedule(resource), time.time(), None)
    if resource.is_each_minute:  # the daemon's timer is its pace; the wall clock may step back
        return True
    return is_frequent and not held_back(_schedule(resource), time.time(), oldest_s - slack_s)
