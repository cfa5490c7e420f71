"""`openha ps` and `ez_ps`: a line for each link and one for the monitor, in the columns of ps.

OpenHA runs a process for each of them; here they are threads of one daemon. Each has the name that OpenHA's
operators look for (heartd sends, heartc listens, nmond decides), with the thread's own ID, state and
processor time.
"""

import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.cli.openha.console import DaemonQuery
from opensvc_hb.client import DaemonError, is_locked
from opensvc_hb.core.model.config import LinkType
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import LinkStatus

PS_HEADER = "UID          PID    PPID  C STIME TTY          TIME CMD"
BINARIES_DIR = "/usr/lib/openha/bin"  # where OpenHA's FHS packages have their programs; EZ_BIN overrides
QUERY_LIMIT_S = 2.0
_SIGN_BY_ROLE = {"sender": ">", "listener": "<"}
_PROGRAM_BY_ROLE = {"sender": "heartd", "listener": "heartc"}
# The suffix of OpenHA's program name, by link type.
_TYPE_SUFFIXES = {kind.value: f"_{kind.value}" for kind in LinkType} | {"net": "", "disk": "_raw"}
_THREAD_NAME_BYTES = 15


@dataclass(frozen=True)
class ThreadInfo:
    """What the kernel says of one thread."""

    thread_id: int  # the kernel's thread id; equal to the pid for the main thread
    name: str
    state: str  # the state letter of ps, followed by `<` if the priority is raised
    cpu_s: float  # processor time used
    began_at: float  # when the thread started, in seconds since 1970


@dataclass(frozen=True)
class DaemonInfo:
    """The daemon's process and its threads, in the order in which they were made."""

    pid: int
    parent: int
    user: str
    terminal: str
    age_s: float  # seconds since the process started
    # the process's resident and virtual memory size
    rss_bytes: int
    vsz_bytes: int
    memory_percent: float  # percent of the machine's memory
    threads: tuple[ThreadInfo, ...]


def daemon_pid(root: Root) -> int | None:
    """Return the process of a root's daemon, None when none runs."""
    pid_text = bytes_of(root.lock).decode("ascii", "replace").strip() if is_locked(str(root.lock)) else ""
    return int(pid_text) if pid_text.isdigit() else None


def daemon_facts(pid: int) -> DaemonInfo | None:
    """Return the kernel's facts about the daemon; None if it has just ended."""
    import psutil

    try:
        process = psutil.Process(pid)
        memory_info = process.memory_info()
        booted_at = psutil.boot_time()
        threads = [_thread_facts(pid, thread.id, booted_at) for thread in process.threads()]
        return DaemonInfo(
            pid=pid,
            parent=process.ppid(),
            user=process.username(),
            terminal=(process.terminal() or "?").replace("/dev/", ""),
            age_s=max(0.0, boottime() - (process.create_time() - booted_at)),
            rss_bytes=memory_info.rss,
            vsz_bytes=memory_info.vms,
            memory_percent=process.memory_percent(),
            threads=tuple(
                sorted(
                    (thread for thread in threads if thread is not None), key=lambda thread: thread.thread_id
                )
            ),
        )
    except (psutil.Error, OSError):
        return None


