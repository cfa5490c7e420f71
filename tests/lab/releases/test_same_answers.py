"""A script for the last release gets the same answers after an upgrade to today's tree.

The release's own `setup` and `add` make two clusters. One is upgraded, and both go through the same states.
"""

import pytest

from opensvc_hb import __version__
from opensvc_hb.node.status_types import states_of
from tests import released
from tests.lab.installation.readers_lab import BEATS, DATA, ROOT
from tests.lab.releases.release_facts import exit_code, json_types, json_values, metrics
from tests.lab.releases.release_twins import NOTIFIED, Cluster, ClusterPair

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

NODES = ("n1", "n2")
JSON = "--format json"
TIMEOUT_S = 8
SETTINGS = f"[hb]\nnotify = {ROOT}/bin/notify\nmonitor_interval = 3\nstatus_interval = 10\n"
APPLICATION = """#!/bin/sh
name=${0##*/}
case $1 in
start) test ! -e /run/$name.broken && touch /run/$name.up;;
stop) rm -f /run/$name.up;;
*) test -e /run/$name.up;;
esac
"""
NOTIFY = f"""#!/bin/sh
printf '%s\\t%s\\n' "$(cat)" "$(env | grep -o '^OPENSVC_[A-Z_]*' | xargs)" >>{ROOT}/{NOTIFIED}
"""
CLIENT = f"""#!/usr/bin/env python
import json, sys
from opensvc_hb.client import request
print(json.dumps(request("{ROOT}/run/opensvc/hb.sock", dict(request=sys.argv[1], service="web"), 60)))
"""
HAND_WRITTEN = f"""[DEFAULT]
service_type = DEV
nodes = n1 n2
[hb#0]
type = OpenHA
[fs#1]
type = flag
path = /run/site.here
[fs#2]
type = directory
path = /run/site
[app#1]
script = {ROOT}/bin/site
start = 1
stop = 1
check = 1
"""

# `check` comes first, because it makes all nodes look again.
PLAYBOOK_QUERIES = {"hbmgr check": exit_code, "hbmgr status --exit-code": exit_code}
MONITORING_QUERIES = {
    f"hbmgr check {JSON}": json_values,
    f"hbmgr status --exit-code {JSON}": json_values,
    f"hbmgr health {JSON}": json_values,
    "hbmgr metrics": metrics,
    "svcmgr -s web status": exit_code,
}
OTHER_QUERIES = {
    f"hbmgr status web --exit-code {JSON}": json_values,
    f"hbmgr links {JSON}": json_values,
    f"hbmgr events web {JSON}": json_types,
    f"hbmgr events web --explain {JSON}": json_types,
    f"hbmgr report {JSON}": json_types,
    f"hbmgr config check {JSON}": json_values,
    f"hbmgr guard test {JSON}": json_values,
    f"hbmgr agent {JSON}": json_values,
    f"svcmon {JSON}": json_values,
    f"svcmgr -s web print status {JSON}": json_values,
    f"svcmgr -s web print config {JSON}": json_values,
    "svcmgr -s web json status": json_values,
    "svcmgr -s web validate config": exit_code,
    "openha service -s": exit_code,
    f"{ROOT}/bin/client instances": json_values,
    f"{ROOT}/bin/client statuses": json_values,
}


@pytest.fixture(params=[released.LAST])
def clusters(request, workdir, needs_root, source_of):
    source = source_of(request.param)
    with (
        Cluster(workdir / "cluster-old", source, source) as kept,
        Cluster(workdir / "cluster-new", source, released.TOP) as upgraded,
    ):
        yield ClusterPair(request.param, kept, upgraded)


def set_up(cluster):
    n1 = cluster.node("n1")
    driver = (cluster.source / "conf.d/examples/flag.py").read_text()
    for node in cluster.nodes:
        for name in ("web", "db", "site", "more"):
            node.write(f"bin/{name}", APPLICATION, 0o755)
        node.write("bin/notify", NOTIFY, 0o755)
        node.write("bin/client", CLIENT, 0o755)
        node.write("bin/no-first-line", "exit 0\n", 0o755)
        node.write("db.conf", "port 1\n")
        node.write(NOTIFIED, "")
        node.write("etc/opensvc/hb/hb.conf", SETTINGS)
        node.write("etc/opensvc/drivers/resource/fs/flag.py", driver)
    cluster.type(n1, f"hbmgr setup n2 --disk {BEATS} --timeout {TIMEOUT_S}")
    cluster.start_daemons()
    disk = f"--disk {DATA} --mount /srv/web --mkfs"
    cluster.type(n1, f"hbmgr add web --script {ROOT}/bin/web --ip 192.0.2.10 {disk} --start")
    checks = f"--check '/bin/test ! -e /run/unfit' --kw DEFAULT.config_paths={ROOT}/db.conf"
    cluster.type(n1, f"hbmgr add db --script {ROOT}/bin/db {checks} --start")


