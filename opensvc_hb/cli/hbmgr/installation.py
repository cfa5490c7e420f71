"""Keeps the system's files for an installation with pip: `hbmgr install`, `uninstall` and `check`.

The list of files is `data_files` of setup.cfg, as pip has recorded it: the environment's `lib` goes to /etc,
its `bin` and `share` to /usr/local. Digests tell a file that we wrote from one that the administrator edited.
"""

import argparse
import contextlib
import hashlib
import os
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.resource_file import OUR_HANDLER
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.mount_points import BOOT_RULES
from opensvc_hb.agent.service.writable_programs import writable_warning
from opensvc_hb.cli.hbmgr.agent_driver import has_our_driver
from opensvc_hb.cli.hbmgr.arguments import Command
from opensvc_hb.cli.hbmgr.drop_in import reload_systemd
from opensvc_hb.cli.hbmgr.status.waiting import downtime_warnings
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.client import is_locked
from opensvc_hb.core.model.states import RUNNING, State
from opensvc_hb.daemon.store.spare import STORE_NAME, read_newest_state
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import is_run_by_systemd, text_of
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.tracking.started_flag import started_services
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, has_package, query_status
from opensvc_hb.node.finding.record import WARNING, Finding
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root

Content = bytes | Path | None  # a file's data, a link's target, or no file

SITE_FOLDER = Path(__file__).resolve().parents[3]
SHIPPED = SITE_FOLDER / "opensvc_hb/conf_d"
HBMGR = (sys.executable, "-m", "opensvc_hb.cli.hbmgr")
UNITS = "etc/systemd/system"
SHARE = "usr/local/share"
RECORD = f"{SHARE}/opensvc-hb/installed"  # a digest and a path for each file of the last installation
DAEMON = "opensvc-hb.service"
WEB = "opensvc-hb-web.service"
TIMER = "opensvc-hb-sync.timer"
GUARDIAN_END_S = 10.0  # a guardian without services ends soon after its daemon
_EMBEDDED_AGENT_FILE = re.compile(r"svc|all\w*services|opensvc-hb-(boot|sync|agent\.sh)")
_SERVICE_DROP_INS = "*.d/zz-opensvc-hb.conf"
# The links that enable our units, the drop-ins of services' units, and the one that keeps OpenHA off.
_LATER_FILES = ("*.wants/opensvc-hb*", _SERVICE_DROP_INS, "opensvc-openha.service.d/opensvc-hb.conf")


