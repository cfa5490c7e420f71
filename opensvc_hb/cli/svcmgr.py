"""svcmgr: one action on one or more services, or, called through a service's link, on that one.

Prints, and turns errors into exit codes; what an action does is `agent`'s business. The
exit code is the sum over the services, 2 for an error of usage.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from opensvc_hb.agent.config import names as service_names
from opensvc_hb.agent.config.names import Invocation, NoSuchServiceError, parse_command_name, service_file
from opensvc_hb.agent.config.node_config import STYLE_1_8
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import progress
from opensvc_hb.cli import other_agent, svcmgr_options, sync_commands
from opensvc_hb.cli.command_end import os_error_text, run_and_exit_fast
from opensvc_hb.cli.svcmgr_options import CommandLine, UsageError, read_command_line, run_command
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, ExitCode, HbError
from opensvc_hb.node import paths
from opensvc_hb.node.ownership import AT_ONCE_VARIABLE, COPY_BY_VARIABLE, stop_grace_s
from opensvc_hb.parsing.printable import sanitize
from opensvc_hb.parsing.text_file import encode, read

if TYPE_CHECKING:
    from opensvc_hb.agent.actions.sequences import Options
    from opensvc_hb.agent.service.model import Service
    from opensvc_hb.agent.service.relations import ServiceIndex
    from opensvc_hb.cli.handover import Handover
    from opensvc_hb.core.model.status import ServiceStatus

EXIT_CODE_MAX = 255
STDERR_FD = 2
# This action may be followed by a section type, as in `print config keywords fs`.
KEYWORDS_ACTION = "print_config_keywords"
# The module that handles each of these actions; it is imported only when needed, to keep startup fast.
HANDLER_MODULES: Mapping[str, str] = {
    **dict.fromkeys(("get", "set", "unset", "enable", "disable", "delete", "create"), "configure"),
    "docker": "docker_passthrough",
    "edit_config": "edit_config",
    "logs": "service_log",
    "stonith": "stonith",
}
# Read-only actions, which apply to all services if -s is not given.
READ_ONLY_ACTIONS = ("print_status", "json_status", "status", "validate_config", "frozen")
# These actions, too, go on if a listed service is unknown; the others act only if every service exists.
ALLOWS_UNKNOWN_SERVICES = ("print_config", "get", "logs", "docker", "create")
VALIDATE_LINES_MAX = 20  # error lines shown per file: a web page saved by mistake gives hundreds


def main(arguments: Sequence[str] | None = None, command: str | None = None) -> int:
    name = sys.argv[0] if command is None else command
    invoked = parse_command_name(name)
    program = Path(name).name if invoked else "svcmgr"
    argv = sys.argv[1:] if arguments is None else arguments
    return run_command(program, "[options] command", lambda: _main(read_command_line(argv), program, invoked))


def _main(cmdline: CommandLine, program: str, invocation: Invocation | None) -> int:
    root = paths.root()
    if svcmgr_options.print_help_or_version(cmdline, program, partial(svcmgr_options.usage, program)):
        return int(ExitCode.DONE)
    if invocation is not None and invocation.action and not cmdline.action:
        cmdline = cmdline._replace(action=invocation.action, options={**cmdline.options, "cluster": ""})
    svcmgr_options.check_command_line(cmdline)
    if cmdline.action.startswith(KEYWORDS_ACTION):
        return _print_keywords(Loader(root, paths.node_name()), cmdline)
    svcmgr_options.check_action(cmdline.action)
    if cmdline.action == sync_commands.PRINT_NODE_ACTION:
        return sync_commands.print_node(Loader(root, paths.node_name()), cmdline)
    names = (invocation.svcname,) if invocation else cmdline.items("service")
    if not names:
        if cmdline.has("service") or cmdline.action not in READ_ONLY_ACTIONS:
            raise UsageError("no service given: use -s SVC[,SVC]")
        names = tuple(service_names.list_services(root))
    by_cluster = cmdline.has("cluster") or (invocation is not None and invocation.cluster)
    if other_agent.needs_other_agent(root, cmdline.action, by_cluster):
        return other_agent.forward_action(root, paths.node_name(), cmdline.action, names)
    unknown_names = [name for name in names if not _service_exists(root, name)] if len(names) > 1 else []
    if unknown_names and cmdline.action not in (*READ_ONLY_ACTIONS, *ALLOWS_UNKNOWN_SERVICES):
        sys.stderr.write("".join(f"{name}: service does not exist\n" for name in unknown_names))
        sys.stderr.write(f"{program}: nothing was done\n")
        return min(len(unknown_names), EXIT_CODE_MAX)
    return act_on(Loader(root, paths.node_name()), cmdline, by_cluster, names)


def _service_exists(root: paths.Root, svcname: str) -> bool:
    """Tell whether a service has a file, or a line of the services file."""
    from opensvc_hb.agent.config.script_lines import find_script_service
    from opensvc_hb.agent.support import saved_config

    try:
        service_file(root, svcname)
    except NoSuchServiceError:
        return find_script_service(root, svcname) is not None or saved_config.find(root, svcname) is not None
    except ConfigurationError:
        pass  # the service has both a .env and a .conf file; the action reports that error
    return True


def act_on(loader: Loader, cmdline: CommandLine, by_cluster: bool, svcnames: Sequence[str]) -> int:
    """Run a command line on one service after another; returns the exit code."""
    command = _SvcmgrCommand(loader, cmdline, by_cluster)
    old_handler = signal.getsignal(signal.SIGHUP)
    if cmdline.action not in (*READ_ONLY_ACTIONS, *HANDLER_MODULES):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a lost terminal must not interrupt an action
    try:
        exit_code = sum(command.run_on_service(name) for name in svcnames)
        if command.documents:
            import json

            sys.stdout.write(json.dumps(command.documents, indent=4, sort_keys=True) + "\n")
        return min(exit_code, EXIT_CODE_MAX)
    finally:
        signal.signal(signal.SIGHUP, old_handler)


class _SvcmgrCommand:
    """One command line, run on service after service."""

    def __init__(self, loader: Loader, line: CommandLine, cluster: bool) -> None:
        self.progress: progress.TerminalProgress = progress.LinesProgress(progress.raw_writer(STDERR_FD))
        if progress.is_terminal(sys.stderr, os.environ):
            stderr_fd = sys.stderr.fileno()
            write_raw = progress.raw_writer(stderr_fd)
            get_width = progress.width_getter(stderr_fd)
            self.progress = progress.TerminalProgress(write_raw, get_width)
            loader = loader.logging_to(self.progress.log)
        self.loader = loader
        self.line = line
        self.cluster = cluster
        self.documents: dict[str, object] = {}  # each service's JSON output, printed together at the end
        self.handlers: Mapping[str, Callable[[str], int]] = {
            "status": lambda svcname: int(self._evaluate_status(svcname).totals.overall),
            "print_status": self._print_status,
            "json_status": self._json_status,
            "print_config": self._print_config,
            "validate_config": self._validate_config,
            "freeze": self._freeze_or_thaw,
            "thaw": self._freeze_or_thaw,
            "frozen": self._print_frozen,
            **sync_commands.handlers(loader, line, cluster, self.progress),
            "switch": lambda svcname: self._make_handover().switch(svcname),
            "resource_monitor": self._run_resource_monitor,
            "freezestop": lambda svcname: self._make_handover().order(svcname, "freeze-stop"),
            "giveback": lambda svcname: self._make_handover().order(svcname, "giveback"),
        }

    def run_on_service(self, svcname: str) -> int:
        """Run the command on one service; return the exit code."""
        try:
            return self._find_handler(self.line.action)(svcname)
        except (ConfigurationError, ConfigurationErrors, NoSuchServiceError) as error:
            sys.stderr.write(f"{error}\n")
        except HbError as error:
            self.loader.log(svcname).error(str(error))
        except BrokenPipeError:
            raise
        except OSError as error:
            sys.stderr.write(f"{svcname}: {self.line.action}: {os_error_text(error)}\n")
        return int(ExitCode.FAILED)

    def _find_handler(self, action: str) -> Callable[[str], int]:
        module_name = HANDLER_MODULES.get(action)
        if module_name is None:
            return self.handlers.get(action, self._act)
        import importlib

        handlers = importlib.import_module(f"opensvc_hb.cli.{module_name}").handlers
        handler: Callable[[str], int] = handlers(self.loader, self.line)[action]
        return handler

    def _act(self, svcname: str) -> int:
        from opensvc_hb.agent.actions.run import run_action
        from opensvc_hb.agent.adapters.script_services import ScriptService
        from opensvc_hb.agent.config.script_lines import find_script_service

        script_entry = find_script_service(self.loader.root, svcname)
        may_start = self._second_start_check(svcname)
        if not may_start():
            return int(ExitCode.FAILED)
        if script_entry is not None:
            wait_s = self._action_options().wait_lock_s
            scripted = ScriptService(self.loader.root, script_entry, self.loader.log(svcname))
            result = scripted.act(self.line.action, self.cluster, wait_s, self.line.has("dry-run"), may_start)
            return min(result, int(ExitCode.FAILED))
        is_stop = self.line.action in ("stop", "shutdown")
        load_service = self.loader.running if is_stop else self.loader.service
        service = load_service(svcname, self.cluster, self.line.has("force"))
        if service.of_group("hb") and not self.line.has("dry-run"):
            service_names.make_heartbeat_command(self.loader.root, svcname)
        if self._start_conflicts(service):
            return int(ExitCode.FAILED)
        action = self.line.action
        options = self._action_options()
        if options.by_hand and action.startswith("stop") and service.of_group("hb"):
            from dataclasses import replace

            reply = self.loader.ask_daemon({"request": "instance", "service": svcname})
            options = replace(options, keeps_place=reply.get("state") == "STARTED")
        should_confirm = options.by_hand and options.selects_all and not (options.force or options.dry_run)
        if should_confirm and action in ("stop", "restart", "stopfs") and service.of_group("fs"):
            from opensvc_hb.cli.before_stop import check_stop

            check_stop(self.loader.root, [svcname])
        if action == "stop" and options.selects_all and COPY_BY_VARIABLE in os.environ:
            from opensvc_hb.cli.guardian_stop import stop_with_last_copy

            return min(1, stop_with_last_copy(self.loader, service, options))
        result = run_action(self.loader, service, action, options, self.progress, may_begin=may_start)
        exit_status = min(1, result)
        is_start = action in ("start", "restart", "boot") and options.selects_all
        if exit_status == 0 and is_start and not options.dry_run and not service.of_group("hb"):
            from opensvc_hb.agent.adapters.declaration import file_digest
            from opensvc_hb.node.run_history import record_standalone

            record_standalone(self.loader.root, svcname, file_digest(self.loader.read_config(svcname)))
        return exit_status

    def _second_start_check(self, svcname: str) -> Callable[[], bool]:
        """Return a check that refuses a second instance; without --cluster the safety net does this."""
        if not self.cluster or self.line.has("force") or self.line.has("dry-run"):
            return lambda: True
        from opensvc_hb.cli.second_start import SecondStartCheck, risk_without_daemon

        fallback_risk = partial(risk_without_daemon, self.loader, svcname)
        start_check = SecondStartCheck(self.loader.ask_daemon, svcname, self.line.action, fallback_risk)

        def may_start() -> bool:
            refusal = start_check.refusal()
            if refusal:
                self.loader.log(svcname).error(refusal)
            return not refusal

        return may_start

    def _start_conflicts(self, service: Service) -> bool:
        """Tell whether a manual start conflicts with another service on this node, and log the conflict."""
        is_start = self.line.action.startswith("start") or self.line.action in ("restart", "boot")
        may_come_from_openha = self.cluster and not self.loader.root.socket.exists()
        if not is_start or may_come_from_openha or self.line.has("force"):
            return False
        from opensvc_hb.agent.adapters.declare import conflict_text
        from opensvc_hb.linux.tracking.started_flag import is_started

        conflict = "" if is_started(self.loader.root, service.name) else conflict_text(self.loader, service)
        if conflict:
            self.loader.log(service.name).error(f"{conflict}; --force starts it anyway")
        return bool(conflict)

    def _action_options(self) -> Options:
        from opensvc_hb.agent.actions.sequences import Options

        grace_s = stop_grace_s(os.environ)
        is_by_guardian = AT_ONCE_VARIABLE in os.environ or grace_s is not None
        return Options(
            cluster=self.cluster,
            force=self.line.has("force"),
            dry_run=self.line.has("dry-run"),
            disable_rollback=self.line.has("disable-rollback"),
            rids=self.line.items("rid"),
            tags=self.line.items("tags"),
            wait_lock_s=svcmgr_options.parse_seconds(self.line.options.get("waitlock"), Options.wait_lock_s),
            at_once=AT_ONCE_VARIABLE in os.environ,
            grace_s=grace_s,
            ignore_frozen=is_by_guardian,
            by_hand=not is_by_guardian,
        )

    def _run_resource_monitor(self, svcname: str) -> int:
        """Have the daemon's monitor check the service now. Sites still call this from cron."""
        from opensvc_hb.agent.support.frozen import REFUSAL_TEXT, is_frozen

        self.loader.service(svcname)  # raises for a missing or invalid file
        if is_frozen(self.loader.root, svcname):
            self.loader.log(svcname).info(REFUSAL_TEXT)
            return 1
        if not self.line.has("dry-run"):
            self.loader.ask_daemon({"request": "changed", "service": svcname})
        return 0

    def _make_handover(self) -> Handover:
        from opensvc_hb.cli.handover import Handover

        return Handover(self.loader, self._action_options(), self.line.options.get("to"), self.progress)

    def _evaluate_status(self, svcname: str) -> ServiceStatus:
        from opensvc_hb.agent.status.evaluate import status_to_show

        return status_to_show(self.loader, svcname)

    def _print_status(self, svcname: str) -> int:
        status = self._evaluate_status(svcname)
        if self.line.has("format"):
            from opensvc_hb.core.reporting.agent_json import status_document
            from opensvc_hb.parsing.times import status_times

            self.documents[svcname] = {**status_document(status), **status_times(time.time())}
        elif self.loader.node_configuration.status_look == STYLE_1_8:
            from opensvc_hb.agent.status import render_1_8

            sys.stdout.write(render_1_8.render_tree(status))
        else:
            from opensvc_hb.agent.status import render

            sys.stdout.write(render.render_tree(status))
        sys.stdout.flush()
        return int(ExitCode.DONE)

    def _json_status(self, svcname: str) -> int:
        import json

        from opensvc_hb.core.reporting.agent_json import json_status_document

        sys.stdout.write(json.dumps(json_status_document(self._evaluate_status(svcname))) + "\n")
        return int(ExitCode.DONE)

    def _print_config(self, svcname: str) -> int:
        path = service_file(self.loader.root, svcname)
        text = sanitize(encode(read(path)).decode("utf-8", "replace"))
        sys.stdout.write(text if text.endswith("\n") or not text else f"{text}\n")
        return int(ExitCode.DONE)

    @cached_property
    def _service_index(self) -> ServiceIndex:
        from opensvc_hb.agent.service.relations import ServiceIndex

        return ServiceIndex(self.loader)

    def _validate_config(self, svcname: str) -> int:
        from opensvc_hb.agent.service.relations import validate_with_relations

        errors, notices = validate_with_relations(self._service_index, svcname)
        if self.line.has("format"):
            self.documents[svcname] = {"errors": list(map(str, errors)), "notices": list(map(str, notices))}
        else:
            sys.stderr.write("".join(f"{error}\n" for error in errors[:VALIDATE_LINES_MAX]))
            if len(errors) > VALIDATE_LINES_MAX:
                sys.stderr.write(f"{svcname}: and {len(errors) - VALIDATE_LINES_MAX} more errors\n")
            sys.stderr.write("".join(f"{notice} (notice)\n" for notice in notices))
            if not errors:
                sys.stdout.write(f"{svcname}: valid\n")
        return int(ExitCode.FAILED if errors else ExitCode.DONE)

    def _freeze_or_thaw(self, svcname: str) -> int:
        from opensvc_hb.agent.support import frozen

        service_file(self.loader.root, svcname)
        if self.line.has("dry-run"):
            self.loader.log(svcname).info(self.line.action)
        elif self.line.action == "freeze":
            frozen.freeze(self.loader.root, svcname)
        else:
            from opensvc_hb.linux.tracking import mount_flag

            mounting_node = mount_flag.mounting_node(self.loader.root, svcname)
            if mounting_node and not self.line.has("force"):
                refusal = mount_flag.mounted_text(svcname, mounting_node)
                self.loader.log(svcname).error(f"{refusal}; only if {mounting_node} is powered off: --force")
                return int(ExitCode.FAILED)
            frozen.thaw(self.loader.root, svcname)
        return int(ExitCode.DONE)

    def _print_frozen(self, svcname: str) -> int:
        from opensvc_hb.agent.support import frozen

        service_file(self.loader.root, svcname)
        return int(frozen.is_frozen(self.loader.root, svcname))


def _print_keywords(loader: Loader, cmdline: CommandLine) -> int:
    """Print every keyword, or only the keywords of the named sections."""
    import json
    import shutil

    from opensvc_hb.cli import keywords_text

    tables, problems = keywords_text.all_tables(loader.finder)
    section = cmdline.action[len(KEYWORDS_ACTION) :].strip("_")
    selected_tables = keywords_text.select_tables(tables, section)
    if not selected_tables:
        known_sections = sorted({name for table in tables for name in table.names if "." not in name})
        problems.append(f"no section '{section}' (have {', '.join(known_sections)})")
    if cmdline.has("format"):
        sys.stdout.write(json.dumps(keywords_text.keywords_document(selected_tables), indent=4) + "\n")
    else:
        columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else 0
        sys.stdout.write(keywords_text.keywords_text(selected_tables, columns))
    sys.stderr.write("".join(f"{problem}\n" for problem in problems))
    return int(ExitCode.FAILED if problems else ExitCode.DONE)


def command() -> NoReturn:
    run_and_exit_fast(main)


if __name__ == "__main__":
    command()
