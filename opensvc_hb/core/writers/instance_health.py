"""Records what is known of an instance's resources. All changes of `InstanceHealth`. Pure."""

from opensvc_hb.core.model.instance import (
    CheckRound,
    Copies,
    DiskQuestion,
    Instance,
    InstanceHealth,
    LastOwner,
)
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import NODE_FAULTS, UP, Cause, State
from opensvc_hb.core.model.status import ResourceStatus


def note_failures(instance: Instance, failed_reports: tuple[ResourceStatus, ...], all_up: bool) -> Instance:
    return replace(instance, health=replace(instance.health, failed_resources=failed_reports, all_up=all_up))


def note_lost_storage(instance: Instance, is_lost: bool) -> Instance:
    return replace(instance, health=replace(instance.health, has_lost_storage=is_lost))


def note_last_owner(instance: Instance, last_owner: LastOwner) -> Instance:
    return replace(instance, health=replace(instance.health, last_owner=last_owner))


def note_missing_prerequisite(instance: Instance, prerequisite: str) -> Instance:
    return replace(instance, health=replace(instance.health, missing_prerequisite=prerequisite))


def note_checks(
    instance: Instance, checks: tuple[ResourceStatus, ...], text: str, since: float | None
) -> Instance:
    health = replace(instance.health, checks=checks, failed_check=text, passing_since=since if text else None)
    return replace(instance, health=health)


def with_check_round(instance: Instance, check_round: CheckRound) -> Instance:
    return replace(instance, health=replace(instance.health, check_round=check_round))


def with_copies(instance: Instance, copies: Copies) -> Instance:
    return replace(instance, health=replace(instance.health, copies=copies))


def with_disk_question(instance: Instance, question: DiskQuestion) -> Instance:
    return replace(instance, health=replace(instance.health, disk_question=question))


def note_cleanup_problem(instance: Instance, problem: str) -> Instance:
    return replace(instance, health=replace(instance.health, cleanup_problem=problem))


def note_detail(instance: Instance, detail: str) -> Instance:
    return replace(instance, health=replace(instance.health, detail=detail))


def note_forced_start(instance: Instance, is_forced: bool) -> Instance:
    return replace(instance, health=replace(instance.health, force_started=is_forced))


def note_adoption(instance: Instance, after_boot: bool, status_unknown: bool = False) -> Instance:
    health = replace(instance.health, after_boot=after_boot, status_unknown=status_unknown)
    return replace(instance, health=health)


def addresses_without_link(instance: Instance) -> tuple[ResourceStatus, ...]:
    return tuple(report for report in instance.health.failed_resources if report.cause is Cause.NO_LINK)


def carry_over(instance: Instance, state: State) -> InstanceHealth:
    """Return the part of the record that outlasts a change to `state`."""
    prerequisite = instance.health.missing_prerequisite
    faults = [report for report in instance.health.failed_resources if report.cause in NODE_FAULTS]
    if faults and state is State.STOPPING:
        # A stop brings no link or disk back, and the next start may be decided before the next status.
        prerequisite = f"{faults[0].rid}: {faults[0].detail}"
    return replace(
        instance.health,
        missing_prerequisite=prerequisite,
        cleanup_problem=instance.health.cleanup_problem if state is State.STOP_FAILED else "",
        failed_resources=(),
        all_up=False,
        has_lost_storage=instance.health.has_lost_storage and state in (State.STOPPING, State.STOP_FAILED),
        status_unknown=False,
        force_started=instance.health.force_started and state in UP,
        after_boot=instance.health.after_boot and state is State.STOPPING,
    )
