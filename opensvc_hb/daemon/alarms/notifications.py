"""Alarms about notifications and metrics that do not reach their recipients."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput, TextWithCommand

NOTIFY_FAILS = "the command of notify fails"  # so begins the one alarm that this command is not told


def untold(sight: AlarmInput) -> Iterator[Alarm]:
    """Report events that could not be delivered, and outdated metrics."""
    told = sight.notices.notify
    if told is not None and told["problem"]:
        lost = told["failed"] + told["dropped"]
        so_far = f", {lost} events reached nobody" if lost else ""
        what = f"{NOTIFY_FAILS}{so_far}: {told['problem']}: try it by hand:"
        yield Alarm(TextWithCommand(what, f"OPENSVC_TEXT=test {told['command']}"))
    if sight.notices.metrics:
        what = f"metrics are out of date: {sight.notices.metrics}: fix metrics_directory in hb.conf, then:"
        yield Alarm(TextWithCommand(what, "hbmgr reload"))