def wait_for_alarm(clusters, node, alarm_id, is_raised=True):
    def is_reached(status):
        return any(alarm["id"] == alarm_id for alarm in status["alarms"]) == is_raised

    clusters.wait(node, is_reached, f"{alarm_id} {'begins' if is_raised else 'ends'} on {node}")


def look(clusters, *nodes):
    for node in nodes:
        clusters.ask(node, MONITORING_QUERIES)
        clusters.compare_notifications(node)


def patch_day(clusters):
    """The commands of ansible-patch-day.yml; n2 is upgraded with its services running."""
    clusters.type("n1", "hbmgr standby --reason patch")
    clusters.both(lambda cluster: cluster.upgrade("n1"))
    clusters.wait_for_states("web", "STOPPED", "STARTED")
    clusters.ask("n1", PLAYBOOK_QUERIES)
    clusters.type("n1", "hbmgr online")
    clusters.ask("n2", PLAYBOOK_QUERIES)
    clusters.both(lambda cluster: cluster.upgrade("n2"))
    for service in ("web", "db"):
        clusters.wait_for_states(service, "STOPPED", "STARTED")
    for node in NODES:
        assert clusters.kept.node(node).status()["version"] == released.shown_version(clusters.release)
        assert clusters.upgraded.node(node).status()["version"] == __version__


def upgraded(clusters):
    clusters.ask("n1", {**PLAYBOOK_QUERIES, "hbmgr health": exit_code})
    for node in clusters.upgraded.nodes:
        clusters.type(node.name, f"hbmgr reload {JSON}")
    clusters.type("n1", f"hbmgr giveback --all {JSON}")


def healthy(clusters):
    look(clusters, *NODES)
    clusters.ask("n1", OTHER_QUERIES)
    clusters.type(
        "n1",
        f"hbmgr switch web {JSON}",
        f"hbmgr giveback web {JSON}",
        f"hbmgr drill db --yes {JSON}",
        f"hbmgr notify test {JSON}",
        f"hbmgr add more --script {ROOT}/bin/more {JSON}",
        f"hbmgr remove more {JSON}",
    )


def mistakes(clusters):
    clusters.type(
        "n1",
        f"hbmgr status nosuch {JSON}",
        f"hbmgr on web,nosuch {JSON}",
        f"hbmgr standby n9 {JSON}",
        f"hbmgr switch web --to n9 {JSON}",
        f"hbmgr confirm-dead n2 --reason wrong {JSON}",
        "hbmgr status --nosuch",
        "svcmgr -s web stop",
        "svcmgr -s nosuch status",
    )


def repeated_options(clusters):
    clusters.type(
        "n1",
        "hbmgr --format json status --format text",
        "hbmgr events --last 5 --last 9",
        "hbmgr on web --reason wrapper --reason person",
        "svcmgr -s web logs --lines 5 --lines 9",
    )


def held(clusters):
    clusters.type("n1", f"hbmgr hold web {JSON}")
    look(clusters, "n1")


def by_hand(clusters):
    for action in ("stopip", "stopapp", "stopfs", "stop --rid fs#1", "stop --rid app#1,fs#1"):
        clusters.type("n1", f"svcmgr -s web --cluster {action}", "svcmgr -s web --cluster start")
    clusters.type("n1", f"hbmgr on web {JSON}")


def off(clusters):
    clusters.type("n1", f"hbmgr off db {JSON}")
    look(clusters, "n1")
    clusters.type("n1", f"hbmgr on db {JSON}")


def frozen(clusters):
    clusters.type("n2", f"hbmgr freeze-stop web {JSON}")
    clusters.wait_for_states("web", "STARTED", "FROZEN_STOP")
    look(clusters, "n1")
    clusters.type("n1", f"hbmgr switch web {JSON}")
    clusters.type("n2", f"hbmgr unfreeze web {JSON}")


def standby(clusters):
    clusters.type("n2", f"hbmgr standby --reason patch {JSON}")
    look(clusters, *NODES)
    clusters.type("n2", f"hbmgr online {JSON}")


def start_hand_written(clusters, triggers):
    for node in (*clusters.kept.nodes, *clusters.upgraded.nodes):
        node.write("etc/opensvc/site.env", HAND_WRITTEN + triggers)
    for node in NODES:
        clusters.prepare(node, "hbmgr reload")
    clusters.ask("n1", {"hbmgr check": exit_code})
    clusters.prepare("n1", "hbmgr on site")
    clusters.wait_for_states("site", "STARTED", "STOPPED")
    clusters.ask("n1", {**PLAYBOOK_QUERIES, "svcmgr -s site validate config": exit_code})


