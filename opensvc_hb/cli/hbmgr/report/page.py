"""Renders a report as one page for any browser: no script, nothing from elsewhere, and names stay text.

Pure: facts in, HTML out.
"""

import math
from collections.abc import Iterable, Sequence
from datetime import timedelta, tzinfo
from html import escape
from pathlib import Path

from opensvc_hb.cli.hbmgr.history.lines import away_text, cause_text, length_text, local_moment
from opensvc_hb.cli.hbmgr.report.facts import Order, PathSilence, Report
from opensvc_hb.core.model.edge import with_writer_named
from opensvc_hb.core.model.journal_entry import OrderOutcome
from opensvc_hb.core.reporting.history import History, Moment, Outage, UpPeriod
from opensvc_hb.parsing.printable import duration_text, printable

PAGE_CSS = Path(__file__).with_name("style.css").read_text(encoding="utf-8")
ROWS_MAX = 200  # a table shows only this many of its newest rows, to stay readable
_TICK_STEPS_S = [60, 300, 900, *(3600 * hours for hours in (1, 3, 6, 12))]
_TICK_STEPS_S += [86400 * days for days in (1, 2, 5, 10, 30, 90, 365)]
_TICKS_MAX = 8
_SPLIT_BRAIN_TEXT = "was up on two nodes, as far as the journals know; it ended on"
# The page may load and run nothing, so HTML injected through a name or a reason has no effect.
CONTENT_SECURITY_POLICY = "default-src 'none'; style-src 'unsafe-inline'"
_COLOUR_COUNT = 4
# The assumed width of a timeline bar in characters; a node's name is omitted if its segment is too short.
_BAR_WIDTH_CHARS = 100


def page_text(report: Report, time_zone: tzinfo | None = None, is_served: bool = False) -> str:
    """Return the report as HTML; the default time zone is the local one. `hbmgr web` gets a link back."""
    return _ReportPage(report, time_zone).text(is_served)


def _service_sort_key(history: History) -> tuple[bool, bool]:
    """Return a sort key: services with unplanned outages or double runs, then other outages, then none."""
    is_failure_free = not history.split_brains and all(outage.cause.is_planned for outage in history.outages)
    return is_failure_free, not history.outages


def _escape(text: str) -> str:
    return escape(printable(text))


