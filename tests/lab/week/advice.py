"""Types the commands that the status prints, as an administrator with sudo would."""

from collections.abc import Callable
from typing import NamedTuple

from opensvc_hb.node.finding.briefs.choice import brief_of
from opensvc_hb.node.finding.edge import line_with_sudo
from opensvc_hb.node.findings import entries_of
from tests.lab.watch import now_s
from tests.lab.week.week_base import LIMIT_S, BaseWeek, as_sudo_user, type_on
from tests.nodes import ClusterNode, LabError
from tests.waiting import poll

FADING_S = 15.0  # an alarm of the past event may still be on its way out
ENDING_S = LIMIT_S / 2  # for a finding, after its command


class Advice(NamedTuple):
    finding: str
    line: str
    nodes: tuple[str, ...]


def advice_of(node: ClusterNode) -> list[Advice]:
    """Return the commands of a plain `hbmgr status`, in their order."""
    return _advice_in(node.wait_for(node.daemon_status, "its daemon answers"), node)


def _advice_in(status: dict, node: ClusterNode) -> list[Advice]:
    advice = []
    for entry in entries_of(status):
        _words, remedy = brief_of(entry)
        if remedy is not None:
            advice.append(Advice(entry.roots[0].id, remedy.line, remedy.nodes or (node.name,)))
    return advice


def follow_advice(week: BaseWeek) -> list[str]:
    """Type each lasting command of both nodes. Return the first one that fails, or leaves its finding."""
    for node in week.pair:
        while not poll(lambda node=node: not advice_of(node), FADING_S, pause_s=2.0):
            for advice in advice_of(node)[:1]:
                try:
                    _type(week, node, advice)
                except LabError as error:
                    return [f"{advice}: {error}"]
                if not poll(lambda node=node, advice=advice: advice not in advice_of(node), ENDING_S, 2.0):
                    return [f"{advice}: the finding stays"]
    return []


def says_all_is_well(node: ClusterNode) -> bool:
    return _is_well(node.daemon_status())


def follow_advice_until_well(week: BaseWeek) -> set[str]:
    """Type each lasting command once, until one node says that all is well; return their findings."""
    first_seen_at: dict[Advice, float] = {}
    typed: set[Advice] = set()

    def look() -> bool:
        statuses = {node: node.daemon_status() for node in week.pair}
        if any(map(_is_well, statuses.values())):
            return True
        if not all(statuses.values()):  # the advice for a node that boots is to start it
            first_seen_at.clear()
            return False
        for node, status in statuses.items():
            for advice in _advice_in(status, node)[:1]:
                has_lasted = now_s() > first_seen_at.setdefault(advice, now_s()) + FADING_S
                if has_lasted and advice not in typed:
                    typed.add(advice)
                    _type(week, node, advice)
                    return False
        return False

    if not poll(look, 2 * LIMIT_S, pause_s=0.5):
        raise LabError(f"no status says that all is well, after {sorted(typed)}\n{week.report()}")
    return {advice.finding for advice in typed}


def _is_well(status: dict | None) -> bool:
    return status is not None and status["verdict"]["text"].startswith("all is well")


def _type(week: BaseWeek, reader: ClusterNode, advice: Advice) -> None:
    if not _is_printed(week, reader, advice) and advice in advice_of(reader):
        raise LabError(f"the status does not print this for a user with sudo: {line_with_sudo(advice.line)}")
    line = line_with_sudo(week.with_answers(advice.finding, advice.line))
    print(f"TYPED {advice._replace(line=line)}")
    with week.typing():
        type_on([node for node in week.nodes if node.name in advice.nodes], as_sudo_user(line))


def _is_printed(week: BaseWeek, reader: ClusterNode, advice: Advice) -> bool:
    """An alarm that is too long for the plain status has its command only in the long form."""
    commands = ("sudo hbmgr status", "sudo hbmgr status --all")
    return any(line_with_sudo(advice.line) in week.show_status(reader, command) for command in commands)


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
