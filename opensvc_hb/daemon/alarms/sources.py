"""Alarms about the daemon's workers. Without them, a blind node would report that all is well. Pure."""

from collections.abc import Iterator

from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.node.finding.record import WARNING, Finding, command

_SHOW_LOG = command("journalctl", "-u", "opensvc-hb", "-n", "50")
SOURCE_EFFECTS = {
    "agent-screens": "the installed agent shows old statuses, and its failure is not noticed",
    "arrived-copies": "the replication lag is updated only at the next periodic check",
    "catch-up": "a node that was offline does not get the files that it has missed",
    "clients": "waiting clients may not learn of a move",
    "comparison": "this node is not checked or compared",
    "copies": "data are copied only every ten minutes",
    "configuration": "changed files do not take effect",
    "control": "commands may get no answer",
    "disk-trials": "the shared disk of a running service may stay unreserved",
    "drop-ins": "a removed drop-in of a unit is not restored",
    "errands": "no node is fenced from here, and the daemon ignores SIGTERM",
    "failures": "a crash is noticed only at the next periodic check",
    "fences": "the fence devices are not checked",
    "file-check": "errors in the cluster's files and expiring certificates are not noticed",
    "frozen-flags": "a freeze or thaw by the OpenSVC agent may not be noticed",
    "hangs": "a hung server is not noticed",
    "interfaces": "a pulled cable is noticed only at the next periodic check",
    "journal": "events are not recorded",
    "journal-exchange": "the history lacks the other nodes' events",
    "messages": "this node sends no messages to the URL",
    "metrics": "the metrics file is out of date",
    "node-health": "a full or read-only system disk is not noticed",
    "observer": "this node sends no alarms and writes no metrics",
    "open-alarms": "after a power cut, the end of an alarm may not be sent",
    "proven-files": "an error in a service's file may prevent a takeover",
    "reports": "the nodes do not learn each other's findings",
    "reservations": "reserved and replicated disks are not watched",
    "run-time": "a later restore of this node may not be noticed",
    "service-files": "a changed file of a service is noticed late",
    "slow-actions": "the program that delays a start or stop is unknown",
    "state-files": "OpenHA's state files are out of date",
    "statuses": "resources are not monitored",
    "store": "states are not stored, and nothing starts here",
    "stale-mounts": "a service may start on a mount that has outdated data",
    "stray-holdings": "a mount or an address of a stopped service is not noticed",
    "systemd": "a systemd that hangs is not noticed",
    "writes": "data outside the services' disks may not be noticed",
}


def source_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    for finding in (*_failing_workers(inputs), *_late_workers(inputs)):
        yield finding._replace(is_advisory=True)


def _failing_workers(inputs: AlarmInput) -> Iterator[Finding]:
    """Report each worker that fails. A shortage hits many, and is reported once."""
    failing = [worker for worker in inputs.problems.workers if worker.failure.lasts(inputs.now)]
    starved = [worker for worker in failing if worker.failure.is_shortage]
    if starved and not inputs.problems.processes:
        names = ", ".join(worker.name for worker in starved)
        yield Finding.of(
            "source-fails/shortage", WARNING, _SHOW_LOG, threads=names, reason=starved[0].failure.reason
        )
    for worker in failing:
        if not worker.failure.is_shortage:
            effect = SOURCE_EFFECTS.get(worker.name, "")
            yield Finding.of(
                "source-fails",
                WARNING,
                _SHOW_LOG,
                subject=worker.name,
                reason=worker.failure.reason,
                effect=effect,
            )


def _late_workers(inputs: AlarmInput) -> Iterator[Finding]:
    """Report each worker that hangs. Only the event loop's time counts, so a paused node has none."""
    state = inputs.state
    for worker in inputs.problems.workers:
        if worker.is_late(state.step_at, state.stalled_at):
            fix = command("ps", "-L", "-o", "tid,stat,wchan:32", "-p", str(inputs.problems.pid))
            effect = SOURCE_EFFECTS.get(worker.name, "")
            yield Finding.of(
                "source-late",
                WARNING,
                fix,
                subject=worker.name,
                limit_s=round(worker.age_max_s),
                effect=effect,
            )
