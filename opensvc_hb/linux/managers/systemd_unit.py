"""Interprets the states of a unit of systemd's, and stops it without a deadlock.

As root, `systemctl` needs no D-Bus daemon. A query is repeated if systemd has just re-executed itself (seen
with 252 and 257).
systemd runs its jobs only while no request waits. So an order waits for its job's end, and polls nothing.
The starts and stops of many services also take turns (`turn_at_systemd`).
Normally a stop job makes systemd refuse any start that is ordered during it. But at shutdown the units of
services are stopped after our daemon: an ordinary stop would wait for the daemon, and the daemon for the
stop. So dependencies are ignored then, and the dependent units are named explicitly. Runs in: the process of
an action, or of a question.
"""

import contextlib
import math
import os
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from opensvc_hb.errors import HbError, TimedOutError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.locks import lock_if_possible
from opensvc_hb.linux.managers import external_manager, unit_ends, unit_groups
from opensvc_hb.linux.managers.external_manager import ManagerError, ManagerReply, ReportedState
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import Process
from opensvc_hb.node.ownership import UNIT_SUFFIXES

OUR_UNIT = "opensvc-hb.service"
SYSTEMD_ITSELF = "init.scope"  # the unit of process 1, which each node has
# The unit that is stopped first at a halt, and waits until our daemon has handed the services over.
HANDOVER_UNIT = "opensvc-handover.service"
QUERY_LIMIT_S = 3.0
ORDER_LIMIT_S = 10.0  # the limit for a systemctl call that does not wait for its job; a reload may delay it
RELOAD_LIMIT_S = 60.0  # systemd answers nothing while it reloads, which takes long on a node that boots
PATIENT_POLL_S = 60.0  # a start without a limit of ours asks this often whether systemd still works on it
_TURN_WAIT_MAX_S = 120.0
_BUSY_WAIT_MAX_S = 1.0  # systemd may have other work, as at a boot
_BUSY_POLL_S = 0.003
# The wait after starting a unit of Type=simple, to notice a program that exits at once.
SETTLE_S = 0.1
_RETRY_PAUSES_S = (0.2, 0.8)  # pauses before retries: systemd re-executes itself quickly
_PATIENT_PAUSE_S = 1.0  # with a shorter RestartSec=, a unit that fails at once soon reaches its start limit
QUERIES_S = 15.0  # enough time for four state queries and the pauses between them

# The results of a failed unit whose names do not explain them.
_MEANING_OF_RESULT = {
    "protocol": "its program wrote no PID file, or ended before it was ready",
    "resources": "systemd could not prepare its program",
}

_UNSUPPORTED_SUFFIXES = (".mount", ".automount", ".swap", ".target", ".device", ".slice", ".scope")
# When a start was last tried, and when one last began.
_START_TIMESTAMPS = ("ConditionTimestampMonotonic", "InactiveExitTimestampMonotonic")
# systemd sends all properties of a unit whichever are asked for. So one query serves all readers.
_UNIT_PROPERTIES = (
    *("Id", "Type", "LoadState", "ActiveState", "SubState", "Result", "ExecMainStatus"),
    *("StateChangeTimestampMonotonic", "ExecMainStartTimestampMonotonic", *_START_TIMESTAMPS),
    *("UnitFileState", "FragmentPath", "DropInPaths", "NeedDaemonReload", "DefaultDependencies"),
    *("TimeoutStopUSec", "SendSIGKILL", "RemainAfterExit", "Restart", "Job"),
    *("NRestarts", "RestartUSec", "StartLimitIntervalUSec", "CanReload", "ReloadResult"),
    *unit_ends.PROPERTIES,
    # for `unit_graph`
    *("Names", "Documentation", "RequiresMountsFor", "Requires", "Wants", "Upholds", "Triggers", "PartOf"),
    *("RequiredBy", "WantedBy", "BoundBy", "UpheldBy", "TriggeredBy"),
    *("RequisiteOf", "ConsistsOf", "PropagatesStopTo"),
    # for `unit_settings`
    *("ExecStartPre", "ExecStart", "ExecStartPost", "Environment", "EnvironmentFiles"),
    *("StateDirectory", "CacheDirectory", "LogsDirectory", "WorkingDirectory", "RootDirectory", "RootImage"),
    *("User", "Group", "DynamicUser", "PAMName", "InvocationID"),
)
# The directories of unit files, in order of precedence.
UNIT_FOLDERS = (
    *("/etc/systemd/system", "/run/systemd/system", "/run/systemd/generator", "/run/systemd/generator.late"),
    *("/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"),
)
_NAME = re.compile(r"[A-Za-z0-9:_.\\@-]+")  # the characters that systemd.unit(5) allows in a unit name
# A property in `systemctl show`; the words of a command may have line breaks.
_SHOWN_PROPERTY = re.compile(r"^(\w+)=(\{ path=(?s:.*?) ; status=\S+ \}$|.*)", re.MULTILINE)
_TRIGGER_SETTING = re.compile(r"^\s*(Accept|Unit|Service)\s*=[ \t]*(\S*)", re.MULTILINE)
_TIME_SPAN = re.compile(r"([\d.]+)(y|month|w|d|h|min|s|ms|us)\b")
_SECONDS_PER_UNIT = {"y": 31557600, "month": 2629800, "w": 604800, "d": 86400, "h": 3600, "min": 60, "s": 1}
_LOAD_ERRORS = {
    "not-found": "is not on this node: install its package",
    "masked": "is masked on this node",
    "bad-setting": "has a file that systemd refuses: systemd-analyze verify {name}",
    "error": "has a file that systemd cannot read: systemctl status {name}",
}


