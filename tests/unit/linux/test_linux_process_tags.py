"""Which processes a start has begun, by their tags."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from opensvc_hb.linux.tracking import process_tags
from opensvc_hb.linux.tracking.launching import launch
from opensvc_hb.linux.tracking.process_tags import TagReader, started_by
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.node.ownership import RESOURCE_TAG, TOKEN_TAG, action_tags
from tests.waiting import wait_for

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="the kernel tells root alone")


@pytest.fixture
def start(tmp_path):
    """Start a program as `su -` does, with a new environment and session, for a resource of a service."""
    begun = []

    def start_it(svcname, verb="start", rid="app#1"):
        pid_file = tmp_path / "pid"
        script = f"echo $$ > {pid_file}.new; mv {pid_file}.new {pid_file}; exec sleep 1000"
        process_tags.set_tag(str(tmp_path), svcname, verb, rid)
        argv = ["/usr/bin/env", "-i", "/usr/bin/setsid", "-f", "/bin/sh", "-c", script]
        os.waitpid(launch(argv, None, {}), 0)
        process_tags.stop_tagging()
        wait_for(pid_file.exists, "the program has begun")
        begun.append(int(pid_file.read_text()))
        pid_file.unlink()
        return begun[-1]

    yield start_it
    for pid in begun:
        os.kill(pid, signal.SIGKILL)


@as_root
def test_process_with_cleared_environment_is_still_attributed_to_service(start, tmp_path):
    pid, ending = start("web", rid="app#2"), start("web", "stop")
    marks = TagReader(str(tmp_path))
    assert marks.reload()
    assert marks.from_timer_slack(pid) == ("web", "app#2", False)
    assert marks.from_timer_slack(ending) == ("web", "app#1", True)
    assert marks.from_timer_slack(os.getpid()) is None
    assert [process.pid for process in started_by(str(tmp_path), "web")] == [pid]
    assert started_by(str(tmp_path), "db") == ()


@as_root
def test_two_resources_never_get_same_timer_slack_value_as_process_tag(start, tmp_path, monkeypatch):
    drawn = [bytes(4), bytes(16), bytes(4), bytes([1] * 4), bytes(16)]
    monkeypatch.setattr(process_tags.os, "urandom", lambda _count: drawn.pop(0))
    web, db = start("web"), start("db")
    marks = TagReader(str(tmp_path))
    marks.reload()
    assert (marks.from_timer_slack(web).svcname, marks.from_timer_slack(db).svcname) == ("web", "db")


@as_root
def test_other_users_cannot_forge_service_marker_of_process(tmp_path):
    runtime = tmp_path / "run/opensvc"
    word = process_tags.set_tag(str(runtime), "web", "start", "app#1")
    process_tags.stop_tagging()
    (number,) = (int(name) for name in os.listdir(runtime / process_tags.FOLDER) if name.isdigit())
    assert (runtime / process_tags.FOLDER).stat().st_mode & 0o777 == 0o700
    known = {**action_tags(tmp_path, "web", "start"), RESOURCE_TAG: "app#1"}

    def looks_so(user, session, **more):
        """Whether a process of this user and login is taken for the service's: by environment, by number."""
        argv = ["/usr/bin/setpriv", f"--reuid={user}", "--clear-groups", "/usr/bin/sleep", "60"]
        script = 'test -z "$1" || echo $1 >/proc/self/loginuid; shift; exec "$@"'
        pid = launch(["/bin/sh", "-c", script, "sh", session, *argv], None, {**known, **more})
        try:
            comm = Path(f"/proc/{pid}/comm")
            wait_for(lambda: comm.read_text() == "sleep\n", "the program has begun")
            # During an exec, the kernel sets the name before the environment.
            wait_for(Path(f"/proc/{pid}/environ").read_bytes, "the program has its environment")
            process_tags._write_timer_slack(str(pid), number)
            marks = TagReader(str(runtime))
            marks.reload()
            found = marks.from_environment(pid, Path(f"/proc/{pid}/environ").read_bytes().split(b"\0"))
            return found == ("web", "app#1", False), marks.from_timer_slack(pid) == ("web", "app#1", False)
        finally:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)

    assert looks_so(0, "") == (True, True)
    assert looks_so(65534, "") == (False, True)
    assert looks_so(65534, "", **{TOKEN_TAG: word}) == (True, True)
    assert looks_so(65534, "", **{TOKEN_TAG: "0" * 32}) == (False, True)
    if Path("/proc/self/loginuid").exists():
        assert looks_so(65534, "65534") == (False, False)
    process_tags.forget(str(runtime), "web", ["app#1"])
    assert process_tags.set_tag(str(runtime), "web", "start", "app#1") != word
    process_tags.stop_tagging()


@as_root
@pytest.mark.parametrize("name", ["aardvark-dns", "tmux: server"])
def test_shared_system_daemon_spawned_by_service_is_never_attributed_to_it(tmp_path, name):
    """Other services and the administrator use it too. Its children inherit the tag as well."""
    helper, runtime = tmp_path / name, str(tmp_path)
    helper.symlink_to("/bin/sh")
    process_tags.set_tag(runtime, "web", "start", "app#1")
    begun = [
        subprocess.Popen(
            [program, "-c", "sleep 1000 & echo $!; wait"], stdout=subprocess.PIPE, start_new_session=True
        )
        for program in (helper, "/bin/sh")
    ]
    process_tags.stop_tagging()
    try:
        children = [int(each.stdout.readline()) for each in begun]
        own = {begun[1].pid, children[1]}
        wait_for(lambda: {each.pid for each in started_by(runtime, "web")} == own, "only the service's own")
        # With the root "/" it would also find a service web of the lab's systemd nodes.
        found = ServiceProcesses(runtime, runtime, False, runtime=runtime).find(frozenset({"web"}))
        assert {member.process.pid for member in found["web"]} == own
    finally:
        for each in begun:
            os.killpg(each.pid, signal.SIGKILL)
            each.communicate()