class Installation:
    """The system's files, compared with those of the environment that this program runs from."""

    def __init__(self, root: Root, allows_package: bool = False) -> None:
        """Read both; raise Refused unless pip, and only pip, has installed this program."""
        pip_record = next(SITE_FOLDER.glob("opensvc_hb-*.dist-info/RECORD"), None)
        if (has_package(root) and not allows_package) or pip_record is None:
            reason = "the deb or the rpm is installed" if has_package(root) else f"{SITE_FOLDER} is a clone"
            raise Refused(f"this command is only for an installation with pip, but {reason}")
        self._root = root
        self._units = root.top / UNITS
        self._choice = choose_agent(root)
        self.wanted = dict(self._wanted_files(pip_record))
        if self._choice.agent and self._choice.driver is not Driver.EMBEDDED:  # ours would hide its commands
            for path in list(self.wanted):
                if _EMBEDDED_AGENT_FILE.match(path.name):
                    del self.wanted[path]
        lines = [self._record_line(path, self.wanted[path]) for path in sorted(self.wanted)]
        # The digest of pip's record changes with any module, so each upgrade restarts the daemon.
        self._record = "\n".join([f"# {hashlib.sha256(pip_record.read_bytes()).hexdigest()}", *lines])
        lines += text_of(root.top / RECORD).splitlines()
        self._our_lines = {line for line in lines if line and not line.startswith("#")}
        paths = sorted({root.top / line.partition(" ")[2] for line in self._our_lines})
        self.edited = [path for path in paths if self._is_edited(path)]
        self._replaceable = [path for path in paths if path not in self.edited]
        self.outdated = [path for path in self._replaceable if _read(path) != self.wanted.get(path)]
        self.is_due = bool(self.outdated) or text_of(root.top / RECORD) != self._record

    def install_steps(self) -> Iterator[Step]:
        root = self._root
        units = self._units
        changes = {path: self.wanted.get(path) for path in self.outdated}
        # The settings and the links that enable units are written once; then they are the administrator's.
        if not any(root.hb.glob("*")):
            changes[root.hb / "hb.conf"] = _read(SHIPPED / "hb.conf")
        if not (units / DAEMON).exists():
            changes[units / "multi-user.target.wants" / DAEMON] = units / DAEMON
        has_timer = units / TIMER in self.wanted and units / TIMER not in self.edited
        has_new_timer = has_timer and TIMER not in text_of(root.top / RECORD)
        if has_new_timer:
            changes[units / "timers.target.wants" / TIMER] = units / TIMER
        yield from _file_steps(root, changes)
        if self.is_due and is_run_by_systemd(root.top):
            yield _tool_step("systemd-sysusers opensvc-hb.conf", is_final=False)
            yield _tool_step("systemd-tmpfiles --create opensvc-hb.conf", is_final=False)
            yield _tool_step(f"systemctl try-restart {DAEMON} {WEB}")
            yield from [_tool_step(f"systemctl start {TIMER}")] if has_new_timer else ()
        if self.is_due and (root.var / "openha_tree.json").exists():  # its commands name the interpreter
            yield _tool_step("hbmgr compat install")
        if self.is_due:
            record = {root.top / RECORD: f"{self._record}\n".encode()}
            yield Step(f"list the installed files in /{RECORD}", lambda _session: _write(root, record))
        if self._choice.active and (self.is_due or not has_our_driver(self._choice.active, root)):
            yield _tool_step("hbmgr agent install")

    def removal_steps(self) -> Iterator[Step]:
        root = self._root
        units = self._units
        yield from _leave_steps(root)
        if self._choice.agent and has_our_driver(self._choice.agent, root):
            yield _tool_step("hbmgr agent remove")
        if (root.var / "openha_tree.json").exists():
            yield _tool_step("hbmgr compat remove")
        present_units = " ".join(unit for unit in (DAEMON, WEB, TIMER) if (units / unit).exists())
        if present_units and is_run_by_systemd(root.top):
            yield _tool_step(f"systemctl stop {present_units}")
        later_files = list(root.top.glob(BOOT_RULES.format("*")))
        for pattern in _LATER_FILES:
            later_files.extend(units.glob(pattern))
        yield from _file_steps(root, dict.fromkeys([*later_files, *self._replaceable, root.top / RECORD]))

    def _wanted_files(self, pip_record: Path) -> Iterator[tuple[Path, Content]]:
        names = re.findall(r"^(\.\./[^,]+),sha", text_of(pip_record), re.MULTILINE)  # outside the modules
        sources = [Path(os.path.normpath(SITE_FOLDER / name)) for name in names]
        for source in sources:
            name = os.path.relpath(source, os.path.commonpath(sources))
            path = self._system_path(name)
            if source.suffix == ".links":  # the packages' list of links: a target and a link on each line
                for target, link in map(str.split, text_of(source).splitlines()):
                    yield self._system_path(link), self._system_path(target)
            elif source != path and name != "bin/openha":  # our openha would hide OpenHA's own
                data = re.sub(rb"/usr/bin/(?=hbmgr|all\w*services)", b"/usr/local/bin/", source.read_bytes())
                yield path, source if name.startswith("bin/") else data
        for folder in self._root.top.glob("usr/lib/python3*/*-packages/sos/report/plugins"):
            yield folder / "opensvc_hb.py", SHIPPED / "sos/plugin"

    def _system_path(self, name: str) -> Path:
        is_for_etc = name.startswith("lib/")
        return self._root.top / ("etc" if is_for_etc else "usr/local") / re.sub("^(lib|usr)/", "", name)

    def _record_line(self, path: Path, content: Content) -> str:
        return f"{hashlib.sha256(bytes(content or b'')).hexdigest()} {path.relative_to(self._root.top)}"

    def _is_edited(self, path: Path) -> bool:
        """Tell whether a file is not as we wrote it; documents, and links to commands, are always ours."""
        is_document = path.is_relative_to(self._root.top / SHARE)
        if is_document or (path.parent.name == "bin" and path.is_symlink()) or not os.path.lexists(path):
            return False
        return self._record_line(path, _read(path)) not in self._our_lines


def run_command(options: argparse.Namespace, root: Root) -> ExitCode:
    terminal = Terminal(options)
    is_install = options.command == "install"

    def check_and_act() -> ExitCode:
        installation = Installation(root, allows_package=not is_install and (root.top / RECORD).exists())
        if root.top == Path("/") and os.geteuid() != 0:
            raise Refused(f"{options.command} needs root: put sudo before the command")
        os.umask(0o022)
        os.chdir("/")  # in a clone, `python -m` would run the clone's program
        service_units = sorted(DropIns(str(root.run), run, root.top / UNITS).installed())
        terminal.run_local_steps(
            root, [*(installation.install_steps() if is_install else installation.removal_steps())]
        )
        warnings = [f"{path} was changed here, and is kept" for path in installation.edited]
        if is_install:
            warnings += [finding.line for finding in incomplete_units(root)]
            warnings += filter(None, [writable_warning(str(SHIPPED))])
        if service_units and not is_install and not has_package(root):
            warnings.append(
                "the next boot may start units of former services, even if another node runs them: "
                f"{' '.join(service_units)}. "
                "They would lack their services' disks and addresses, and may start on empty directories. "
                "To prevent that, use systemctl disable; from a Quadlet file, remove [Install]"
            )
        if not is_install and not has_package(root):
            warnings += _replica_warnings(root)
        if terminal.changed and is_locked(str(root.lock)) and not is_run_by_systemd(root.top):
            warnings.append("the daemon still runs the previous program: restart it now")
        lines = [f"warning: {warning}" for warning in warnings if warning]
        terminal.report("\n".join([*lines, "done" if terminal.changed else "nothing to do"]))
        return ExitCode.DONE

    return terminal.run(check_and_act)


