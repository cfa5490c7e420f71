"""Alarms about notifications and metrics that do not reach their recipients."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput


def untold(sight: AlarmInput) -> Iterator[Alarm]:
    """Report events that could not be delivered, and outdated metrics."""
    told = sight.notices.notify
    if told is not None and told["problem"]:
        lost = told["failed"] + told["dropped"]
        so_far = f", {lost} events reached nobody" if lost else ""
        what = f"the command of notify fails{so_far}: {told['problem']}: try it by hand:"
        yield Alarm("notify-fails", what, f"OPENSVC_TEXT=test {told['command']}", severity=WARNING)
    if sight.notices.metrics:
        what = f"metrics are out of date: {sight.notices.metrics}: fix metrics_directory in hb.conf, then:"
        yield Alarm("metrics-outdated", what, "hbmgr reload", severity=WARNING)
