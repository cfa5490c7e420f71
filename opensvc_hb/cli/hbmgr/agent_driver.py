"""Puts our heartbeat driver into the OpenSVC agent of this node, and takes it out again without a trace.

Agents 1.5 to 1.8 have a driver for OpenHA: a link to ours takes its place, and theirs is kept next to it.
`dpkg-divert` makes upgrades of a Debian package replace the kept one; elsewhere `install` runs again, by the
packages' triggers. Agent 2.1 has no such driver: a file in its Python's site directory loads
`drivers/legacy/opensvc_hb_hook.py`. Its unit waits for the end of the boot, so ours, which is stopped after
it, must wait as well.

A daemon that knows an earlier agent restarts. A record has all changes, and everything may be called again at
any time.
"""

import contextlib
import os
import shlex
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import opensvc_hb
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.installed import renew_unit_scripts
from opensvc_hb.agent.adapters.installed_commands import python_argv
from opensvc_hb.agent.adapters.installed_needs import DRIVER_PY
from opensvc_hb.linux.kernel_files import is_run_by_systemd, text_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.programs import (
    Program,
)
from opensvc_hb.node import installed_agent
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.installed_agent import Family, InstalledAgent, find_agent, last_agent_name
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

LEGACY_DIR = Path(opensvc_hb.__file__).parent / "drivers/legacy"
DICTIONARY = "svcDict"  # the module of agent 1.8 that has its keywords
PTH_FILE_NAME = "opensvc-hb-agent.pth"
BACKUP_SUFFIX = ".opensvc-hb-kept"  # appended to the name of the agent's own driver while ours replaces it
CHANGES_FILE_NAME = "hb.agent-driver"
OWNER = "opensvc-hb"  # the package name that we pass to dpkg-divert
DAEMON_UNIT = "opensvc-hb.service"
AGENTS_UNIT = "opensvc-agent.service"
UP_COMMAND = "usr/bin/allupservices"
_UP_COMMAND_HEADER = "#!/bin/sh\n# Made by hbmgr agent install.\n"
COMMAND_LIMIT_S = 60.0
RESTART_LIMIT_S = 300.0
_DRIVER_TEST_SCRIPT = """
import sys
sys.path.insert(0, sys.argv[1])
import resHbOpenHA
sys.exit(0 if hasattr(resHbOpenHA, "DAEMON") else "it loads its own driver: run hbmgr agent install")
"""
_HOOK_TEST_SCRIPT = """
import sys
sys.path.insert(0, sys.argv[1])
import core.objects.builder, core.objects.svc, core.objects.svcdict
if "hb" not in core.objects.svc.DEFAULT_STATUS_GROUPS:
    sys.exit("it does not know [hb#N]: run hbmgr agent install")
import core.resource, drivers.resource.hb.openha
if not hasattr(core.resource.Resource, "do_action_unasked"):
    sys.exit("its resources do not ask the heartbeat before they start: see docs/2-setup/agents.md")
if core.objects.svcdict.KEYS["hb"].getkey("name", "openha") is None:
    sys.exit("it does not pass on what [hb#N] says: see docs/2-setup/agents.md")
"""


@dataclass(frozen=True)
class DriverChanges:
    """The record of the changes that installing our driver made on this node."""

    path: str  # the symlink to our driver, or our .pth file in Python's site directory
    kept: str = ""  # the backup path of the agent's own driver; "" if there is none
    diverted: bool = False  # True if dpkg-divert moved the agent's own driver aside


def install(root: Root) -> str:
    """Install our driver into the agent; return a one-line summary."""
    # Raises Refused if this agent has no place for the driver, or does not load it; nothing is changed.
    agent = find_agent(root.top)
    try:
        return _install_driver(root, agent)
    finally:
        if (
            agent is not None
            and last_agent_name(root) not in ("", agent.name)
            and is_run_by_systemd(root.top)
        ):
            _run(["systemctl", "try-restart", DAEMON_UNIT], limit_s=RESTART_LIMIT_S)


