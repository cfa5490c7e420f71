"""What the daemon learns of resources still held after a stop, or not yet ready after a start."""

import os
import signal

import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.core.model.states import Avail
from opensvc_hb.linux.tracking.ended_programs import is_allocated_between
from opensvc_hb.linux.tracking.started_flag import set_started
from tests.unit.agent_site import BASE, FS, HEARTBEAT, Site, write_script
from tests.waiting import wait_for

HELD = '''
    def held(self):
        """Each line of the file NAME.held is a thing; `?` alone means unknown."""
        path = self.options["file"].with_suffix(".held")
        lines = path.read_text().splitlines() if path.exists() else []
        if lines == ["?"]:
            raise ActionError("exportfs: no answer")
        return tuple(lines)
'''


@pytest.fixture
def site(tmp_path):
    """A node whose fs driver says by itself what it holds."""
    site = Site(tmp_path)
    driver = site.root.etc / "drivers/resource/fs/fake.py"
    driver.write_text(driver.read_text() + HELD)
    return site


def adapter(site):
    return EmbeddedAgent(site.root, site.node, site.loader)


def hold(site, *things):
    (site.top / "up.held").write_text("".join(f"{thing}\n" for thing in things))


def test_service_with_no_active_resource_counts_as_stopped(site):
    others = "".join(
        f"[fs#{number}]\ntype = fake\nfile = FILE:up\nfails = crash\n{word}\n"
        for number, word in ((2, "always_on = nodes"), (3, "disable = true"), (4, "tags = noaction"))
    )
    hold(site, "/elsewhere")
    site.service("svc", BASE + HEARTBEAT + others)
    assert adapter(site).held("svc").avail is Avail.DOWN


def test_resource_still_in_use_after_stop_is_named_as_reason_for_partly_up_status(site):
    hold(site, "/srv/www", "/backup")
    site.service("svc", BASE + HEARTBEAT + FS + "optional = true\n")
    look = adapter(site).held("svc")
    assert (look.avail, look.because) == (Avail.MIXED, "fs#1 holds /srv/www, /backup")


@pytest.mark.parametrize("was_started", [False, True])
def test_partly_up_status_after_failed_stop_lists_only_resources_still_up(site, was_started):
    site.service("svc", BASE + HEARTBEAT + FS + "[fs#2]\ntype = fake\nfile = FILE:other\n")
    (site.top / "up").touch()
    if was_started:
        set_started(site.root, "svc")
    look = (adapter(site).held if was_started else adapter(site).verify)("svc")
    assert (look.avail, look.because) == (Avail.MIXED, "still up: fs#1")


def test_service_status_is_unknown_if_it_cannot_be_verified_that_a_resource_is_unused(site):
    hold(site, "?")
    site.service("svc", BASE + HEARTBEAT + FS)
    look = adapter(site).held("svc")
    assert (look.avail, look.because) == (Avail.UNKNOWN, "fs#1 cannot tell (exportfs: no answer)")


def test_driver_without_in_use_check_falls_back_to_its_status_check(tmp_path):
    site = Site(tmp_path)
    site.service("svc", BASE + HEARTBEAT + FS)
    assert adapter(site).held("svc").avail is Avail.DOWN
    (site.top / "up").touch()
    assert adapter(site).held("svc").because == "fs#1 holds fake up"
    site.service("svc", BASE + HEARTBEAT + FS + "fails = crash\n")
    assert adapter(site).held("svc").because == "fs#1 cannot tell (broken driver)"


def test_restarted_daemon_detects_resources_still_in_use_although_none_is_up(site):
    site.service("svc", BASE + HEARTBEAT + FS)
    assert adapter(site).verify("svc").avail is Avail.DOWN
    hold(site, "/backup")
    assert adapter(site).verify("svc").avail is Avail.MIXED


def test_started_service_with_unknown_status_is_not_reported_stopped(site):
    script = write_script(site.top / "app.sh", "#!/bin/sh\nexit 5\n")
    site.service("svc", BASE + HEARTBEAT + f"[app#1]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\n")
    set_started(site.root, "svc")
    look = adapter(site).held("svc")
    words = "app#1 cannot tell whether it is up (check reports errors (5))"
    assert (look.avail, look.because) == (Avail.UNKNOWN, words)


@pytest.mark.slow
def test_start_result_lists_resources_that_are_not_ready_yet_with_their_timeouts(site):
    second = "[fs#2]\ntype = fake\nfile = FILE:never\nready_timeout = 5\n"
    third = "[fs#3]\ntype = fake\nfile = FILE:never\n"
    optional = "[fs#4]\ntype = fake\nfile = FILE:never\noptional = true\n"
    site.service("svc", BASE + "ready_timeout = 90\n" + HEARTBEAT + FS + second + third + optional)
    (site.top / "up").touch()
    look = adapter(site).examine("svc", was_started=True)
    assert (look.avail, look.awaits) == (Avail.MIXED, (("fs#2", 5.0), ("fs#3", 90.0)))
    assert look.because == "fs#2 is down, fs#3 is down"
    assert adapter(site).examine("svc", was_started=False).awaits == ()


@pytest.mark.parametrize(
    ("program", "keyword", "limit_s"),
    [("true", "", 60.0), ("sleep 60 & echo $! >$0.pid", "", 60.0), ("true", "untracked = at\n", 60.0)],
)
def test_start_script_is_awaited_only_while_its_program_may_run(site, program, keyword, limit_s):
    """Untracked work has no process that we could see."""
    script = write_script(
        site.top / "app.sh",
        f"#!/bin/sh\ncase $1 in start) {program};; stop) kill $(cat $0.pid);; *) exit 1;; esac\n",
    )
    site.service(
        "svc", f"{BASE}{HEARTBEAT}[app#1]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\n{keyword}"
    )
    assert adapter(site).start("svc") == 0
    try:
        assert adapter(site).examine("svc", was_started=True).awaits == (("app#1", limit_s),)
        if program != "true":
            os.kill(int(script.with_suffix(".sh.pid").read_text()), signal.SIGKILL)
            short_wait = (("app#1", 3.0),)
            wait_for(lambda: adapter(site).examine("svc", was_started=True).awaits == short_wait, "its end")
    finally:
        adapter(site).stop("svc")


@pytest.mark.parametrize(
    ("script_pid", "last_pid", "younger"), [(300, 305, [301]), (32765, 305, [300, 301, 32767])]
)
def test_older_action_is_no_program_of_its_script_when_pids_wrap(script_pid, last_pid, younger):
    pids = (300, 301, 32760, 32767)
    assert [pid for pid in pids if is_allocated_between(pid, script_pid, last_pid)] == younger


def test_failed_optional_resource_does_not_fail_start(site):
    script = site.top / "app.sh"
    write_script(script, f"#!/bin/sh\ncase $1 in start) touch {script}.up;; *) test -e {script}.up;; esac\n")
    app = f"[app#1]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\n"
    site.service("svc", BASE + HEARTBEAT + app + FS + "optional = true\nfails = start\n")
    assert adapter(site).start("svc") == 0
    look = adapter(site).examine("svc", was_started=True)
    assert (look.avail, look.awaits, look.because) == (Avail.UP, (), "")


@pytest.mark.parametrize(("text", "seconds"), [("", 60.0), ("ready_timeout = 0\n", 0.0)])
def test_resource_readiness_timeout_defaults_to_one_minute(site, text, seconds):
    site.service("svc", BASE + HEARTBEAT + FS + text)
    assert adapter(site).examine("svc", was_started=True).awaits == (("fs#1", seconds),)
