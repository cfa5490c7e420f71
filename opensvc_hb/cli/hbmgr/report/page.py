"""How does a report look? One page for any browser: no script, nothing from elsewhere, and names stay text.

Pure: facts in, HTML out.
"""

from __future__ import annotations

from datetime import timedelta, tzinfo
from html import escape
from typing import Iterable, List, Optional, Sequence, Tuple, Union

from opensvc_hb.cli.hbmgr.history.lines import away_text, cause_text, local_moment
from opensvc_hb.cli.hbmgr.report.facts import PathSilence, Report
from opensvc_hb.cli.hbmgr.report.style import STYLE
from opensvc_hb.cli.hbmgr.text import duration_text
from opensvc_hb.core.clocks import Moment
from opensvc_hb.core.history import History, Outage, Run
from opensvc_hb.printable import printable

ROWS_MAX = 200  # a table shows only the newest so many rows: people read this page
_STEPS_S = (
    60,
    300,
    900,
    3600,
    3 * 3600,
    6 * 3600,
    12 * 3600,
    *(86400 * n for n in (1, 2, 5, 10, 30, 90, 365)),
)
_TICKS_MAX = 8
_BESIDE = "was up on two nodes, as far as the journals know; it ended on"
# The page may load nothing, so the browser ignores whatever a reason or a name may try.
ALLOWED = "default-src 'none'; style-src 'unsafe-inline'"
_COLOURS = 4
# A service's bar is at least this many characters wide; a node's name that does not fit is omitted.
_BAR_LETTERS = 100


def page_text(report: Report, zone: Optional[tzinfo] = None) -> str:
    """Return the report as HTML; the default time zone is the local one."""
    return _Page(report, zone).text()


def _is_quiet(history: History) -> Tuple[bool, bool]:
    """Return a sort key: services with unplanned outages or double runs, then other outages, then none."""
    was_well = not history.doubles and all(outage.cause.is_asked for outage in history.outages)
    return was_well, not history.outages


def _said(text: str) -> str:
    """Escape untrusted text for HTML."""
    return escape(printable(text))


def _times(count: int, what: str) -> str:
    return f"{count} {what}" if count == 1 else f"{count} {what}s"