def _plural(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


class _ReportPage:
    def __init__(self, report: Report, time_zone: tzinfo | None) -> None:
        self._report = report
        self._zone = time_zone
        self._period_s = max(report.end_s - report.begin_s, 1e-3)

    def text(self, is_served: bool) -> str:
        report = self._report
        nodes = _escape(" and ".join(report.nodes)) or "no node"
        utc_off = f"{local_moment(report.end_s, self._zone):%z}"
        dates = f"{self._date(report.begin_s)} to {self._date(report.end_s)}, UTC{utc_off[:3]}:{utc_off[3:]}"
        html_parts = [
            '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">',
            f'<meta http-equiv="Content-Security-Policy" content="{CONTENT_SECURITY_POLICY}">',
            '<meta name="viewport" content="width=device-width, initial-scale=1">',
            f"<title>Services of {nodes}</title>\n<style>\n{PAGE_CSS}</style>\n</head>\n<body>",
            *(['<nav><a href=".">Back to the current state</a></nav>'] if is_served else []),
            f'<h1>Services of {nodes}</h1>\n<p class="faint">{dates}</p>\n{self._verdict_html()}',
            *map(self._service_html, sorted(report.services, key=_service_sort_key)),
            *self._silences_html(report.silences),
            *self._orders_html(report.orders),
            "<footer>",
            *(f"<p>{_escape(remark)}</p>" for remark in report.remarks),
            "</footer>",
            "</body>\n</html>",
        ]
        return "\n".join(html_parts) + "\n"

    def _date(self, at_s: float) -> str:
        return f"{local_moment(at_s, self._zone):%Y-%m-%d %H:%M:%S}"

    def _moment(self, when: Moment) -> str:
        """Return a time, or its bounds if nobody has seen the event."""
        if when.is_exact:
            return self._date(when.at_s)
        earliest = self._date(when.earliest_s)
        day = earliest.partition(" ")[0]
        return f"{earliest} to {self._date(when.latest_s).removeprefix(day).strip()}"

    def _total_s(self, outages: Sequence[Outage]) -> tuple[float, float]:
        """Return the shortest and the longest possible sum of outages, within the report's period."""
        shortest_s = longest_s = 0.0
        for outage in outages:
            within_s = self._end_s(outage) - self._report.begin_s
            least_s, most_s = outage.duration_range(self._report.end_s)
            shortest_s += min(least_s, within_s)
            longest_s += min(most_s, within_s)
        return shortest_s, longest_s

    def _total_text(self, outages: Sequence[Outage]) -> str:
        return length_text(*self._total_s(outages), all(outage.is_measured for outage in outages))

    def _availability_text(self, outages: Sequence[Outage]) -> str:
        """Round down, to the last digit that is known. No outage is known better than to a second."""
        shortest_s, longest_s = self._total_s(outages)
        doubt_percent = max(longest_s - shortest_s, len(outages)) / self._period_s * 100
        scale = 10 ** min(max(math.floor(-math.log10(doubt_percent)), 0), 3)
        percent = math.floor((1 - max(longest_s, 0.1) / self._period_s) * 100 * scale) / scale
        return f"at least {max(percent, 0):g} % available"

    def _end_s(self, run_or_outage: UpPeriod | Outage) -> float:
        return self._report.end_s if run_or_outage.end is None else run_or_outage.end.at_s

    def _verdict_html(self) -> str:
        outages = []
        for service in self._report.services:
            outages += [outage for outage in service.outages if not outage.cause.is_planned]
        split_brain_count = sum(len(service.split_brains) for service in self._report.services)
        text = f"{_plural(len(self._report.services), 'service')}: "
        if outages:
            downtime_text = self._total_text(outages)
            text += f"{_plural(len(self._report.unplanned_events), 'unplanned event')}; "
            text += f"down {_plural(len(outages), 'time')}, for {downtime_text} in all."
        else:
            text += "no unplanned outage."
        if split_brain_count:
            text += f" <b class=bad>Noted on two nodes at once: {_plural(split_brain_count, 'time')}.</b>"
        legend_html = '<b class="key bad"></b> unplanned outage <b class="key"></b> planned outage'
        return f'<p>{text}</p>\n<p class="faint">{legend_html}</p>'

    # -- a service --------------------------------------------------------------------------

    def _service_html(self, history: History) -> str:
        bars_html = "".join([*map(self._run_bar_html, history.runs), *map(self._outage_bar, history.outages)])
        lines = [
            f"<h2>{_escape(history.service)}</h2>\n<p>{self._summary_html(history)}</p>",
            f'<div class="bar">{bars_html}</div>\n<div class="axis">{self._axis_html()}</div>',
            *self._outages_html(history),
        ]
        for at_s, node in history.split_brains:
            lines.append(f'<p class="bad">{self._date(at_s)}: {_SPLIT_BRAIN_TEXT} {_escape(node)}</p>')
        return "\n".join(lines)

    def _summary_html(self, history: History) -> str:
        if not history.runs:
            return "The journals know of no run."
        is_down = any(outage.end is None and not outage.resource for outage in history.outages)
        planned = [outage for outage in history.outages if outage.cause.is_planned]
        unplanned = [outage for outage in history.outages if not outage.cause.is_planned]
        phrases = ["Down" if is_down else f"On {_escape(max(history.runs, key=self._end_s).node)}"]
        phrases.append(self._availability_text(unplanned) if unplanned else "no unplanned outage")
        phrases += [f"planned outages of {self._total_text(planned)}"] if planned else []
        return ", ".join(phrases)

    def _style(self, begin_s: float, end_s: float) -> str:
        left_percent = (begin_s - self._report.begin_s) / self._period_s * 100
        to_percent = (end_s - self._report.begin_s) / self._period_s * 100
        left_percent = max(left_percent, 0.0)
        return f'style="left:{left_percent:.3f}%;width:{max(to_percent - left_percent, 0):.3f}%"'

    def _run_bar_html(self, run: UpPeriod) -> str:
        nodes = self._report.nodes
        node = run.node
        begin_s = run.begin.at_s
        end_s = self._end_s(run)
        colour_index = nodes.index(node) % _COLOUR_COUNT if node in nodes else 0
        tooltip = f"{_escape(node)}, {self._date(begin_s)} to {self._date(end_s)}"
        bar_label = _escape(node) if (end_s - begin_s) / self._period_s * _BAR_WIDTH_CHARS > len(node) else ""
        return f'<i class="n{colour_index}" {self._style(begin_s, end_s)} title="{tooltip}">{bar_label}</i>'

    def _outage_bar(self, outage: Outage) -> str:
        css = "gap" if outage.cause.is_planned else "gap bad"
        title = f"down for {away_text(outage, self._report.end_s)}: {_escape(cause_text(outage))}"
        return f'<i class="{css}" {self._style(outage.begin.at_s, self._end_s(outage))} title="{title}"></i>'

    def _axis_html(self) -> str:
        tick_step_s = next(
            (step_s for step_s in _TICK_STEPS_S if self._period_s / step_s <= _TICKS_MAX), _TICK_STEPS_S[-1]
        )
        time_format = "%-d %b" if tick_step_s >= 86400 else "%H:%M"
        at = local_moment(self._report.begin_s, self._zone).replace(hour=0, minute=0, second=0, microsecond=0)
        tick_marks: list[str] = []
        while at.timestamp() < self._report.end_s:
            if at.timestamp() >= self._report.begin_s:
                left_percent = (at.timestamp() - self._report.begin_s) / self._period_s * 100
                if left_percent < 95:  # a label further right would overflow
                    tick_marks.append(f'<span style="left:{left_percent:.3f}%">{at:{time_format}}</span>')
            at += timedelta(seconds=tick_step_s)
        return "".join(tick_marks)

    def _outages_html(self, history: History) -> Iterable[str]:
        rows = []
        for outage in history.outages:
            duration_str = away_text(outage, self._report.end_s)
            nodes = [_escape(node) for node in (outage.source, outage.target) if node]
            route_html = f"{nodes[0]}, again" if len(set(nodes)) < len(nodes) else " → ".join(nodes)
            cause_texts = [cause_text(outage), *map(str, outage.failures[:1])]
            cause_texts = [_escape(text) for text in cause_texts if text]
            more_failure_count = len(outage.failures) - 1
            cause_texts += (
                [f"and {_plural(more_failure_count, 'more failure')}"] if more_failure_count > 0 else []
            )
            css_class = "" if outage.cause.is_planned else " bad"
            rows.append(
                f'<tr><td class="n">{self._moment(outage.begin)}</td>'
                f'<td class="n{css_class}">{duration_str}{" so far" if outage.end is None else ""}</td>'
                f'<td class="n">{route_html}</td><td class="n">{outage.kind.value}</td>'
                f"<td>{'<br>'.join(cause_texts) or 'not known'}</td></tr>"
            )
        return self._table(("down from", "for", "nodes", "kind", "why"), rows)

    # -- heartbeat paths and operators' commands --------------------------------------------

    def _silences_html(self, silences: Sequence[PathSilence]) -> Iterable[str]:
        if not silences:
            return ()
        rows = []
        for silence in silences:
            route_html = f'<td title="{_escape(silence.link)}">{_escape(silence.path)}</td>'
            route_html += f'<td class="n">{_escape(silence.sender)} → {_escape(silence.listener)}</td>'
            if silence.silent_s is None:
                text = f"never for half of its timeout of {silence.timeout_s:g} s"
                rows.append(f'<tr>{route_html}<td colspan="3" class="faint">{text}</td></tr>')
                continue
            is_too_long = silence.silent_s > silence.timeout_s
            css = ' class="bad"' if is_too_long else ""
            width_percent = min(100.0, silence.silent_s / silence.timeout_s * 100)
            repeat_text = f", {silence.too_long} times too long" if silence.too_long > 1 else ""
            end_text = self._date(silence.at_s) if silence.is_over else "still silent"
            duration_str = f"<span{css}>{duration_text(silence.silent_s)}</span> of {silence.timeout_s:g} s"
            rows.append(
                f'<tr>{route_html}<td class="n">{duration_str}</td>'
                f'<td><span class="share"><b{css} style="width:{width_percent:.0f}%"></b></span></td>'
                f'<td class="n">{end_text}{repeat_text}</td></tr>'
            )
        footnote = "A node that is silent on every link for the timeout is taken for dead."
        table_html = self._table(("link", "from, to", "silent for", "", "until"), rows)
        return (f'<h2>Longest silence of each path</h2>\n<p class="faint">{footnote}</p>', *table_html)

    def _orders_html(self, orders: Sequence[Order]) -> Iterable[str]:
        rows = []
        for at_s, record, outcome, answer in orders:
            css = "" if outcome in (OrderOutcome.DONE, OrderOutcome.UNKNOWN) else ' class="bad"'
            answer_html = f"<br>{_escape(with_writer_named(answer, record.node))}" if answer else ""
            rows.append(
                f'<tr><td class="n">{self._date(at_s)}</td><td class="n">{_escape(record.node)}</td>'
                f'<td class="n">{_escape(record.service)}</td>'
                f"<td>{_escape(record.text)}</td>"
                f"<td>{_escape(record.reason)}</td><td><span{css}>{outcome}</span>{answer_html}</td></tr>"
            )
        table = self._table(("when", "on", "service", "what, by whom", "why", "outcome"), rows)
        return ("<h2>Who acted by hand</h2>", *(table or ["<p>Nobody.</p>"]))

    def _table(self, headers: Sequence[str], rows: Sequence[str]) -> Iterable[str]:
        if not rows:
            return ()
        header_html = "".join(f"<th>{name}</th>" for name in headers)
        hidden_count = len(rows) - ROWS_MAX
        more_note = [f'<p class="faint">and {hidden_count} earlier ones</p>'] if hidden_count > 0 else []
        return (f"<table>\n<tr>{header_html}</tr>", *rows[-ROWS_MAX:], "</table>", *more_note)
