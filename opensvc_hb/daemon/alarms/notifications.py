"""Alarms about notifications and metrics that do not reach their recipients."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput


def undelivered(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report events that could not be delivered, and outdated metrics."""
    stats = inputs.problems.notify
    if stats is not None and stats["problem"]:
        lost = stats["failed"] + stats["dropped"]
        lost_text = f", {lost} events reached nobody" if lost else ""
        text = f"the command of notify fails{lost_text}: {stats['problem']}: try it by hand:"
        yield Alarm("notify-fails", text, "hbmgr notify test", severity=WARNING)
    if inputs.problems.metrics:
        text = f"metrics are out of date: {inputs.problems.metrics}: fix metrics_directory in hb.conf, then:"
        yield Alarm("metrics-outdated", text, "hbmgr reload", severity=WARNING)
