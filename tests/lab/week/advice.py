"""Types the commands that the status prints, as an administrator would."""

from __future__ import annotations

from typing import Callable, NamedTuple

from opensvc_hb.node.finding.briefs.choice import brief_of
from opensvc_hb.node.findings import entries_of
from tests.lab.week.week_base import LIMIT_S, BaseWeek, type_on
from tests.nodes import ClusterNode, LabError
from tests.waiting import poll

FADING_S = 15.0  # an alarm of the past event may still be on its way out


class Advice(NamedTuple):
    finding: str
    line: str
    nodes: tuple[str, ...]


def advice_of(node: ClusterNode) -> list[Advice]:
    """Return the commands of a plain `hbmgr status`, in their order."""
    advice = []
    for entry in entries_of(node.wait_for(node.daemon_status, "its daemon answers")):
        _words, remedy = brief_of(entry)
        if remedy is not None:
            advice.append(Advice(entry.roots[0].id, remedy.line, remedy.nodes or (node.name,)))
    return advice


def follow_advice(week: BaseWeek) -> list[str]:
    """Type each lasting command of both nodes. Return the first one that fails, or leaves its finding."""
    for node in week.pair:
        while not poll(lambda node=node: not advice_of(node), FADING_S, pause_s=2.0):
            for advice in advice_of(node)[:1]:
                week.show_status(node)
                try:
                    _type(week, node, advice)
                except LabError as error:
                    return [f"{advice}: {error}"]
    return []


def _type(week: BaseWeek, reader: ClusterNode, advice: Advice) -> None:
    print(f"TYPED {advice}")
    type_on([node for node in week.nodes if node.name in advice.nodes], advice.line)
    if not poll(lambda: advice not in advice_of(reader), LIMIT_S / 2, pause_s=2.0):
        raise LabError("the finding stays")


def mistake(name: str, on_active: str = ":", on_spare: str = ":") -> Callable[[BaseWeek], None]:
    """Return an event that lasts until a person follows the advice. Scripts may have {service}, {unit}."""

    def act(week: BaseWeek) -> None:
        for node, script in ((week.spare, on_spare), (week.active, on_active)):
            type_on([node], script.format(service=week.services[0], unit=week.units[0]))
        week.spare.shell("hbmgr check", LIMIT_S)  # the next regular comparison may be minutes away
        assert poll(lambda: any(map(advice_of, week.pair)), LIMIT_S, pause_s=2.0), week.report()
        assert follow_advice(week) == []

    act.__name__ = name
    return act
