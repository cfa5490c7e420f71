"""svcmon: one row per service, also over very many services, at once.

It shows the daemon's results if they are younger than `status_max_age`, and evaluates the other services
itself, in parallel and with a time limit; with --refresh all of them. The hb column is always the daemon's
present answer. Failures are printed on stderr.

Modules are imported where they are used: this command must start at once.
"""

from __future__ import annotations

import contextlib
import functools
import os
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NoReturn

from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.node_config import STYLE_1_8, read_node_configuration
from opensvc_hb.agent.support.daemon_link import InstanceCache, ask_daemon
from opensvc_hb.cli import svcmgr_options
from opensvc_hb.cli.command_end import run_and_exit_fast
from opensvc_hb.cli.other_agent import require_embedded_agent
from opensvc_hb.cli.svcmgr_options import CommandLine, OptionSpec, UsageError, read_command_line, run_command
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, ExitCode, HbError
from opensvc_hb.node import paths

if TYPE_CHECKING:
    from opensvc_hb.agent.service.loader import Loader

OPTIONS: tuple[OptionSpec, ...] = (
    OptionSpec(("-s", "--service"), "SVC[,SVC]", "services to show, in this order"),
    OptionSpec(("-v", "--verbose"), "", "print the status tree of each service (1.8's look: more columns)"),
    OptionSpec(("-w", "--watch"), "", "show again every few seconds, until interrupted"),
    OptionSpec(("--interval",), "SECONDS", "pause between two looks with --watch (2)"),
    OptionSpec(("--refresh",), "", "evaluate every service now"),
    OptionSpec(("--format",), "json", "print JSON"),
    OptionSpec(("-h", "--help"), "", "show this help and exit"),
    OptionSpec(("--version",), "", "show the version and exit"),
)

USAGE = f"""Usage: svcmon [options]

Display services status

Options:
{svcmgr_options.options_text(OPTIONS)}
Exit status: 0 whatever the statuses; 1 when a service could not be shown;
2 for an error of usage.
"""

# The time limit for evaluating one whole service; each resource and start script also has its own.
EVALUATION_LIMIT_S = 65.0
PARALLEL_MAX = 16
DEFAULT_MAX_AGE_S = 120.0
WATCH_INTERVAL_S = 2.0
REFRESH_MIN_S = 0.1

StatusByService = dict[str, Mapping[str, Any]]


def main(arguments: Sequence[str] | None = None) -> int:
    argv = sys.argv[1:] if arguments is None else arguments
    return run_command("svcmon", "[options]", lambda: _main(read_command_line(argv, OPTIONS)))


def _main(line: CommandLine) -> int:
    if svcmgr_options.print_help_or_version(line, "svcmon", lambda: USAGE):
        return int(ExitCode.DONE)
    if line.action:
        raise UsageError(f"unexpected argument: {line.action}")
    if line.options.get("format", "json") != "json":
        raise UsageError(f"invalid format: '{line.options['format']}' (have json)")
    pause_s = max(REFRESH_MIN_S, svcmgr_options.parse_seconds(line.options.get("interval"), WATCH_INTERVAL_S))
    require_embedded_agent(paths.root())
    display = _StatusDisplay(paths.root(), paths.node_name(), line.items("service"), line.has("refresh"))
    if not line.has("watch"):
        return display.show(line.has("format"), line.has("verbose"))
    while True:
        if sys.stdout.isatty():
            sys.stdout.write("\x1b[H\x1b[2J")
        display.show(line.has("format"), line.has("verbose"))
        time.sleep(pause_s)