Run = Callable[[Sequence[str], float], CommandResult]  # runs a command with a time limit; raises HbError


def unit_name(text: str) -> str:
    """Return the full name of a unit; raises ValueError if the unit cannot be a resource."""
    name = text if text.endswith((*UNIT_SUFFIXES, *_UNSUPPORTED_SUFFIXES)) else f"{text}.service"
    if not name.endswith(UNIT_SUFFIXES):
        suffixes_text = ", ".join(UNIT_SUFFIXES)
        hint = ": a file system is [fs#N]" if name.endswith(".mount") else ""
        hint = ": name each of its units in a section of its own" if name.endswith(".target") else hint
        raise ValueError(f"'{text}' is no unit that can be started and stopped here ({suffixes_text}){hint}")
    if name == OUR_UNIT:
        raise ValueError(f"'{text}' starts the services, and is none")
    # Only plain names pass, because a glob would make systemctl stop many units.
    if not _NAME.fullmatch(name) or name.startswith((".", "-")) or name.partition(".")[0].endswith("@"):
        raise ValueError(f"'{text}' is not the name of one unit, as `systemctl list-units` has it")
    return name


def unit_and_triggered(name: str, folders: Sequence[str] = UNIT_FOLDERS) -> tuple[str, ...]:
    """Return a unit's name and that of the unit it triggers; for an Accept=yes socket, the template."""
    stem, _, unit_type = name.rpartition(".")
    if unit_type in ("service", "target"):
        return (name,)
    properties = dict(_TRIGGER_SETTING.findall(unit_text(name, folders)))
    prefix, _, instance = stem.partition("@")
    if properties.get("Accept", "").lower() in ("yes", "true", "on", "1"):
        return (name, f"{prefix}@.service")
    activated = properties.get("Unit") or properties.get("Service") or f"{stem}.service"
    for spec, value in (("%i", instance), ("%I", instance), ("%p", prefix), ("%P", prefix), ("%N", stem)):
        activated = activated.replace(spec, value)
    return (name, activated) if activated.endswith(UNIT_SUFFIXES) and _NAME.fullmatch(activated) else (name,)


def paths_of_unit(name: str, folders: Sequence[str] = UNIT_FOLDERS, with_ours: bool = True) -> list[str]:
    """Return a unit's file, followed by its drop-ins."""
    paths = _unit_files(name, folders)[:1]
    for folder in reversed(folders):
        for file_name in _file_names(name):
            drop_ins = f"{folder}/{file_name}.d"
            paths += [
                f"{drop_ins}/{entry}" for entry in sorted(names_in(drop_ins)) if entry.endswith(".conf")
            ]
    return [path for path in paths if with_ours or "opensvc-hb" not in Path(path).name]


