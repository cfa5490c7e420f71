"""The launcher driver, with real scripts."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path
from unittest import mock

import pytest

from opensvc_hb.agent.resource import ActionError, Occasion, Severity, Status
from opensvc_hb.agent.run_tool import run
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.tracking import process_tags
from tests.documented import TOP
from tests.unit.driver_loader import Recorder, checked, context, converted, driver, module
from tests.waiting import LIMIT_S, growing_limits, wait_for

LAUNCHER = """#!/bin/sh
# up while the flag exists; every call is noted
echo "$0 $*" >> {calls}
case $1 in
start) echo starting; touch {flag} ;;
stop) echo stopping; rm -f {flag} ;;
status) test -e {flag} ;;
esac
"""


@pytest.fixture
def launcher(tmp_path):
    """A well-behaved launcher named db."""
    script = tmp_path / "db"
    script.write_text(LAUNCHER.format(calls=tmp_path / "calls", flag=tmp_path / "flag"))
    script.chmod(0o755)
    return script


def script(tmp_path, text, name="db"):
    path = tmp_path / name
    path.write_text(text)
    path.chmod(0o755)
    return path


def app(tmp_path, recorder, rid="app#1", environment=None, around=(), **written):
    simple = driver("app.simple")
    driver_context = context(
        tmp_path, recorder, run=run, environment=environment or {}, service_resources=lambda: tuple(around)
    )
    return simple(rid, converted(simple, **written), driver_context)


class NotMounted:
    """A file system of the service, which is not mounted here."""

    group = "fs"
    rid = "fs#1"

    def __init__(self, mnt):
        self.options = {"mnt": str(mnt)}


def calls(tmp_path):
    path = tmp_path / "calls"
    return [line.split()[1] for line in path.read_text().splitlines()] if path.exists() else []


def without_time(text):
    return re.sub(r"in \d:\d\d:\d\d\.\d{6}", "in T", text)


def test_start_logs_same_lines_as_opensvc_agent(tmp_path, launcher):
    recorder = Recorder()
    app(tmp_path, recorder, script=str(launcher), start="10", check="50").start()
    log = tmp_path / "var/tmp/opensvc/svc_svc1_db.log"
    assert [without_time(text) for text in recorder.texts("INFO")] == [
        f"spawn: {launcher} start",
        f"start done in T - ret 0 - logs in {log}",
    ]
    assert log.read_text() == "starting\n"


def test_slow_start_is_logged_while_script_still_runs(tmp_path):
    recorder = Recorder()
    waits = script(tmp_path, "#!/bin/sh\nread go < $0.go\n")
    os.mkfifo(f"{waits}.go")
    info = recorder.log("INFO")

    def status_after(text):
        info(text)
        if text.startswith("spawn: "):
            Path(f"{waits}.go").write_text("go\n")

    resource = app(tmp_path, recorder, script=str(waits), start="10")
    resource.context = resource.context._replace(info=status_after)
    resource.start()
    assert [text.split()[0] for text in recorder.texts("INFO")] == ["spawn:", "start"]


def test_start_stop_and_check_commands_can_be_configured_instead_of_a_script(tmp_path, launcher):
    called = {"start": f"{launcher} start 'a b'", "stop": f"{launcher} stop", "check": f"{launcher} status"}
    recorder = Recorder()
    resource = app(tmp_path, recorder, **called)
    assert resource.status() is Status.DOWN
    resource.start()
    assert recorder.texts("INFO")[0] == f"spawn: {launcher} start a b"
    assert resource.status() is Status.UP
    resource.stop()
    assert calls(tmp_path) == ["status", "status", "start", "status", "stop", "status"]
    assert sorted([resource.sort_key, app(tmp_path, recorder, script="/x", start="3").sort_key])[0][0] == 3


@pytest.mark.parametrize(
    ("line", "of_application", "of_status_call"),
    [
        ("exit 7", Status.DOWN, Status.WARN),
        ("exit 127", Status.WARN, Status.WARN),
        ("exec sleep 60", Status.DOWN, Status.WARN),
    ],
)
def test_any_failure_of_a_check_command_is_down_unless_it_asks_for_the_status(
    tmp_path, launcher, line, of_application, of_status_call
):
    """curl has many exit statuses, and LSB gives them other meanings."""
    probe = script(tmp_path, f"#!/bin/sh\n{line}\n", "probe")
    written = {"script": str(launcher), "timeout": "0.1" if "sleep" in line else "30"}
    assert app(tmp_path, Recorder(), check=f"{probe} /status", **written).status() is of_application
    assert app(tmp_path, Recorder(), check=f"{probe} status", **written).status() is of_status_call


def test_a_check_without_an_answer_does_not_prove_a_failed_stop(tmp_path):
    """The application may hang, and still run."""
    failing = script(tmp_path, "#!/bin/sh\nexit 1\n")
    resource = app(tmp_path, Recorder(), script=str(failing), stop="10", check="/bin/sleep 60", timeout="0.1")
    with pytest.raises(ActionError, match="status timed out"):
        resource.stop()


def test_app_of_type_simple_is_up_while_its_command_runs(tmp_path):
    resource = app(tmp_path, Recorder(), type="simple", start="/bin/sleep 1000")
    assert resource.status() is Status.DOWN
    resource.start()
    assert (resource.status(), len(resource.held())) == (Status.UP, 1)
    resource.start()
    assert (resource.activated, len(resource.held())) == (False, 1)
    resource.stop()
    assert (resource.status(), resource.held()) == (Status.DOWN, ())
    failing = app(tmp_path, Recorder(), type="simple", start="/bin/false")
    # On a busy machine /bin/false may need longer than the usual wait, which ends when the program does.
    with (
        mock.patch.dict(failing.start.__globals__, EARLY_EXIT_S=60.0),
        pytest.raises(ActionError, match=r"start done in .* ret 1"),
    ):
        failing.start()


@pytest.mark.parametrize("text", ["", "  ", "curl http://localhost/"])
def test_check_keyword_without_an_absolute_program_is_refused_with_a_remedy(text):
    with pytest.raises(ValueError, match="is no command: write its program with the whole path"):
        module("_keywords").parse_check_command(text)


def test_start_of_running_application_does_not_run_script_again(tmp_path, launcher):
    recorder = Recorder()
    resource = app(tmp_path, recorder, script=str(launcher), start="10", check="50")
    resource.start()
    resource.start()
    assert calls(tmp_path) == ["status", "start", "status"]
    assert recorder.texts()[-1] == "db is already started"


def test_script_output_file_holds_only_output_of_last_action(tmp_path, launcher):
    resource = app(tmp_path, Recorder(), script=str(launcher), start="10", stop="10")
    resource.start()
    resource.stop()
    assert (tmp_path / "var/tmp/opensvc/svc_svc1_db.log").read_text() == "stopping\n"


def test_failed_start_raises_error_with_exit_code_and_log_path(tmp_path):
    path = script(tmp_path, "#!/bin/sh\nexit 3\n")
    with pytest.raises(ActionError) as caught:
        app(tmp_path, Recorder(), script=str(path), start="10").start()
    assert without_time(str(caught.value)) == (
        f"start done in T - ret 3 - logs in {tmp_path}/var/tmp/opensvc/svc_svc1_db.log"
    )


@pytest.mark.parametrize("verb", ["start", "stop"])
def test_script_is_not_called_for_start_or_stop_without_sequence_number_keyword(tmp_path, launcher, verb):
    recorder = Recorder()
    getattr(app(tmp_path, recorder, script=str(launcher), check="1"), verb)()
    assert calls(tmp_path) == []
    assert recorder.lines == []


@pytest.mark.parametrize(
    ("code", "status", "messages"),
    [
        (0, Status.UP, []),
        (1, Status.DOWN, []),
        (2, Status.WARN, ["check reports errors (2)"]),
        (3, Status.DOWN, []),
        (5, Status.WARN, ["check reports errors (5)"]),
    ],
)
def test_status_follows_exit_code_of_check_script(tmp_path, code, status, messages):
    path = script(tmp_path, f'#!/bin/sh\ntest "$1" = status && exit {code}\n')
    resource = app(tmp_path, Recorder(), script=str(path), check="50")
    assert resource.status() is status
    assert resource.messages == messages


def test_status_is_not_applicable_without_check_keyword(tmp_path, launcher):
    resource = app(tmp_path, Recorder(), script=str(launcher), start="1")
    assert (resource.status(), resource.messages) == (Status.NA, ["check disabled"])
    assert calls(tmp_path) == []


def test_status_is_not_applicable_when_script_is_missing(tmp_path):
    resource = app(tmp_path, Recorder(), script="/nowhere/db", check="50")
    assert resource.status() is Status.NA
    assert resource.messages == ["script /nowhere/db does not exist", "script does not exist"]


def test_script_without_interpreter_gives_warning_status(tmp_path):
    resource = app(tmp_path, Recorder(), script=str(script(tmp_path, "exit 0\n")), check="50")
    assert resource.status() is Status.WARN
    assert resource.messages[0].startswith("exec format error")


def test_status_check_writes_no_log_or_output_file(tmp_path, launcher):
    recorder = Recorder()
    app(tmp_path, recorder, script=str(launcher), check="50").status()
    assert recorder.lines == []
    assert not (tmp_path / "var").exists()


def test_start_with_missing_script_fails(tmp_path):
    with pytest.raises(ActionError, match="script /nowhere/db does not exist"):
        app(tmp_path, Recorder(), script="/nowhere/db", start="1").start()


def test_stop_with_missing_script_only_warns(tmp_path):
    recorder = Recorder()
    app(tmp_path, recorder, script="/nowhere/db", stop="1").stop()
    assert recorder.texts("WARNING") == ["script /nowhere/db does not exist: not stopped by it"]


def test_relative_script_name_is_looked_up_in_service_directory(tmp_path, launcher):
    folder = tmp_path / "etc/opensvc/svc1.d"
    folder.mkdir(parents=True)
    (folder / "web").symlink_to(launcher)
    resource = app(tmp_path, Recorder(), script="web", start="1")
    resource.start()
    assert resource.label == "web"
    assert (tmp_path / "calls").read_text() == f"{folder}/web start\n"


def test_symlinked_script_is_run_by_its_configured_path(tmp_path, launcher):
    (tmp_path / "link").symlink_to(launcher)
    app(tmp_path, Recorder(), script=str(tmp_path / "link"), start="1").start()
    assert (tmp_path / "calls").read_text() == f"{tmp_path}/link start\n"


def test_script_gets_service_environment_variables(tmp_path):
    path = script(tmp_path, '#!/bin/sh\necho "$OPENSVC_SVCNAME $PATH"\n')
    resource = app(tmp_path, Recorder(), script=str(path), start="1", environment={"OPENSVC_SVCNAME": "svc1"})
    resource.start()
    assert resource.log_path.read_text() == f"svc1 {os.environ['PATH']}\n"


def test_start_does_not_wait_for_daemon_left_by_script(tmp_path):
    pid_file = tmp_path / "pid"
    path = script(tmp_path, f"#!/bin/sh\nsleep 300 &\necho $! > {pid_file}\n")
    resource = app(tmp_path, Recorder(), script=str(path), start="1")
    began = time.monotonic()
    resource.start()
    pid = int(pid_file.read_text())
    try:
        assert time.monotonic() - began < 60
        assert os.readlink(f"/proc/{pid}/fd/0") == "/dev/null"
        assert os.readlink(f"/proc/{pid}/fd/1") == str(resource.log_path)
        assert os.readlink(f"/proc/{pid}/cwd") == "/"
        assert os.getsid(pid) == os.getsid(0)
        assert os.getpgid(pid) == os.getpgid(0)
    finally:
        os.kill(pid, 9)


def test_stop_kills_processes_that_start_script_left_running(tmp_path):
    left = script(tmp_path, '#!/bin/sh\ntest "$1" = start && sleep 300 &\n')
    other = script(tmp_path, "#!/bin/sh\nsleep 300 &\n", "other")
    recorder = Recorder()
    one = app(tmp_path, recorder, script=str(left), start="1", stop="1")
    two = app(tmp_path, Recorder(), rid="app#2", script=str(other), start="1")
    one.exit_s = two.exit_s = 0.1
    one.start()
    two.start()
    wait_for(lambda: "(sleep)" in "".join(two.held()), "the other launcher's program")
    wait_for(lambda: "(sleep)" in "".join(one.held()), "the program that the launcher has left running")
    (held,) = one.held()
    assert re.fullmatch(r"process \d+ \(sleep\)", held)
    one.stop()
    assert one.held() == ()
    assert recorder.texts("WARNING") == [f"still running after the stop, ended: {held.partition(' ')[2]}"]
    assert len(two.held()) == 1
    two.stop()
    assert two.held() == ()


def test_process_that_is_slow_to_exit_gets_full_stop_timeout_before_kill(tmp_path, monkeypatch):
    saves = (
        "trap 'trap : TERM; sleep 1; touch {0}/saved; exit' TERM; touch {0}/up; while :; do sleep 0.1; done"
    )
    server = script(tmp_path, f"#!/bin/bash\n{saves.format(tmp_path)}\n", "server")
    path = script(tmp_path, f"#!/bin/sh\ntest $1 = stop && pkill -f ^/bin/bash.{server} || {server} &\n")
    resource = app(tmp_path, Recorder(), script=str(path), start="1", stop="1")
    resource.exit_s = 0.1
    monkeypatch.setattr(sys.modules[type(resource).__module__], "TERM_GRACE_S", 0.1)
    resource.start()
    wait_for((tmp_path / "up").exists, "the server")
    resource.stop_by = boottime() + LIMIT_S
    resource.stop()
    assert (tmp_path / "saved").exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="the kernel tells root alone")
def test_process_started_with_cleared_environment_is_also_stopped(tmp_path):
    left = script(tmp_path, '#!/bin/sh\ntest "$1" = start && env -i setsid sleep 300 &\n')
    one = app(tmp_path, Recorder(), script=str(left), start="1", stop="1")
    one.exit_s = 0.1
    process_tags.set_tag(one.context.runtime, one.context.svcname, "start", one.rid)
    one.start()
    process_tags.stop_tagging()
    wait_for(lambda: "(sleep)" in "".join(one.held()), "the program that the launcher has left running")
    one.stop()
    assert one.held() == ()


def test_process_that_exits_by_itself_is_not_killed(tmp_path):
    """A launcher may return before its program has ended; that program gets time."""
    path = script(tmp_path, '#!/bin/sh\ntest "$1" = start && sleep 0.5 &\n')
    recorder = Recorder()
    resource = app(tmp_path, recorder, script=str(path), start="1", stop="1")
    resource.exit_s = 60.0
    resource.start()
    resource.stop()
    assert recorder.texts("WARNING") == []
    assert resource.held() == ()


def test_failed_stop_on_passive_node_is_only_a_warning(tmp_path):
    """What the launcher needs may lie on a file system that is not mounted there."""
    path = script(tmp_path, "#!/bin/sh\nexit 127\n")
    with pytest.raises(ActionError, match="ret 127"):
        app(tmp_path, Recorder(), script=str(path), stop="1").stop()
    recorder = Recorder()
    app(tmp_path, recorder, script=str(path), stop="1", around=[NotMounted("/srv/nowhere")]).stop()
    assert "ret 127" in recorder.texts("WARNING")[0]


@pytest.mark.parametrize(
    ("text", "mode", "expected"),
    [
        (None, 0, "script {path} does not exist on this node: copy it here, or correct 'script'"),
        ("#!/bin/sh\n", 0o644, "script {path} is not executable: chmod +x {path}"),
        ("exit 0\n", 0o755, "script {path} lacks a #! line: write #!/bin/sh, or its like, at its top"),
        ("#!/bin/sh\r\n", 0o755, "script {path} has the line ends of Windows: sed -i 's/\\r$//' {path}"),
        (
            "#!/no/such/perl -w\n",
            0o755,
            "script {path} needs /no/such/perl, which does not exist on this node: install it",
        ),
        ("#!/bin/sh\n", 0o755, None),
    ],
)
def test_unrunnable_script_is_reported_before_takeover(tmp_path, text, mode, expected):
    path = tmp_path / "srv/db"
    path.parent.mkdir()
    if text is not None:
        path.write_text(text)
        path.chmod(mode)
    (tmp_path / "link").symlink_to(path)
    for name in (path, tmp_path / "link"):
        found = checked(app(tmp_path, Recorder(), script=str(name), start="1"))
        assert found == (() if expected is None else (expected.format(path=name),))
        around = [NotMounted(tmp_path / "srv")]
        assert checked(app(tmp_path, Recorder(), script=str(name), start="1", around=around)) == ()


def test_script_without_start_or_check_keyword_gives_warning(tmp_path, launcher):
    resource = app(tmp_path, log := Recorder(), script=str(launcher))
    resource.start()
    assert [f"{launcher} is not called" in text for text in (*checked(resource), *log.texts("WARNING"))] == [
        True,
        True,
    ]
    assert checked(app(tmp_path, Recorder(), script=str(launcher), check="1")) == ()


def test_missing_script_interpreter_is_reported_in_error(tmp_path):
    path = script(tmp_path, "#!/no/such/perl\n")
    with pytest.raises(ActionError, match=r"db needs /no/such/perl, which does not exist$"):
        app(tmp_path, Recorder(), script=str(path), start="1").start()


def test_hanging_start_is_killed_at_its_timeout(tmp_path):
    pid_file = tmp_path / "pids"
    path = script(tmp_path, f"#!/bin/sh\nsleep 300 &\necho $$ $! > {pid_file}\nwait\n")
    for limit_s in growing_limits(1):
        with pytest.raises(ActionError, match=rf"start timed out after {limit_s} s"):
            app(tmp_path, Recorder(), script=str(path), start="1", timeout=str(limit_s)).start()
        if pid_file.exists() and pid_file.read_text():
            break
    for pid in pid_file.read_text().split():
        state = "gone"
        if os.path.exists(f"/proc/{pid}/stat"):
            with open(f"/proc/{pid}/stat") as stat:
                state = stat.read().rpartition(")")[2].split()[0]
        assert state in ("gone", "Z"), f"{pid} is in state {state}"


def test_hanging_check_script_gives_warning_status(tmp_path):
    path = script(tmp_path, "#!/bin/sh\nexec sleep 300\n")
    resource = app(tmp_path, Recorder(), script=str(path), check="1", timeout="1")
    assert resource.status() is Status.WARN
    assert resource.messages == [f"{path} status timed out after 1 s"]


def test_unwritable_log_does_not_prevent_start(tmp_path, launcher):
    (tmp_path / "var").write_text("a file where the directory should be")
    recorder = Recorder()
    app(tmp_path, recorder, script=str(launcher), start="1").start()
    assert calls(tmp_path) == ["start"]
    assert recorder.texts("WARNING")[0].startswith("the output of db is lost")


def test_scripts_are_ordered_by_start_and_stop_sequence_number(tmp_path):
    apps = [
        app(tmp_path, Recorder(), rid="app#1", script="/a", start="20", stop="5"),
        app(tmp_path, Recorder(), rid="app#2", script="/b", start="3", stop="90"),
        app(tmp_path, Recorder(), rid="app#3", script="/c"),
    ]
    assert [a.rid for a in sorted(apps, key=lambda a: a.sort_key)] == ["app#2", "app#1", "app#3"]
    assert [a.rid for a in sorted(apps, key=lambda a: a.stop_sort_key)] == ["app#1", "app#2", "app#3"]


@pytest.mark.parametrize(("keyword", "text"), [("timeout", "0"), ("start", "ten"), ("run_as", "nobody")])
def test_invalid_app_keyword_values_are_refused(tmp_path, keyword, text):
    with pytest.raises(ValueError, match="not"):
        app(tmp_path, Recorder(), script="/a", **{keyword: text})


STUBBORN = """#!/bin/sh
runs() {{ ! flock --nonblock {lock} true; }}
case $1 in
start) trap '' TERM; flock {lock} sleep 600 & ;;
stop) {stop} ;;
status) runs ;;
esac
"""


@pytest.mark.parametrize("stop", ["while runs; do sleep 0.02; done", "sleep 600", "true"])
def test_recovery_kills_a_program_that_ignores_its_stop(tmp_path, stop):
    path = script(tmp_path, STUBBORN.format(lock=tmp_path / "lock", stop=stop))
    resource = app(tmp_path, Recorder(), script=str(path), start="10", stop="10", check="10")
    resource.start()
    wait_for(lambda: resource.status() is Status.UP, "the program runs")
    resource.stop_by = boottime() + 600
    resource.kill_at = boottime() + 0.1
    resource.stop()
    assert resource.status() is Status.DOWN
    assert resource.held() == ()


@pytest.mark.parametrize("stop", ["while runs; do sleep 0.02; done", "sleep 600"])
def test_planned_stop_that_hangs_kills_the_program_at_its_limit(tmp_path, monkeypatch, stop):
    path = script(tmp_path, STUBBORN.format(lock=tmp_path / "lock", stop=stop))
    resource = app(tmp_path, Recorder(), script=str(path), start="10", stop="10", check="10")
    monkeypatch.setattr(sys.modules[type(resource).__module__], "SCRIPT_END_S", 0.2)
    resource.start()
    wait_for(lambda: resource.status() is Status.UP, "the program runs")
    resource.stop_by = boottime() + 0.1
    resource.stop()
    assert (resource.status(), resource.held()) == (Status.DOWN, ())


def test_unknown_program_that_outlives_a_hung_stop_is_an_alarm_until_it_is_started_again(
    tmp_path, monkeypatch
):
    flag = tmp_path / "flag"
    cases = f"start) touch {flag} ;; stop) sleep 600 ;; status) test -e {flag} ;;"
    path = script(tmp_path, f"#!/bin/sh\ncase $1 in {cases} esac\n")
    resource = app(tmp_path, Recorder(), script=str(path), start="10", stop="10", check="10")
    monkeypatch.setattr(sys.modules[type(resource).__module__], "SCRIPT_END_S", 0.1)
    resource.exit_s = 0.1

    def severities():
        assert resource.status() is Status.UP
        return [finding.severity for finding in resource.findings(Occasion.STATUS)]

    flag.touch()
    resource.stop_by = boottime()
    with pytest.raises(ActionError, match="still says up"):
        resource.stop()
    resource.start()
    assert severities() == [Severity.DANGER]
    flag.unlink()
    resource.start()
    assert severities() == []


def test_example_launcher_kills_a_program_that_was_started_by_hand_if_its_stop_hangs(tmp_path, monkeypatch):
    example = (TOP / "conf.d/examples/launcher").read_text()
    path = script(tmp_path, example.replace("/run/${here##*/}.pid", str(tmp_path / "pid")))
    resource = app(tmp_path, Recorder(), script=str(path), start="10", stop="10", check="10")
    monkeypatch.setattr(sys.modules[type(resource).__module__], "SCRIPT_END_S", 0.5)
    # The shell reaps the program, as init does.
    line = f"trap '' TERM; sleep 600 & echo $! > {tmp_path}/pid; wait"
    with subprocess.Popen(["sh", "-c", line], env={"PATH": os.defpath}):
        wait_for(lambda: resource.status() is Status.UP, "the program runs")
        resource.stop_by = boottime()
        resource.stop()
    assert resource.status() is Status.DOWN
