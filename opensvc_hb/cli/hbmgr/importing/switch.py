"""hbmgr import: OpenHA's programs on this node are switched off, so that the way back stays open.

The programs stay in place and lose their execute permission. So no unit, init script, `openha service` or
operator can act on states that are no longer updated. `chmod a+x` enables the programs again.

What OpenHA started under systemd lives in the control group of its unit, and `systemctl stop` would kill it
there, also with `disable --now`. A drop-in keeps it from that.
"""

from collections.abc import Sequence
from pathlib import Path

from opensvc_hb.cli.hbmgr import drop_in
from opensvc_hb.daemon.openha.beside import DAEMON_NAMES, MONITOR
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.linux.managers.unit_quoting import condition_path, quoted_word
from opensvc_hb.linux.process.programs import (
    start_detached,
)
from opensvc_hb.node.paths import Root

UNIT = "opensvc-openha.service"
UNIT_DIRECTORIES = ("etc/systemd/system", "usr/lib/systemd/system", "lib/systemd/system")
_DROP_IN_TEXT = """\
# Written by hbmgr import. What OpenHA started runs on in this unit's control group: no stop may end it.
[Unit]
ConditionFileIsExecutable={program}

[Service]
KillMode=process
"""
_ONE_TIME_DROP_IN = """\
[Service]
Type=oneshot
ExecStart=
ExecStart={script} restart
ExecStop=
KillMode=process
"""


def disable_openha(root: Root, program_dirs: Sequence[Path]) -> None:
    """Disable OpenHA's programs in these directories by removing their execute permission."""
    # Raises ConfigurationError or WriteError if some programs can still be run.
    for program_dir in program_dirs:
        for program in _program_files(program_dir):
            _set_mode(program, program.stat().st_mode & 0o666)
    if program_dirs and _has_unit(root):
        drop_in.install(
            root, UNIT, _DROP_IN_TEXT.format(program=condition_path(str(program_dirs[0] / MONITOR)))
        )


def enable_openha(root: Root, program_dirs: Sequence[Path]) -> None:
    # Raises ConfigurationError if a program's mode cannot be changed.
    for program_dir in program_dirs:
        for program in _program_files(program_dir):
            file_mode = program.stat().st_mode & 0o777
            _set_mode(program, file_mode | (file_mode & 0o444) >> 2)
    drop_in.remove(root, UNIT)


def start_openha(root: Root, init_script: Path) -> None:
    """Start OpenHA's daemons with the states in its files, without starting or stopping a service."""
    # A normal start of OpenHA's unit would mark every service STOPPED and start it again. So a temporary
    # drop-in makes the unit run the init script's `restart`. The daemons then belong to the unit, which stops
    # the services at shutdown, and survive a failing script. Raises ConfigurationError if the script fails.
    command = [str(init_script), "restart"]
    uses_systemd = is_run_by_systemd(root.top) and _has_unit(root)
    if uses_systemd:
        override_path = Path("/run/systemd/system") / f"{UNIT}.d" / "opensvc-hb.conf"
        override_path.parent.mkdir(parents=True, exist_ok=True)
        override_path.write_text(_ONE_TIME_DROP_IN.format(script=quoted_word(str(init_script))))
        drop_in.reload_systemd(root)
        command = ["systemctl", "restart", UNIT]
    # OpenHA's daemons inherit the streams: a pipe would block us, and a closed terminal would kill them.
    exit_status = start_detached(command, folder=None).wait()
    if uses_systemd:
        override_path.unlink()
        drop_in.reload_systemd(root)
    if exit_status:
        message = f"OpenHA does not start: '{' '.join(command)}' ended with {exit_status}"
        raise ConfigurationError(str(init_script), 0, "", message)


def _program_files(program_dir: Path) -> Sequence[Path]:
    """Return OpenHA's own programs, without scripts of services and links."""
    paths = [program_dir / name for name in ("hb", "service", *sorted(DAEMON_NAMES))]
    return [path for path in paths if path.is_file() and not path.is_symlink()]


def _set_mode(program: Path, file_mode: int) -> None:
    try:
        program.chmod(file_mode)
    except OSError as error:
        message = f"its mode cannot be changed to {file_mode:o}: {error.strerror}"
        raise ConfigurationError(str(program), 0, "", message) from error


def _has_unit(root: Root) -> bool:
    return any((root.top / folder / UNIT).exists() for folder in UNIT_DIRECTORIES)