def is_linked_to_target(name: str, folder: str) -> bool:
    """Tell whether a directory of unit files lets a target pull in a unit, without asking systemd."""
    targets = (entry for entry in names_in(folder) if entry.endswith(".target.wants"))
    return any(os.path.lexists(f"{folder}/{target}/{name}") for target in targets)


def unit_text(name: str, folders: Sequence[str] = UNIT_FOLDERS) -> str:
    file_texts = []
    for file_path in paths_of_unit(name, folders):
        with contextlib.suppress(OSError):
            file_texts.append(Path(file_path).read_text(encoding="utf-8", errors="replace"))
    return "\n".join(file_texts)


def _file_names(name: str) -> tuple[str, ...]:
    """Return the file names that define a unit: its own and, for an instance, its template's."""
    stem, at_sign, _ = name.partition("@")
    return (name, f"{stem}@{name[name.rindex('.') :]}") if at_sign else (name,)


def _unit_files(name: str, folders: Sequence[str]) -> list[str]:
    paths = []
    for file_name in _file_names(name):
        for folder in folders:
            paths.append(f"{folder}/{file_name}")
    return [path for path in paths if os.path.lexists(path)]  # a dangling link counts too


class Unit(external_manager.ExternallyManaged):
    """A unit of the system's."""

    awaits_stop = True

    def __init__(self, name: str, run: Run) -> None:
        self.name = name
        self.starting_limit_s = math.inf  # a unit that has been starting for longer counts as down
        # If set, only the unit's own time limit ends a start; this is called now and then during the wait.
        self.on_slow_start: Callable[[], None] | None = None
        self.on_answer: Callable[[Mapping[str, str]], None] = lambda _properties: None
        self.known_state: Callable[[], Mapping[str, str] | None] = lambda: None  # saves a query
        self._run_tool = run
        self._last_properties: Mapping[str, str] = {}  # empty if the last query has failed
        self.is_active = False  # True if the last query found the unit active, starting or stopping
        self.is_alone = False  # if set, its start and its stop start and stop no other unit
        self.names = unit_and_triggered(self.name)  # this unit, and the unit that it triggers

    def query(self) -> ManagerReply:
        try:
            properties = self._query_properties()
        except HbError as error:
            return ManagerReply(ReportedState.UNKNOWN, str(error))
        reply = reply_from(properties, time.clock_gettime(time.CLOCK_MONOTONIC), self.starting_limit_s)
        return reply._replace(is_by_hand=reply.is_stopping and self.end is unit_ends.End.ORDERED)

    def processes(self) -> tuple[Process, ...]:
        processes: list[Process] = []
        for unit in self.names:
            processes += unit_groups.processes_of(unit)
        return tuple(processes)

    @property
    def has_answered(self) -> bool:
        """Whether systemd has answered the last query."""
        return bool(self._last_properties)

    @property
    def last_properties(self) -> Mapping[str, str]:
        """The properties of the last query; empty if it has failed."""
        return self._last_properties

    @property
    def end(self) -> unit_ends.End | None:
        """How the last query found the unit's run ended, or ending; None while it runs, or is unknown."""
        return unit_ends.end_of(self._last_properties, self._last_job)

    @property
    def was_stopped(self) -> bool:
        """Whether the last query found the unit stopped, and not by a failure."""
        return not self.is_active and self.end in (unit_ends.End.ORDERED, unit_ends.End.CLEAN)

    def _last_job(self) -> str:
        jobs = self.journal_values("JOB_TYPE", ("start", "stop"), count=1)
        return jobs[0] if jobs else ""

    def journal_values(self, field: str, values: Sequence[str], count: int) -> list[str]:
        """Return a field of systemd's last entries about the unit that have one of these values."""
        options = ("--quiet", "--boot", f"--lines={count}", "--output=cat", f"--output-fields={field}")
        matches = ("_PID=1", f"UNIT={self.name}", *(f"{field}={value}" for value in values))
        with contextlib.suppress(HbError):  # a node may have no journal
            return self._run_tool(["journalctl", *options, *matches], QUERY_LIMIT_S).stdout.split()
        return []

    def is_coming_up(self) -> bool:
        return self._last_properties.get("ActiveState") == "activating"

    @property
    def restart_count(self) -> int | None:
        """How often systemd has restarted the unit since it was last started; None if systemd never does."""
        count = self._last_properties.get("NRestarts", "")
        return int(count) if count.isdigit() and self._last_properties.get("Restart") != "no" else None

    def was_restarted_within(self, seconds: float) -> bool:
        """Tell whether the unit is active, after a restart by systemd in the last `seconds`."""
        properties = self._last_properties
        is_recent = _state_age_s(properties, time.clock_gettime(time.CLOCK_MONOTONIC)) < seconds
        return bool(self.restart_count) and properties["ActiveState"] == "active" and is_recent

    def keeps_trying(self) -> bool:
        """Tell whether systemd is about to restart the unit, and will not give up within moments."""
        if not self.query().is_restarting:
            return False
        properties = self._last_properties
        has_limit = properties.get("StartLimitIntervalUSec") != "0"
        return not has_limit or timespan_s(properties.get("RestartUSec", "")) >= _PATIENT_PAUSE_S

    def has_ended(self) -> bool:
        """Tell whether the unit is down, and systemd is neither starting it nor about to."""
        is_down = self.query().state is ReportedState.DOWN
        return is_down and not self.is_active and not self._last_properties.get("Job")

    def properties(self, limit_s: float = QUERY_LIMIT_S) -> Mapping[str, str]:
        """Return the properties of this unit; raises HbError after retries."""
        for pause_s in _RETRY_PAUSES_S:
            try:
                return self._query_properties(limit_s)
            except ManagerError:
                time.sleep(pause_s)
        return self._query_properties(limit_s)

    def _query_properties(self, limit_s: float = QUERY_LIMIT_S) -> Mapping[str, str]:
        self._last_properties = {}
        properties = self.known_state() or self._show(limit_s)
        self._last_properties = properties
        self.is_active = properties["ActiveState"] not in ("inactive", "failed")
        self.on_answer(properties)
        return properties

    def _show(self, limit_s: float) -> Mapping[str, str]:
        reply = self._run_tool(show_argv(self.name), limit_s)
        properties = parse_properties(unit_blocks(reply.stdout)[0])
        if reply.status != 0 or not properties.get("ActiveState"):
            raise ManagerError(f"systemd does not answer: {_output(reply) or f'exit status {reply.status}'}")
        return properties

    def require_loadable(self) -> Mapping[str, str]:
        """Return the properties of the last query; raises CannotStartError if the unit is not loadable."""
        properties = self._last_properties or self.properties(RELOAD_LIMIT_S)
        problem_text = load_error(self.name, properties)
        if problem_text:
            raise external_manager.CannotStartError(problem_text)
        return properties

    def order_start(self, limit_s: float) -> None:
        """Start the unit, after resetting its failed state so that systemd's start limit is cleared."""
        if needs_reset(self._last_properties, time.clock_gettime(time.CLOCK_MONOTONIC)):
            self._run_tool(["systemctl", "reset-failed", "--", self.name], RELOAD_LIMIT_S)
        result = self._await_start(limit_s)
        if result.status != 0:
            raise ManagerError(f"systemctl start {self.name}: {self.failure_reason(result)}")
        if self._last_properties.get("Type") == "simple":
            time.sleep(SETTLE_S)

    def _await_start(self, limit_s: float) -> CommandResult:
        options = ["--job-mode=ignore-requirements"] if self.is_alone else []
        argv = ["systemctl", "start", *options, "--", self.name]
        if self.on_slow_start is None:
            return self._run_tool(argv, limit_s)
        while True:
            try:
                return self._run_tool(argv, PATIENT_POLL_S)  # a repeated order joins the running job
            except TimedOutError:
                properties = self.properties(RELOAD_LIMIT_S)
                if not properties.get("Job") and properties["ActiveState"] != "active":
                    raise
                self.on_slow_start()

    def order_stop(self) -> None:
        self._run_stop(("--no-block",), ORDER_LIMIT_S)

    def await_stop(self, limit_s: float) -> None:
        self._run_stop((), limit_s)

    def _run_stop(self, options: Sequence[str], limit_s: float) -> None:
        """Stop the unit, and the units that would start it again."""
        properties = self._last_properties or self.properties()
        names = [name.replace("@.", "@*.") for name in self.names]  # the glob matches all template instances
        names += properties.get("TriggeredBy", "").split()
        job_mode = "ignore-requirements" if self.is_alone else "replace-irreversibly"
        if self._is_halting(properties):
            job_mode = "ignore-dependencies"
            dependents = " ".join(properties.get(key, "") for key in ("RequiredBy", "BoundBy", "ConsistsOf"))
            names += [name for name in dependents.split() if name.endswith(UNIT_SUFFIXES)]
        argv = ["systemctl", "stop", *options, f"--job-mode={job_mode}", "--", *dict.fromkeys(names)]
        self._last_properties = {}
        result = self._run_tool(argv, limit_s)
        if result.status != 0:
            raise ManagerError(f"{' '.join(argv)}: {_output(result)}")

    def _is_halting(self, properties: Mapping[str, str]) -> bool:
        """A halt gives a job to each active unit that has the default dependencies."""
        is_ordinary = properties["ActiveState"] == "active" and properties.get("DefaultDependencies") == "yes"
        if is_ordinary and not properties.get("Job"):
            return False
        return self._run_tool(["systemctl", "is-system-running"], QUERY_LIMIT_S).stdout.strip() == "stopping"

    def failure_reason(self, start_result: CommandResult) -> str:
        try:
            properties = self.properties()
        except HbError:
            return _output(start_result)
        unit_result = properties.get("Result", "")
        if unit_result in ("", "success"):
            return _output(start_result)
        reason = f"it failed with the result '{unit_result}'"
        if unit_result in _MEANING_OF_RESULT:
            reason += f" ({_MEANING_OF_RESULT[unit_result]})"
        exit_status = properties.get("ExecMainStatus", "0")
        if unit_result == "exit-code" and exit_status != "0":  # 0: not the main program, but another failed
            reason += f" (exit status {exit_status})"
        return f"{reason}; see: journalctl -u {self.name}"

    def last_failure(self, within_s: float) -> str | None:
        """Say where to look if the program has failed, or systemd has restarted it within `within_s`."""
        properties = self._last_properties
        has_failed = properties.get("ActiveState") == "failed" or properties.get("SubState") == "auto-restart"
        return f"see journalctl -u {self.name}" if has_failed or self.was_restarted_within(within_s) else None