def _replica_warnings(root: Root) -> Iterator[str]:
    for path in sorted(root.top.glob("etc/drbd.d/*.res")):
        if OUR_HANDLER.search(text_of(path)):
            remedy = f"Remove fencing and our handlers from {path}, then: drbdadm adjust all"
            yield f"DRBD will not write without the other node. {remedy}"


def outdated_installation(root: Root) -> Iterator[Finding]:
    """Yield a finding if `hbmgr install` is due on a node that has its units from pip."""
    if has_package(root) and (root.top / RECORD).exists():
        units = f"{DAEMON} {TIMER}"
        yield Finding.of("needs-repair/pip-hides-packages", WARNING, subject="installation", units=units)
    with contextlib.suppress(Refused):
        is_installed = (root.top / UNITS / DAEMON).exists() or (root.top / RECORD).exists()
        if not is_installed:
            return
        installation = Installation(root)
        if installation.outdated:
            path = installation.outdated[0]
            yield Finding.of("needs-repair/pip-old-file", WARNING, subject="installation", path=path)
        elif installation.is_due:
            yield Finding.of("needs-repair/pip-old-daemon", WARNING, subject="installation")


def incomplete_units(root: Root) -> Iterator[Finding]:
    """Yield a warning for each of our units in /etc that lacks settings of this release."""
    for shipped in sorted((SHIPPED / "systemd").iterdir()):
        path = root.top / UNITS / shipped.name
        lines = text_of(path).replace("/usr/local/bin/", "/usr/bin/").splitlines()
        settings = re.findall(r"^(?!Description|Documentation)\w+=.*", text_of(shipped), re.MULTILINE)
        missing = "; ".join(setting for setting in settings if setting not in lines)
        if lines and missing:
            command = "systemctl daemon-reload" if has_package(root) else "hbmgr install"
            kind = "needs-repair/unit-lacks-settings"
            finding = Finding.of(kind, WARNING, subject="units", path=path, settings=missing, command=command)
            yield finding.as_advisory()


def _leave_steps(root: Root) -> Iterator[Step]:
    """Yield the step that hands the services over; without it a peer would start those that run here."""
    if is_locked(str(root.lock)):
        lost_services = downtime_warnings(query_status(root), "leave", None)
        if lost_services:
            remedy = "nothing was removed; to accept that: hbmgr leave"
            raise Refused("\n".join([*lost_services, remedy]))
        yield _tool_step("hbmgr leave")
        return
    running = ", ".join(started_services(root))
    if running and not _may_run_on(root):
        remedy = f"to hand over, run systemctl start {DAEMON} and try again. If the daemon cannot start, "
        remedy += "run svcmgr -s SERVICE stop --cluster; the takeover may then take a minute"
        raise Refused(f"nothing was removed: {running} may run here, without the daemon; {remedy}")


def _may_run_on(root: Root) -> bool:
    """Tell whether the daemon has ended with only frozen services, which no node starts or stops."""
    stored = read_newest_state(root.var / STORE_NAME, root.run / STORE_NAME).instances.values()
    if {instance.state for instance in stored if instance.state in RUNNING} != {State.FROZEN_START}:
        return False
    return wait_until(lambda: not is_locked(str(root.guardian_lock)), GUARDIAN_END_S, poll_s=0.1)


def _tool_step(command: str, is_final: bool = True) -> Step:
    program, *arguments = command.split()
    argv = HBMGR if program == "hbmgr" else (program,)

    def run_tool(_session: Session) -> None:
        result = run((*argv, *arguments), COMMAND_LIMIT_S)
        if result.status != 0:
            raise HbError(f"{command}: {result.error_text or result.stdout.strip()}")

    return Step(f"run {command}", run_tool, is_final=is_final)


def _file_steps(root: Root, contents: Mapping[Path, Content]) -> Iterator[Step]:
    """Yield the step that gives files these contents, unless they have them already."""
    before = {path: _read(path) for path in contents if _read(path) != contents[path]}
    shown = [path for path in before if not path.is_relative_to(root.top / SHARE)]
    if before:
        names = (f"\n    {'write' if contents[path] else 'remove'} {path}" for path in shown)
        text = f"change files: {len(before) - len(shown)} in /{SHARE}, {len(shown)} elsewhere"
        yield Step(
            text + "".join(names),
            lambda _session: _write(root, contents),
            lambda _session: _write(root, before),
        )


def _read(path: Path) -> Content:
    return path.readlink() if path.is_symlink() else path.read_bytes() if path.exists() else None


def _write(root: Root, contents: Mapping[Path, Content]) -> None:
    for path, content in contents.items():
        if _read(path) == content:
            continue
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, bytes):
            replace_file(path, content, 0o755 if content.startswith(b"#!") else 0o644)
            continue
        path.unlink(missing_ok=True)
        if content is not None:
            path.symlink_to(content)
        elif "opensvc-hb" in path.parent.parts and not any(path.parent.iterdir()):
            os.removedirs(path.parent)
    reload_systemd(root)


COMMANDS = {"install": Command(run_command), "uninstall": Command(run_command)}