def advice(clusters):
    """A file with a site's driver, and with a trigger whose program is gone."""
    start_hand_written(clusters, "post_start = /nowhere/inventory\n")
    for action in ("stop --rid fs#1", "start --rid fs#1", "restart --rid fs#2"):
        clusters.type("n1", f"svcmgr -s site --cluster {action}")


def start_provides(clusters):
    """One trigger needs a shell, and another one's program comes with the start."""
    triggers = (
        f"blocking_pre_start = {ROOT}/bin/no-first-line >/dev/null\n"
        "pre_start = /bin/cp /bin/true /run/control\n"
        "blocking_post_start = /run/control\n"
    )
    start_hand_written(clusters, triggers)
    clusters.type("n1", "hbmgr switch site --to n2", "hbmgr remove site")


def settings_differ(clusters):
    clusters.prepare("n2", f"echo port 2 >{ROOT}/db.conf")
    look(clusters, "n1")
    clusters.prepare("n2", f"echo port 1 >{ROOT}/db.conf")


def check_fails(clusters):
    clusters.prepare("n2", "touch /run/unfit")
    wait_for_alarm(clusters, "n1", "peer-check-failed")
    look(clusters, *NODES)
    clusters.type("n1", f"hbmgr switch db {JSON}")
    clusters.prepare("n2", "rm /run/unfit")
    wait_for_alarm(clusters, "n1", "peer-check-failed", is_raised=False)


def script_missing(clusters):
    clusters.prepare("n2", f"mv {ROOT}/bin/db {ROOT}/bin/db.away && hbmgr reload")
    clusters.ask("n2", {"hbmgr check": exit_code})
    wait_for_alarm(clusters, "n1", "peer-cannot-start")
    look(clusters, "n1")
    clusters.type("n1", f"hbmgr switch db {JSON}")
    clusters.prepare("n2", f"mv {ROOT}/bin/db.away {ROOT}/bin/db && hbmgr reload")
    clusters.ask("n2", {"hbmgr check": exit_code})
    wait_for_alarm(clusters, "n1", "peer-cannot-start", is_raised=False)


def application_restarted(clusters):
    clusters.prepare("n1", "rm /run/web.up && until test -e /run/web.up; do sleep 0.2; done")
    look(clusters, "n1")


def link_down(clusters):
    clusters.both(lambda cluster: cluster.cut("n2", "eth2"))
    wait_for_alarm(clusters, "n1", "link-down")
    look(clusters, "n1")
    clusters.both(lambda cluster: cluster.heal("n2", "eth2"))
    wait_for_alarm(clusters, "n1", "link-down", is_raised=False)


def start_failed(clusters):
    clusters.prepare("n2", "touch /run/db.broken")
    clusters.type("n1", f"hbmgr switch db {JSON}")
    clusters.wait("n2", lambda status: states_of(status["services"]["db"])["n1"] == "STARTED", "db is back")
    look(clusters, *NODES)
    clusters.prepare("n2", "rm /run/db.broken")
    clusters.type("n2", f"hbmgr retry db {JSON}")


def node_dead(clusters):
    clusters.both(lambda cluster: cluster.node("n1").kill())
    for service in ("web", "db"):
        clusters.wait_for_states(service, "UNKNOWN", "STARTED", ["n2"])
    look(clusters, "n2")
    clusters.ask("n2", OTHER_QUERIES)
    clusters.type("n2", f"hbmgr switch web {JSON}", f"hbmgr confirm-dead n1 --reason off {JSON}")


def no_daemon(clusters):
    clusters.type("n2", f"hbmgr leave {JSON}")
    clusters.both(lambda cluster: cluster.wait(lambda: not cluster.node("n2").daemon.running, "n2 has left"))
    clusters.ask("n2", MONITORING_QUERIES)
    clusters.type("n2", f"hbmgr switch web {JSON}", f"hbmgr leave {JSON}")


STATES = (
    patch_day,
    upgraded,
    healthy,
    mistakes,
    repeated_options,
    held,
    by_hand,
    off,
    frozen,
    standby,
    advice,
    start_provides,
    settings_differ,
    check_fails,
    script_missing,
    application_restarted,
    link_down,
    start_failed,
    node_dead,
    no_daemon,
)


def test_each_difference_from_a_release_is_a_listed_correction(clusters):
    clusters.both(set_up)
    unlisted = clusters.play(STATES)
    assert not unlisted, "\n".join(unlisted)