def _install_driver(root: Root, agent: InstalledAgent | None) -> str:
    old_changes = _changes_file(root).read(None)
    if agent is None:
        remove(root)
        return "no OpenSVC agent is installed: there is nothing to put the driver into"
    if agent.family is Family.OTHER:
        raise Refused(f"{agent.name} is not known here, and was left as it is: see docs/2-setup/agents.md")
    changes = _replace_driver(agent) if agent.family is Family.V1 else _write_site_file(agent)
    if old_changes is not None and old_changes.path != changes.path:  # the previous agent used another path
        _undo_changes(old_changes, agent)
    _changes_file(root).write(changes)
    problem = check(agent)
    if problem:
        remove(root)
        raise Refused(f"{agent.name} does not load our driver, so it was taken out again: {problem}")
    _link_etc_to_agent(root, agent)
    _remove_up_command(root)
    if agent.is_1_8:
        _write_up_command(root, agent)
    summary = f"{agent.name}: our driver for [hb#N] is in {changes.path}"
    return summary + (_restart_agents_daemon(agent) if changes != old_changes else "")


def _restart_agents_daemon(agent: InstalledAgent) -> str:
    """A daemon that began without our driver drops [hb#N] from each status. Its restart stops no service."""
    pid = text_of(agent.var / "osvcd.pid").strip()
    if not pid.isdecimal() or "opensvc" not in text_of(f"/proc/{pid}/cmdline"):
        return ""
    # Without a login, as in an unattended upgrade, `om` would start the new daemon outside its unit.
    is_in_unit = f"/{AGENTS_UNIT}" in text_of(f"/proc/{pid}/cgroup")
    try:
        _run(
            ["systemctl", "restart", AGENTS_UNIT] if is_in_unit else [str(agent.command), "daemon", "restart"]
        )
    except Refused as error:
        return f"; its daemon lacks it ({error}): run om daemon restart"
    return "; its daemon was restarted"


def remove(root: Root) -> str:
    """Remove our driver, even if the agent is gone; return a one-line summary."""
    agent = find_agent(root.top)
    # Our marker says who froze the node; keep it while the node is frozen, for a later install.
    if agent is not None and not agent.node_flag.exists():
        Path(f"{agent.node_flag}{installed_agent.AUTO_SUFFIX}").unlink(missing_ok=True)
    if agent is not None:
        renew_unit_scripts(agent)
    _remove_up_command(root)
    driver_changes = _changes_file(root).read(None) or _find_installed_driver(root)
    if driver_changes is None:
        return "our driver is in no OpenSVC agent"
    _undo_changes(driver_changes, agent)
    _changes_file(root).remove()
    return f"{driver_changes.path}: our driver is gone, and the agent is as it was"


def _undo_changes(edits: DriverChanges, agent: InstalledAgent | None) -> None:
    path = Path(edits.path)
    if path.is_symlink() or path.suffix == ".pth":
        path.unlink(missing_ok=True)
    if edits.diverted:
        _run(["dpkg-divert", "--package", OWNER, "--rename", "--divert", edits.kept, "--remove", edits.path])
    elif edits.kept and Path(edits.kept).exists():
        if agent is None or os.path.lexists(path):
            Path(edits.kept).unlink()  # the backup is obsolete: the agent was removed or upgraded
        else:
            Path(edits.kept).rename(path)
    _remove_byte_code(path)
    _unlink_dictionary(path.parent)
    _remove_empty_dirs(path.parent)


def verify(root: Root) -> str:
    """Check that the agent loads our driver, and return a one-line confirmation."""
    # Raises Refused if the agent does not load our driver.
    agent = find_agent(root.top)
    if agent is None or agent.family is Family.OTHER:
        raise Refused("there is no OpenSVC agent here that could show the heartbeat: see hbmgr agent")
    problem = check(agent)
    if problem:
        raise Refused(f"{agent.name}: {problem}")
    return f"{agent.name} loads our driver for [hb#N]"


def check(agent: InstalledAgent) -> str:
    """Load our driver with the agent's own Python; return the error text, "" on success."""
    test_script = _DRIVER_TEST_SCRIPT if agent.family is Family.V1 else _HOOK_TEST_SCRIPT
    argv = [*python_argv(agent), "-W", "ignore", "-c", test_script, str(agent.library)]
    try:
        process_result = _run(argv, {"PYTHONPATH": f"{agent.tree}:"})
    except Refused as error:
        return str(error)
    return process_result.stderr.strip().partition("\n")[0]