@contextlib.contextmanager
def turn_at_systemd(runtime_dir: str, patience_s: float) -> Iterator[None]:
    """Hold a turn for the query before an order. It begins when systemd has caught up with earlier orders.

    On a loaded node, a hundred clients at once would leave systemd no processor, and their queries would time
    out. A unit that is slow by itself delays nobody. After `patience_s`, the query goes without a turn.
    """
    with lock_if_possible(Path(runtime_dir, "systemd.lock"), min(patience_s, _TURN_WAIT_MAX_S)):
        wait_until(_is_systemd_asleep, min(patience_s / 4, _BUSY_WAIT_MAX_S), _BUSY_POLL_S)
        yield


def _is_systemd_asleep() -> bool:
    return not text_of("/proc/1/stat").rpartition(") ")[2].startswith("R")


def show_argv(*names: str) -> Sequence[str]:
    return ["systemctl", "show", f"--property={','.join(_UNIT_PROPERTIES)}", "--", *names]


def _state_age_s(properties: Mapping[str, str], now_s: float) -> float:
    return now_s - int(properties.get("StateChangeTimestampMonotonic") or 0) / 1e6


def reply_from(
    properties: Mapping[str, str], now_s: float, starting_limit_s: float = math.inf
) -> ManagerReply:
    """Convert systemd's properties of a unit into a state; `now_s` is in CLOCK_MONOTONIC."""
    state = properties.get("ActiveState", "")
    phase = properties.get("SubState", "")
    if state in ("active", "reloading", "refreshing"):
        return ManagerReply(ReportedState.UP, "" if state == "active" else f"systemd calls it {state}")
    if state == "deactivating":
        return ManagerReply(ReportedState.UP, f"it is stopping ({phase})", is_stopping=True)
    if state == "activating":
        if phase == "auto-restart":
            return ManagerReply(ReportedState.DOWN, "systemd is about to start it again", is_restarting=True)
        elapsed_s = _state_age_s(properties, now_s)
        if elapsed_s > starting_limit_s:
            return ManagerReply(ReportedState.DOWN, f"it has been starting for {elapsed_s:.0f} s ({phase})")
        return ManagerReply(ReportedState.UNKNOWN, f"it is starting ({phase})")
    if state in ("inactive", "failed"):
        reason = "" if state == "inactive" else f"it has failed ({properties.get('Result', '')})"
        return ManagerReply(ReportedState.DOWN, reason)
    return ManagerReply(ReportedState.UNKNOWN, f"systemd calls it {state or 'nothing'}")


