"""What is known of an instance's resources? All changes of `InstanceHealth`. Pure."""

from __future__ import annotations

from typing import Optional

from opensvc_hb.core.model.events import ResourceReport
from opensvc_hb.core.model.instance import CheckRound, Instance, InstanceHealth
from opensvc_hb.core.model.monitored_resources import NO_CARRIER
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import UP, State


def note_failures(instance: Instance, failed_reports: tuple[ResourceReport, ...], all_up: bool) -> Instance:
    return replace(instance, health=replace(instance.health, failed_resources=failed_reports, all_up=all_up))


def note_missing_prerequisite(instance: Instance, prerequisite: str) -> Instance:
    return replace(instance, health=replace(instance.health, missing_prerequisite=prerequisite))


def note_checks(
    instance: Instance, checks: tuple[ResourceReport, ...], text: str, since: Optional[float]
) -> Instance:
    health = replace(instance.health, checks=checks, failed_check=text, passing_since=since if text else None)
    return replace(instance, health=health)


def with_check_round(instance: Instance, check_round: CheckRound) -> Instance:
    return replace(instance, health=replace(instance.health, check_round=check_round))


def note_detail(instance: Instance, detail: str) -> Instance:
    return replace(instance, health=replace(instance.health, detail=detail))


def note_forced_start(instance: Instance, is_forced: bool) -> Instance:
    return replace(instance, health=replace(instance.health, force_started=is_forced))


def note_adoption(instance: Instance, after_boot: bool, status_unknown: bool = False) -> Instance:
    health = replace(instance.health, after_boot=after_boot, status_unknown=status_unknown)
    return replace(instance, health=health)


def addresses_without_link(instance: Instance) -> tuple[ResourceReport, ...]:
    return tuple(report for report in instance.health.failed_resources if NO_CARRIER in report.detail)


def carry_over(instance: Instance, state: State) -> InstanceHealth:
    """Return the part of the record that outlasts a change to `state`."""
    prerequisite = instance.health.missing_prerequisite
    addresses = addresses_without_link(instance)
    if addresses and state is State.STOPPING:
        # A stop does not bring a link back, and the next start may be decided before the next status.
        prerequisite = f"{addresses[0].rid}: {addresses[0].detail}"
    return replace(
        instance.health,
        missing_prerequisite=prerequisite,
        failed_resources=(),
        all_up=False,
        status_unknown=False,
        force_started=instance.health.force_started and state in UP,
        after_boot=instance.health.after_boot and state is State.STOPPING,
    )