def has_our_driver(agent: InstalledAgent, root: Root) -> bool:
    """Tell whether the file that `install` made is still there; the agent may not load it."""
    if agent.family is Family.V1:
        return (agent.library / DRIVER_PY).is_symlink()
    changes = _changes_file(root).read(None)
    return changes is not None and changes.path.endswith(PTH_FILE_NAME) and Path(changes.path).exists()


# -- agents 1.5 to 1.8 ----------------------------------------------------------------------


def _link_etc_to_agent(root: Root, agent: InstalledAgent) -> None:
    """If the agent keeps its services below /opt, replace `/etc/opensvc` with a link to them.

    Skipped if `/etc/opensvc` has more than `hb_dir`: `hbmgr check` reports that for the operator to resolve.
    """
    etc_dir = root.etc
    hb_dir = root.etc / "hb"
    if etc_dir.is_symlink() or agent.etc == etc_dir or not agent.etc.is_dir():
        return
    if etc_dir.is_dir():
        if set(etc_dir.iterdir()) - {hb_dir} or os.path.lexists(agent.etc / hb_dir.name):
            return
        if hb_dir.is_symlink():
            hb_dir.unlink()  # the daemon recreates the link if needed
        elif hb_dir.is_dir():
            shutil.move(hb_dir, agent.etc / hb_dir.name)
        etc_dir.rmdir()
    etc_dir.symlink_to(os.path.relpath(agent.etc, etc_dir.parent))


def _write_up_command(root: Root, agent: InstalledAgent) -> None:
    """Give agent 1.8 the command `allupservices` of the earlier agents, unless the node has one."""
    path = root.top / UP_COMMAND
    if not os.path.lexists(path) and path.parent.is_dir():
        argv = [*python_argv(agent), str(LEGACY_DIR / "opensvc_hb_up_services.py"), str(agent.command)]
        replace_file(path, f'{_UP_COMMAND_HEADER}exec {shlex.join(argv)} "$@"\n'.encode(), 0o755)


def _remove_up_command(root: Root) -> None:
    if text_of(root.top / UP_COMMAND).startswith(_UP_COMMAND_HEADER):
        (root.top / UP_COMMAND).unlink()


def _replace_driver(agent: InstalledAgent) -> DriverChanges:
    path = agent.library / DRIVER_PY
    backup = path.with_name(path.name + BACKUP_SUFFIX)
    our_driver_path = LEGACY_DIR / DRIVER_PY
    if not os.path.lexists(path) and not backup.exists():
        raise Refused(f"{agent.name} has no {DRIVER_PY} in {agent.library}: it cannot show a heartbeat")
    is_diverted = _is_owned_by_package(path)
    if is_diverted:
        _run(["dpkg-divert", "--package", OWNER, "--rename", "--divert", str(backup), "--add", str(path)])
    elif not path.is_symlink():
        path.replace(backup)
    if not path.is_symlink() or path.readlink() != our_driver_path:
        temp_path = path.with_name(f".{path.name}.new")
        temp_path.unlink(missing_ok=True)
        temp_path.symlink_to(our_driver_path)
        temp_path.replace(path)
    _remove_byte_code(path)
    _unlink_dictionary(agent.library)
    if agent.is_1_8 and (agent.library / f"{DICTIONARY}.py").exists():
        _link_dictionary(agent.library)
    return DriverChanges(str(path), str(backup), is_diverted)


def _link_dictionary(library: Path) -> None:
    """Put a package next to the agent's module of keywords, which loads that module and adds ours."""
    (library / DICTIONARY).mkdir(mode=0o755, exist_ok=True)
    (library / DICTIONARY / "__init__.py").symlink_to(LEGACY_DIR / "opensvc_hb_dictionary.py")


def _unlink_dictionary(library: Path) -> None:
    if (library / DICTIONARY / "__init__.py").is_symlink():
        shutil.rmtree(library / DICTIONARY)