def needs_reset(properties: Mapping[str, str], now_s: float) -> bool:
    """Tell whether a unit may have a failure or recent starts that count against its next start."""
    is_complete = all(map(properties.get, (*_START_TIMESTAMPS, "StartLimitIntervalUSec")))
    if not is_complete or properties.get("ActiveState") != "inactive":
        return True
    tried_at_s = max(int(properties[key]) for key in _START_TIMESTAMPS) / 1e6
    counted_s = timespan_s(properties["StartLimitIntervalUSec"]) + 1.0  # `timespan_s` drops milliseconds
    return tried_at_s > 0 and now_s - tried_at_s <= counted_s


def load_problem(name: str, properties: Mapping[str, str]) -> tuple[str, str] | None:
    """Return why a unit cannot be used, and the command that repairs it, if there is one."""
    state = properties.get("LoadState", "")
    if state in _LOAD_ERRORS:
        fix = f"systemctl unmask {name}" if state == "masked" else ""
        return f"{name} {_LOAD_ERRORS[state].format(name=name)}", fix
    canonical_name = properties.get("Id") or name
    return None if canonical_name == name else (f"{name} is another name of {canonical_name}: write that", "")


def load_error(name: str, properties: Mapping[str, str]) -> str:
    problem = load_problem(name, properties)
    return "" if problem is None else ": ".join(filter(None, problem))