class _StatusDisplay:
    """One run of svcmon."""

    # `requested_names` are the services to show, in order; () means all. `refresh` evaluates every service
    # instead of using the daemon's cache.
    def __init__(self, root: paths.Root, node: str, requested_names: tuple[str, ...], refresh: bool) -> None:
        self.root = root
        self.node = node
        self.requested_names = requested_names
        self.refresh = refresh
        self.failed = False

    def show(self, as_json: bool, verbose: bool) -> int:
        """Show the services; returns the exit code."""
        self.failed = False
        existing_names = list_services(self.root)
        names = list(self.requested_names) or existing_names
        for name in [name for name in names if name not in existing_names]:
            self._report_error(f"{name}: service does not exist")
        names = [name for name in names if name in existing_names]
        status_style = read_node_configuration(self.root).status_look
        if verbose and not as_json and status_style != STYLE_1_8:
            self._print_status_trees(names)
        else:
            statuses = {} if self.refresh else self._cached_statuses(names)
            statuses.update(self._evaluate_services([name for name in names if name not in statuses]))
            shown_statuses = {name: statuses[name] for name in names if name in statuses}
            if as_json:
                import json

                sys.stdout.write(json.dumps(shown_statuses, indent=4, sort_keys=True) + "\n")
            else:
                self._print_table(shown_statuses, status_style, verbose)
                if sys.stdout.isatty():  # programs read the table, so only a person gets this line
                    self._print_verdict()
        sys.stdout.flush()
        return int(ExitCode.FAILED if self.failed else ExitCode.DONE)

    def _print_verdict(self) -> None:
        answer = ask_daemon(self.root, {"request": "status"})
        verdict = answer.get("status", {}).get("verdict")
        if "status" not in answer and os.path.exists(self.root.hb / "monitor"):  # noqa: PTH110 - never raises
            sys.stdout.write("\nhb: no daemon answers, so no service is known to be protected\n")
        elif verdict is not None and verdict["level"] != "well":
            sys.stdout.write(f"\nhb: {verdict['text']}: see hbmgr status\n")

    def _report_error(self, text: str) -> None:
        self.failed = True
        sys.stderr.write(f"{text}\n")

    def _cached_statuses(self, names: Sequence[str]) -> StatusByService:
        """Return the daemon's recent cached results, each with the present freeze."""
        answer = ask_daemon(self.root, {"request": "statuses"})
        if not answer.get("ok"):
            return {}
        from opensvc_hb.agent.support.frozen import is_frozen

        max_age_s = _status_max_age_s(self.root)
        return {
            name: {**entry["status"], "frozen": is_frozen(self.root, name)}
            for name, entry in answer.get("services", {}).items()
            if name in names
            and entry["age_s"] <= max_age_s
            and _still_holds(self.root, name, entry["status"])
        }

    def _evaluate_services(self, names: Sequence[str]) -> StatusByService:
        """Evaluate services locally in a few child processes, and print the failures."""
        if not names:
            return {}
        from opensvc_hb.agent.service.loader import Loader
        from opensvc_hb.agent.support.parallel import run_forked

        instance_cache = InstanceCache(functools.partial(ask_daemon, self.root), names)
        loader = Loader(self.root, self.node, send_request=instance_cache.request)
        with contextlib.suppress(HbError):
            loader.service(names[0])  # imports the drivers once, before the children are forked
        instance_cache.instance(names[0])  # queries the daemon once, for all children
        answers = run_forked([_status_task(loader, name) for name in names], EVALUATION_LIMIT_S, PARALLEL_MAX)
        statuses: StatusByService = {}
        for name, answer in zip(names, answers):
            if answer.problem:
                self._report_error(f"{name}: could not be evaluated: {answer.problem}")
                loader.log(name).trace(answer.trace or answer.problem)
            elif "file_error" in answer.value:
                self._report_error(answer.value["file_error"])
            elif "error" in answer.value:
                self.failed = True
                loader.log(name).error(answer.value["error"])
            else:
                statuses[name] = answer.value["status"]
                for rid in statuses[name]["unknown"]:
                    sys.stderr.write(f"{name}: {rid} could not be evaluated\n")
        return statuses

    def _print_table(self, statuses: StatusByService, status_style: str, verbose: bool) -> None:
        if status_style == STYLE_1_8:
            from opensvc_hb.agent.status import render_1_8

            table_text = render_1_8.render_table(statuses, verbose)
        else:
            from opensvc_hb.agent.status import render

            table_text = render.render_table(statuses)
        sys.stdout.write(_fit_to_terminal(table_text) if sys.stdout.isatty() else table_text)

    def _print_status_trees(self, names: Sequence[str]) -> None:
        from opensvc_hb.cli import svcmgr

        for name in names:
            if svcmgr.main(["-s", name, "print_status"], "svcmgr") != 0:
                self.failed = True


def _fit_to_terminal(table_text: str) -> str:
    from opensvc_hb.cli.folding import fold_table

    try:
        columns = os.get_terminal_size(sys.stdout.fileno()).columns
    except OSError:
        return table_text
    return fold_table(table_text, columns) if columns > 0 else table_text


def _status_task(loader: Loader, name: str) -> Callable[[], Any]:
    """Return a task for a child process that evaluates a service and returns its status or an error."""
    from opensvc_hb.agent.status.evaluate import status_to_show
    from opensvc_hb.agent.support.probe_threads import run_in_threads
    from opensvc_hb.core.reporting.agent_json import status_document
    from opensvc_hb.parsing.times import status_times

    def evaluate_status() -> Any:
        evaluated_at = time.time()  # taken first, so that a file changed meanwhile invalidates this status
        try:
            status = status_to_show(loader, name, run_in_threads)
        except (ConfigurationError, ConfigurationErrors) as error:
            return {"file_error": str(error)}
        except HbError as error:
            return {"error": str(error)}
        return {"status": {**status_document(status), **status_times(evaluated_at)}}

    return evaluate_status


def _still_holds(root: paths.Root, svcname: str, cached: Mapping[str, Any]) -> bool:
    """Tell whether a cached status is known, and newer than the service's file and the last action."""
    cached_at = float(cached.get("mtime", 0.0))
    try:
        if cached.get("unknown") or service_file(root, svcname).stat().st_mtime > cached_at:
            return False
    except (HbError, OSError):
        return False
    if not cached.get("in_hand") and _lock_used_at(root, svcname) <= cached_at:
        return True
    from opensvc_hb.agent.support.lock import is_in_action, last_use_was_sync

    return is_in_action(root, svcname) or (not cached.get("in_hand") and last_use_was_sync(root, svcname))


def _lock_used_at(root: paths.Root, svcname: str) -> float:
    try:
        return os.stat(f"{root.locks}/{svcname}").st_mtime  # noqa: PTH116  # pathlib is too slow here
    except OSError:
        return 0.0


def _status_max_age_s(root: paths.Root) -> float:
    """Return `status_max_age` from hb.conf and conf.d; a later file overrides an earlier one."""
    # We parse the files here because importing `daemon.configuration.settings` would double svcmon's run
    # time. Errors in these files are left for the daemon to report.
    from opensvc_hb.parsing.ini import read
    from opensvc_hb.parsing.values import one_word

    max_age_s = DEFAULT_MAX_AGE_S
    try:
        for path in (root.hb / "hb.conf", *sorted((root.hb / "conf.d").glob("*.conf"))):
            max_age_entry = read(path).own("hb", "status_max_age") if path.exists() else None
            if max_age_entry is not None:
                max_age_s = float(one_word(max_age_entry.value))
    except (ValueError, ConfigurationErrors):
        return DEFAULT_MAX_AGE_S
    return max_age_s if max_age_s > 0 else DEFAULT_MAX_AGE_S


def command() -> NoReturn:
    run_and_exit_fast(main)


if __name__ == "__main__":
    command()