def _is_owned_by_package(path: Path) -> bool:
    """Tell whether dpkg knows the agent's driver as a file of a package, or diverts it already."""
    try:
        _run(["dpkg-query", "--search", str(path)])
    except Refused:
        return False
    return True


def _remove_byte_code(path: Path) -> None:
    """Remove the cached bytecode of the previous driver."""
    stem = path.name.partition(".")[0]
    for pyc_file in (*path.parent.glob(f"{stem}.py[co]"), *path.parent.glob(f"__pycache__/{stem}.*.pyc")):
        with contextlib.suppress(OSError):
            pyc_file.unlink()


def _remove_empty_dirs(directory: Path) -> None:
    """Remove the empty directories of an uninstalled agent, which remained because of our link."""
    cache_dir = directory / "__pycache__"
    if directory.is_dir() and list(directory.iterdir()) == [cache_dir]:
        shutil.rmtree(cache_dir)
    for folder in (directory, directory.parent):
        if folder.name in ("lib", "opensvc"):
            with contextlib.suppress(OSError):
                folder.rmdir()


# -- agent 2.1 ------------------------------------------------------------------------------


def _write_site_file(agent: InstalledAgent) -> DriverChanges:
    """Write the site file that loads our hook, only in the agent's own processes."""
    site_script = "import site, sys; print(sys.version_info[0]); print('\\n'.join(site.getsitepackages()))"
    py_major, *site_dirs = _run([*python_argv(agent), "-c", site_script]).stdout.split("\n")
    if py_major != "3":
        remedy = "OSVC_PYTHON=python3 in /etc/default/opensvc, then hbmgr agent install"
        raise Refused(f"{agent.name} runs on Python {py_major}, and our driver in it needs 3: {remedy}")
    directory = next((Path(folder) for folder in site_dirs if folder and Path(folder).is_dir()), None)
    if directory is None:
        raise Refused(f"{agent.name}: its Python has no site directory ({', '.join(site_dirs)})")
    is_agent_code = f'os.environ.get("PYTHONPATH", "").startswith("{agent.tree}:")'
    import_code = '(sys.path.append(hb), __import__("opensvc_hb_hook"))'
    line = f'import os, sys; hb = "{LEGACY_DIR}"; {is_agent_code} and os.path.isdir(hb) and {import_code}\n'
    replace_file(directory / PTH_FILE_NAME, line.encode(), 0o644)
    return DriverChanges(str(directory / PTH_FILE_NAME))


# -- helpers for all agent versions ---------------------------------------------------------


def _run(
    argv: Sequence[str], extra_env: Mapping[str, str] | None = None, limit_s: float = COMMAND_LIMIT_S
) -> CommandResult:
    """Run a program; if it fails, raise Refused with the last line of its output."""
    environment = {**os.environ, "LC_ALL": "C", **(extra_env or {})}
    try:
        process_result = Program(argv, environment=environment, folder="/").run(limit_s)
    except subprocess.TimeoutExpired:
        raise Refused(f"{argv[0]} did not end within {limit_s:g} s") from None
    except OSError as error:
        raise Refused(f"{argv[0]}: {error}") from error
    if process_result.status != 0:
        lines = (process_result.stderr or process_result.stdout).strip().splitlines()
        raise Refused(lines[-1] if lines else f"{argv[0]} ended with status {process_result.status}")
    return process_result


def _changes_file(root: Root) -> StateFile[DriverChanges]:
    return StateFile(root.var / CHANGES_FILE_NAME, DriverChanges, durable=True)


def _find_installed_driver(root: Root) -> DriverChanges | None:
    """Search for our installed driver if its record is missing because the agent was purged."""
    for agent_dir in installed_agent.AGENT_DIRS:
        path = root.top / agent_dir / "lib" / DRIVER_PY
        if path.is_symlink() and path.readlink().parts[-2:] == (LEGACY_DIR.name, DRIVER_PY):
            backup_path = path.with_name(path.name + BACKUP_SUFFIX)
            return DriverChanges(str(path), str(backup_path), _is_diverted(path))
    return None


def _is_diverted(path: Path) -> bool:
    try:
        return _run(["dpkg-divert", "--truename", str(path)]).stdout.strip() != str(path)
    except Refused:
        return False