class _Page:
    def __init__(self, report: Report, zone: Optional[tzinfo]) -> None:
        self._report = report
        self._zone = zone
        self._length_s = max(report.end_s - report.begin_s, 1e-3)

    def text(self) -> str:
        """Return the whole page."""
        report = self._report
        nodes = _said(" and ".join(report.nodes)) or "no node"
        offset = f"{local_moment(report.end_s, self._zone):%z}"
        period = f"{self._when(report.begin_s)} to {self._when(report.end_s)}, UTC{offset[:3]}:{offset[3:]}"
        parts = [
            '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">',
            f'<meta http-equiv="Content-Security-Policy" content="{ALLOWED}">',
            '<meta name="viewport" content="width=device-width, initial-scale=1">',
            f"<title>Services of {nodes}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>",
            f'<h1>Services of {nodes}</h1>\n<p class="faint">{period}</p>\n{self._verdict()}',
            *map(self._service, sorted(report.services, key=_is_quiet)),
            *self._silences(report.silences),
            *self._orders(report.orders),
            "<footer>",
            *(f"<p>{_said(remark)}</p>" for remark in report.remarks),
            "</footer>",
            "</body>\n</html>",
        ]
        return "\n".join(parts) + "\n"

    def _when(self, at_s: float) -> str:
        return f"{local_moment(at_s, self._zone):%Y-%m-%d %H:%M:%S}"

    def _lasted_s(self, outage: Outage) -> float:
        """Return the duration of an outage, counting only the part within the report's period."""
        return min(outage.away_s(self._report.end_s), self._end_s(outage) - self._report.begin_s)

    def _end_s(self, one: Union[Run, Outage]) -> float:
        return self._report.end_s if one.end is None else one.end.at_s

    def _verdict(self) -> str:
        unasked = [o for one in self._report.services for o in one.outages if not o.cause.is_asked]
        doubles = sum(len(one.doubles) for one in self._report.services)
        said = f"{_times(len(self._report.services), 'service')}: "
        if unasked:
            lost_s = sum(map(self._lasted_s, unasked))
            said += (
                f"away {_times(len(unasked), 'time')} without an order, for {duration_text(lost_s)} in all."
            )
        else:
            said += "none was away without an order."
        if doubles:
            said += f" <b class=bad>Noted on two nodes at once: {_times(doubles, 'time')}.</b>"
        legend = '<b class="key bad"></b> away without an order <b class="key"></b> away by order'
        return f'<p>{said}</p>\n<p class="faint">{legend}</p>'

    # -- a service --------------------------------------------------------------------------

    def _service(self, one: History) -> str:
        parts = list(map(self._run, one.runs))
        parts += map(self._gap, one.outages)
        return "\n".join(
            [
                f"<h2>{_said(one.service)}</h2>\n<p>{self._summary(one)}</p>",
                f'<div class="bar">{"".join(parts)}</div>\n<div class="axis">{self._axis()}</div>',
                *self._outages(one),
                *(
                    f'<p class="bad">{self._when(at_s)}: {_BESIDE} {_said(node)}</p>'
                    for at_s, node in one.doubles
                ),
            ]
        )

    def _summary(self, one: History) -> str:
        if not one.runs:
            return "The journals know of no run."
        is_away = any(outage.end is None and not outage.part for outage in one.outages)
        asked_s, lost_s = (
            sum(self._lasted_s(outage) for outage in one.outages if outage.cause.is_asked is is_asked)
            for is_asked in (True, False)
        )
        words = ["Runs nowhere" if is_away else f"On {_said(max(one.runs, key=self._end_s).node)}"]
        # rounded down, so that only a service that was never away has 100 %
        share = int((1 - lost_s / self._length_s) * 100_000) / 1000
        words.append(f"{share:g} % available" if lost_s else "never away without an order")
        words += [f"away by order for {duration_text(asked_s)}"] if asked_s else []
        return ", ".join(words)

    def _place(self, begin_s: float, end_s: float) -> str:
        left, right = ((at_s - self._report.begin_s) / self._length_s * 100 for at_s in (begin_s, end_s))
        left = max(left, 0.0)
        return f'style="left:{left:.3f}%;width:{max(right - left, 0):.3f}%"'

    def _run(self, run: Run) -> str:
        nodes, node = self._report.nodes, run.node
        begin_s, end_s = run.begin.at_s, self._end_s(run)
        colour = nodes.index(node) % _COLOURS if node in nodes else 0
        told = f"{_said(node)}, {self._when(begin_s)} to {self._when(end_s)}"
        label = _said(node) if (end_s - begin_s) / self._length_s * _BAR_LETTERS > len(node) else ""
        return f'<i class="n{colour}" {self._place(begin_s, end_s)} title="{told}">{label}</i>'

    def _gap(self, outage: Outage) -> str:
        kind = "gap" if outage.cause.is_asked else "gap bad"
        told = f"away for {away_text(outage, self._report.end_s)}: {_said(cause_text(outage, self._zone))}"
        return f'<i class="{kind}" {self._place(outage.begin.at_s, self._end_s(outage))} title="{told}"></i>'

    def _axis(self) -> str:
        step_s = next((s for s in _STEPS_S if self._length_s / s <= _TICKS_MAX), _STEPS_S[-1])
        form = "%-d %b" if step_s >= 86400 else "%H:%M"
        at = local_moment(self._report.begin_s, self._zone).replace(hour=0, minute=0, second=0, microsecond=0)
        ticks: List[str] = []
        while at.timestamp() < self._report.end_s:
            if at.timestamp() >= self._report.begin_s:
                left = (at.timestamp() - self._report.begin_s) / self._length_s * 100
                if left < 95:  # a label further right would overflow
                    ticks.append(f'<span style="left:{left:.3f}%">{at:{form}}</span>')
            at += timedelta(seconds=step_s)
        return "".join(ticks)

    def _outages(self, one: History) -> Iterable[str]:
        rows = []
        for outage in one.outages:
            lasted = away_text(outage, self._report.end_s) or "not known"
            ends = [_said(node) for node in (outage.source, outage.target) if node]
            way = f"{ends[0]}, again" if len(set(ends)) < len(ends) else " → ".join(ends)
            causes = [cause_text(outage, self._zone), *map(str, outage.failures[:1])]
            causes = [_said(text) for text in causes if text]
            more = len(outage.failures) - 1
            causes += [f"and {more} more failures"] if more > 0 else []
            kind = "" if outage.cause.is_asked else " bad"
            rows.append(
                f'<tr><td class="n">{self._when(outage.begin.at_s)}</td>'
                f'<td class="n{kind}">{lasted}{" so far" if outage.end is None else ""}</td>'
                f'<td class="n">{way}</td><td>{"<br>".join(causes) or "not known"}</td></tr>'
            )
        return self._table(("away from", "for", "nodes", "why"), rows)

    # -- paths and people -------------------------------------------------------------------

    def _silences(self, silences: Sequence[PathSilence]) -> Iterable[str]:
        if not silences:
            return ()
        rows = []
        for one in silences:
            way = f'<td title="{_said(one.link)}">{_said(one.path)}</td>'
            way += f'<td class="n">{_said(one.sender)} → {_said(one.listener)}</td>'
            if one.silent_s is None:
                told = (
                    f'<td colspan="3" class="faint">never for half of its timeout of {one.timeout_s:g} s</td>'
                )
                rows.append(f"<tr>{way}{told}</tr>")
                continue
            is_bad = one.silent_s > one.timeout_s
            kind = ' class="bad"' if is_bad else ""
            width = min(100.0, one.silent_s / one.timeout_s * 100)
            often = f", {one.too_long} times too long" if one.too_long > 1 else ""
            when = self._when(one.at_s) if one.is_over else "still silent"
            lasted = f"<span{kind}>{duration_text(one.silent_s)}</span> of {one.timeout_s:g} s"
            rows.append(
                f'<tr>{way}<td class="n">{lasted}</td>'
                f'<td><span class="share"><b{kind} style="width:{width:.0f}%"></b></span></td>'
                f'<td class="n">{when}{often}</td></tr>'
            )
        about = "A node that is silent on all paths for the timeout is taken for dead."
        heads = ("path", "from, to", "silent for", "", "until")
        return (
            f'<h2>Longest silence of each path</h2>\n<p class="faint">{about}</p>',
            *self._table(heads, rows),
        )

    def _orders(self, orders: Sequence[Moment]) -> Iterable[str]:
        rows = [
            f'<tr><td class="n">{self._when(at_s)}</td><td class="n">{_said(one.node)}</td>'
            f"<td>{_said(one.service)}</td><td>{_said(one.text)}</td><td>{_said(one.reason)}</td></tr>"
            for at_s, one in orders
        ]
        told = self._table(("when", "on", "service", "what, by whom", "why"), rows) or ("<p>Nobody.</p>",)
        return ("<h2>Who acted by hand</h2>", *told)

    def _table(self, heads: Sequence[str], rows: Sequence[str]) -> Iterable[str]:
        if not rows:
            return ()
        head = "".join(f"<th>{name}</th>" for name in heads)
        earlier = len(rows) - ROWS_MAX
        more = [f'<p class="faint">and {earlier} earlier ones</p>'] if earlier > 0 else []
        return (f"<table>\n<tr>{head}</tr>", *rows[-ROWS_MAX:], "</table>", *more)
