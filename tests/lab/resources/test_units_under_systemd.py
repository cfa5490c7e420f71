"""Two nodes under systemd, and a unit that both would start at a boot: it runs on one, whatever people do."""

import os
import signal

import pytest

from tests.lab.installed_lab import SUITES
from tests.lab.server_site import Site, cluster_files
from tests.lab.watch import Outcome, Parts

# Each test first installs a system, which takes minutes on a busy machine.
pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

SERVICE = """\
[DEFAULT]
service_type = DEV
nodes = n1 n2

[app#1]
{}

[hb#0]
type = OpenHA
"""
UNIT = """\
[Unit]
After=multi-user.target

[Service]
ExecStart=/srv/shop
Restart=always
RestartSec=100ms

[Install]
WantedBy=multi-user.target
"""
PROGRAM = """\
#!/bin/bash
trap 'end=$((SECONDS+4))' TERM
until [ "$end" ] && [ $SECONDS -ge $end ]; do sleep 0.05; done
"""
"""Takes four seconds to end."""
CACHE = """\
[Service]
ExecStart=/bin/sleep infinity

[Install]
WantedBy=multi-user.target
"""
WIKI = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/usr/bin/test -e /srv/repaired\n"
LAUNCHER = """\
#!/bin/bash
case $1 in
start) systemctl is-active cache ;;
stop) sleep 2; systemctl is-active cache >>/srv/cache_at_stop ;;
esac
"""
"""Its stop needs what it has no word of."""
FILES = {
    **cluster_files(timeout_s=10),
    "etc/opensvc/web.env": SERVICE.format("unit = shop"),
    "etc/opensvc/job.env": SERVICE.format("script = /srv/job\nstart = 1\nstop = 1"),
    "etc/systemd/system/cache.service": CACHE,
    "srv/job": LAUNCHER,
    "etc/systemd/system/shop.service": UNIT,
    "srv/shop": PROGRAM,
}


@pytest.fixture
def site(workdir, needs_root, suite):
    with Site(files=FILES, configuration="systemctl enable cache; hbmgr keygen") as site:
        site.suite = suite
        site.boot(workdir)
        site.watch.pause_s = 0.025
        site.watch.add(Parts("web", commands=("/bin/bash /srv/shop",)))
        yield site


@pytest.mark.parametrize("suite", SUITES)
def test_systemd_unit_of_service_runs_on_only_one_node_even_if_started_by_hand(site):
    n1, n2 = site.nodes
    n1.run("hbmgr on job && hbmgr on web && systemctl is-active shop")
    n2.run("systemctl enable shop && systemctl start shop")
    assert n2.status("systemctl is-active shop") == "inactive"

    n1.run("hbmgr switch job; hbmgr switch web >/dev/null & sleep 1; systemctl start shop || true; wait")
    assert n1.status("systemctl is-active shop") == "inactive"
    n2.wait("hbmgr status web", "STOPPED       STARTED")

    n2.run("systemctl enable shop; rm -f /srv/cache_at_stop")
    n2.shut_down()
    n1.wait("hbmgr status web | grep '^web *STARTED'", "web")
    assert n1.run("systemctl is-active shop").strip() == "active"
    assert (n2.system.root / "srv/cache_at_stop").read_text() == "active\n"

    n2.power_on()
    n2.wait(
        "journalctl --boot --unit opensvc-hb", "Start"
    )  # a unit that waits for the boot keeps it from nothing
    assert n2.status("journalctl --boot | grep 'ordering cycle'") == ""


@pytest.mark.parametrize("suite", SUITES[:1])
def test_node_whose_systemd_hangs_has_an_alarm_and_gets_no_planned_move(site):
    n1, n2 = site.nodes
    n1.run("hbmgr on job && hbmgr on web")
    with site.watch.expecting(Outcome.UNTOUCHED):
        os.kill(n2.pid, signal.SIGSTOP)
        n1.wait("hbmgr status", "systemd on n2 has not answered")
        assert "n2 cannot start it: systemd does not answer" in n1.run("! hbmgr switch web 2>&1")

    os.kill(n2.pid, signal.SIGCONT)
    n1.wait_for(lambda: "systemd" not in n1.report(), "the alarm has ended")
    n1.run("hbmgr switch web")


@pytest.mark.parametrize("suite", SUITES[:1])
def test_optional_unit_that_fails_is_named_and_keeps_nothing_down(site):
    """`hbmgr add --docker` writes these lines for the units around docker."""
    n1, n2 = site.nodes
    section = "unit = shop\nmonitor = true\n\n[app#2]\nunit = wiki\noptional = true\nrestart = 2"
    for node in site.nodes:
        (node.system.root / "etc/systemd/system/wiki.service").write_text(WIKI)
        (node.system.root / "etc/opensvc/web.env").write_text(SERVICE.format(section))
        node.run("systemctl daemon-reload; hbmgr reload")
    n1.run("hbmgr on web && systemctl is-active shop")
    n1.wait("hbmgr status | grep ALARM", "app#2")
    n1.run("hbmgr switch web")
    n2.wait("hbmgr status | grep ALARM", "app#2")
    n2.run("touch /srv/repaired")
    n2.wait("systemctl is-active wiki | grep -x active", "active")
    n2.run("systemctl is-active shop")
