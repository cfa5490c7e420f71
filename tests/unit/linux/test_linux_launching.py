"""A site's program is started the same way, whatever the state of the calling process."""

import errno
import os
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from opensvc_hb.linux.tracking.launching import exit_code, launch, own_environment

ASK = """#!{python}
import os, sys
print(os.getcwd(), sys.argv[1:], os.environ.get("WORD"), "HOME" in os.environ)
print(sorted(int(n) for n in os.listdir("/proc/self/fd") if os.path.exists("/proc/self/fd/" + n)))
print(os.readlink("/proc/self/fd/0"), os.getsid(0) == int(sys.argv[1]))
"""


@pytest.fixture(params=["/", "elsewhere", "a removed directory", "beside a thread"])
def place(request, tmp_path, monkeypatch):
    """Stand somewhere, and still do afterwards."""
    place = tmp_path / "place"
    place.mkdir()
    monkeypatch.chdir("/" if request.param == "/" else place)
    if request.param == "a removed directory":
        place.rmdir()
    done = threading.Event()
    thread = threading.Thread(target=done.wait)
    if request.param == "beside a thread":
        thread.start()
    before = Path("/proc/self/cwd").readlink()
    yield
    assert Path("/proc/self/cwd").readlink() == before
    done.set()
    if thread.ident is not None:
        thread.join()


def launched(path, *arguments, environment=None):
    """Launch a program with a descriptor open that must not reach it; return its exit code and output."""
    reader, writer = os.pipe()
    left_open = os.dup(reader)
    os.set_inheritable(left_open, True)
    try:
        pid = launch([str(path), *arguments], writer, environment or {"WORD": "yes"})
        os.close(writer)
        with os.fdopen(reader) as output:
            printed = output.read()
        return exit_code(pid), printed
    finally:
        os.close(left_open)


@pytest.mark.usefixtures("place")
def test_program_gets_only_given_environment_and_descriptors(tmp_path):
    path = tmp_path / "ask"
    path.write_text(ASK.format(python=sys.executable))
    path.chmod(0o755)
    code, output = launched(path, str(os.getsid(0)))
    lines = output.splitlines()
    assert code == 0
    assert lines[0] == f"/ ['{os.getsid(0)}'] yes False"
    assert lines[1:] == ["[0, 1, 2]", "/dev/null True"]


def test_program_inherits_environment_set_by_drivers(monkeypatch):
    monkeypatch.setenv("WORD", "ours")
    monkeypatch.setenv("OTHER", "kept")
    monkeypatch.setitem(os.environb, b"RAW", b"\xff")
    asks = 'printf %s/%s/ "$WORD" "$OTHER"; printf %s "$RAW" | od -An -tx1'
    reader, writer = os.pipe()
    pid = launch(["/bin/sh", "-c", asks], writer, own_environment({"WORD": "\u00e9"}))
    os.close(writer)
    with os.fdopen(reader, encoding="utf-8") as output:
        assert output.read() == "\u00e9/kept/ ff\n"
    assert exit_code(pid) == 0


@pytest.mark.usefixtures("place")
def test_launched_program_has_default_signal_handlers(tmp_path):
    """Python ignores SIGPIPE; a shell that inherited that could not change it."""
    path = tmp_path / "ask"
    path.write_text("#!/bin/sh\nkill -PIPE $$\necho not reached\n")
    path.chmod(0o755)
    assert launched(path) == (-13, "")


@pytest.mark.usefixtures("place")
def test_exec_failure_is_reported_by_errno(tmp_path):
    path = tmp_path / "program"
    for prepare, number in (
        (lambda: None, errno.ENOENT),
        (lambda: path.write_text("text\n"), errno.EACCES),
        (lambda: path.chmod(0o755), errno.ENOEXEC),
    ):
        prepare()
        with pytest.raises(OSError, match=os.strerror(number)):
            launch([str(path)], None, {})


def test_unwanted_output_is_discarded():
    assert exit_code(launch(["/bin/sh", "-c", "echo a; echo b >&2"], None, {})) == 0


def test_program_output_is_captured_even_when_parent_has_closed_standard_streams(tmp_path):
    path = tmp_path / "out"
    code = (
        "import os\nfrom opensvc_hb.linux.tracking.launching import *\n"
        "for n in (0, 1, 2): os.close(n)\n"
        f"out = os.open({str(path)!r}, os.O_CREAT | os.O_WRONLY)\nassert out == 0\n"
        "os._exit(exit_code(launch(['/bin/sh', '-c', 'echo a; echo b >&2'], out, {})))\n"
    )
    environment = {**os.environ, "PYTHONPATH": ":".join(sys.path)}
    assert subprocess.run([sys.executable, "-c", code], env=environment, cwd="/", check=False).returncode == 0
    assert path.read_text() == "a\nb\n"


def test_launch_works_from_inaccessible_working_directory(tmp_path):
    code = (
        "import os, subprocess\nfrom opensvc_hb.linux.tracking.launching import *\nos.chmod('.', 0)\n"
        "if os.getuid() == 0: os.setgid(65534); os.setuid(65534)\n"
        "os._exit(exit_code(launch(['/bin/sh', '-c', 'pwd >&2; exit 7'], os.dup(2), {})))\n"
    )
    environment = {**os.environ, "PYTHONPATH": ":".join(sys.path)}
    ended = subprocess.run(
        [sys.executable, "-c", code], env=environment, cwd=tmp_path, check=False, stderr=subprocess.PIPE
    )
    tmp_path.chmod(0o700)
    assert (ended.returncode, ended.stderr) == (7, b"/\n")