def file_state(name: str, folders: Sequence[str] = UNIT_FOLDERS) -> str:
    """Return the `LoadState` that a unit's file shows, without asking systemd."""
    for path in _unit_files(name, folders):
        return "masked" if os.path.realpath(path) == os.devnull else "loaded"
    return "not-found"


def file_error(name: str, folders: Sequence[str] = UNIT_FOLDERS) -> str:
    """Return a message if a unit's file is missing or masked, without asking systemd; otherwise ""."""
    return load_error(name, {"LoadState": file_state(name, folders)})


def timespan_s(text: str) -> float:
    """Convert a systemd time span, such as `1min 30s` or `infinity`, to seconds."""
    if text == "infinity":
        return math.inf
    return sum(float(amount) * _SECONDS_PER_UNIT.get(unit, 0.0) for amount, unit in _TIME_SPAN.findall(text))


def parse_properties(show_output: str) -> dict[str, str]:
    """Parse the properties of one unit; one with several values, as `ExecStart`, has a line for each."""
    properties: dict[str, str] = {}
    for match in _SHOWN_PROPERTY.finditer(show_output):
        key, value = match.groups()
        properties[key] = f"{properties[key]}\n{value}" if key in properties else value
    return properties


def unit_blocks(show_output: str) -> list[str]:
    """Split the output of `systemctl show` at the empty lines between units."""
    one_line_each = _SHOWN_PROPERTY.sub(lambda match: match[0].replace("\n", " "), show_output)
    return one_line_each.strip().split("\n\n")


def parse_units(show_output: str) -> dict[str, dict[str, str]]:
    """Parse the output of `systemctl show` into the properties of each unit, by `Id`."""
    units = (parse_properties(block) for block in unit_blocks(show_output))
    return {unit.get("Id", ""): unit for unit in units}


def _output(command_result: CommandResult) -> str:
    return " ".join((command_result.stderr or command_result.stdout).split())