def _thread_facts(pid: int, thread_id: int, booted_at: float) -> ThreadInfo | None:
    """Return the facts in /proc (proc(5), stat) about a thread; None if it has just ended."""
    task_dir = Path(f"/proc/{pid}/task/{thread_id}")
    try:
        name = (task_dir / "comm").read_text(errors="replace").rstrip("\n")
        stat = (task_dir / "stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    ticks_per_s = os.sysconf("SC_CLK_TCK")
    is_high_priority = int(stat[16]) < 0 or int(stat[15]) < 0  # nice below 0, or a real-time priority
    return ThreadInfo(
        thread_id=thread_id,
        name=name,
        state=stat[0].decode() + ("<" if is_high_priority else ""),
        cpu_s=(int(stat[11]) + int(stat[12])) / ticks_per_s,
        began_at=booted_at + int(stat[19]) / ticks_per_s,
    )


def thread_name(link: LinkStatus) -> str:
    """Return the kernel's name for a link's thread."""
    name = f"{link['type']}{_SIGN_BY_ROLE[link['role']]}{Path(link['device']).name}"
    return name.encode()[:_THREAD_NAME_BYTES].decode(errors="replace")


def program_command(link: LinkStatus) -> str:
    """Return OpenHA's program and arguments for a link."""
    argv = [_PROGRAM_BY_ROLE[link["role"]] + _TYPE_SUFFIXES[link["type"]], link["device"], link["address"]]
    argv += [str(link["port"])] if link["port"] else []
    argv += [f"{link['timeout_s']:g}"] if link["role"] == "listener" else []
    return " ".join(argv)


def named_threads(
    threads: Sequence[ThreadInfo], pid: int, links: Sequence[LinkStatus]
) -> list[tuple[ThreadInfo, str]]:
    """Return the links' threads, then the monitor's thread, each with the command to show for it."""
    # The kernel truncates thread names, so two links may share one; their threads were created in the order
    # of the monitor file. A link that the daemon did not report is shown by its thread's name.
    unmatched_links: list[LinkStatus] = list(links)
    thread_names = []
    for thread in threads:
        if thread.thread_id == pid or not _is_link_thread(thread.name):
            continue
        link = next((link for link in unmatched_links if thread_name(link) == thread.name), None)
        if link is not None:
            unmatched_links.remove(link)
        thread_names.append((thread, program_command(link) if link is not None else thread.name))
    return thread_names + [(thread, "nmond") for thread in threads if thread.thread_id == pid]


def _is_link_thread(name: str) -> bool:
    return any(name.startswith(f"{kind}{sign}") for kind in _TYPE_SUFFIXES for sign in _SIGN_BY_ROLE.values())


def ps_ef_lines(daemon: DaemonInfo, links: Sequence[LinkStatus], binaries_dir: str) -> list[str]:
    """Return lines in the columns of `ps -ef`, without their header."""
    lines = []
    for thread, command in named_threads(daemon.threads, daemon.pid, links):
        cpu_percent = _cpu_percent(thread, daemon.age_s)
        hours, seconds = divmod(int(thread.cpu_s), 3600)
        cpu_time = f"{hours:02d}:{seconds // 60:02d}:{seconds % 60:02d}"
        lines.append(
            f"{daemon.user:<8.8} {thread.thread_id:>7} {daemon.parent:>7} {int(cpu_percent):>2} "
            f"{_stime_text(thread, daemon.age_s):<5} {daemon.terminal:<8} {cpu_time} {binaries_dir}/{command}"
        )
    return lines


def ps_aux_lines(daemon: DaemonInfo, links: Sequence[LinkStatus], binaries_dir: str) -> list[str]:
    """Return lines in the columns of `ps auxww`, without a header."""
    lines = []
    for thread, command in named_threads(daemon.threads, daemon.pid, links):
        minutes, seconds = divmod(int(thread.cpu_s), 60)
        lines.append(
            f"{daemon.user:<8.8} {thread.thread_id:>7} {_cpu_percent(thread, daemon.age_s):>4.1f} "
            f"{daemon.memory_percent:>4.1f} {daemon.vsz_bytes // 1024:>6} {daemon.rss_bytes // 1024:>5} "
            f"{daemon.terminal:<8} {thread.state:<4} {_stime_text(thread, daemon.age_s):<5} "
            f"{f'{minutes}:{seconds:02d}':>6} {binaries_dir}/{command}"
        )
    return lines


def _cpu_percent(thread: ThreadInfo, age_s: float) -> float:
    return 100 * thread.cpu_s / age_s if age_s > 0 else 0.0


def _stime_text(thread: ThreadInfo, age_s: float) -> str:
    """Format a thread's start as ps does: the time if it is less than a day ago, else the date."""
    start_time = time.localtime(thread.began_at)
    return time.strftime("%H:%M" if age_s < 86400 else "%b%d", start_time)


def query_links(ask_daemon: DaemonQuery) -> Sequence[LinkStatus]:
    """Return the daemon's links; () if the daemon does not answer in time."""
    try:
        answer = ask_daemon({"request": "status"}, QUERY_LIMIT_S)
    except DaemonError:
        return ()
    return answer["status"]["links"] if answer.get("ok") else ()


def binaries_directory(environment: Mapping[str, str] = os.environ) -> str:
    return environment.get("EZ_BIN") or BINARIES_DIR
