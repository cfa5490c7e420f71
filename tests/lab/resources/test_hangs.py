"""Several servers accept no client. Each is reported; only a monitored one in a deadlock is restarted."""

import sys

import pytest

from opensvc_hb.linux.hangs.check_record import CheckRecord
from opensvc_hb.linux.hangs.judgement import PATIENCE_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.programs import stalling_server

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

SERVER = f"{sys.executable} -IS {stalling_server.__file__}"
OWN_NETWORK = "/usr/bin/unshare --net /bin/sh -c 'ip link set lo up; exec {}'"
SERVERS = {  # by port: the command, further keywords, and the first client's request
    7001: (f"{SERVER} 7001 0", "monitor = false", "deadlock"),
    7002: (f"{SERVER} 7002 0", "tags = no_restart_on_hang", "deadlock"),
    7003: (f"{SERVER} 7003 0", "", "stream"),
    7004: (f"{SERVER} 7004 500", "", "hello"),
    7005: (f"{SERVER} 7005 0", "", "deadlock"),
    7006: (OWN_NETWORK.format(f"{SERVER} 7006 0"), "", "deadlock"),
    7007: (f"{SERVER} 7007 0", "", "import"),
}
# The first client of a server that waits gives up. The second client waits.
CLIENTS = """
until exec 3<>/dev/tcp/127.0.0.1/$0; do sleep 0.2; done
printf $1 >&3
[ $1 = stream -o $1 = hello ] || { read -n 99 -t 5 <&3; exec 3>&-; }
exec 4<>/dev/tcp/127.0.0.1/$0 sleep 600
"""
ASKING_SCRIPT = f"""#!/bin/bash
case $1 in
start) setsid {SERVER} 7001 0 </dev/null >/dev/null 2>&1 & echo $! >/run/asks.pid; sleep 1 ;;
stop) kill -KILL $(cat /run/asks.pid); true ;;
status) {{ printf hello >&3 && read -n 1 -t 3 <&3; }} 3<>/dev/tcp/127.0.0.1/7001 || exit 1 ;;
esac
"""


def server_pids(node):
    lines = node.run(["pgrep", "-af", f"^{SERVER}"]).out.splitlines()
    return {int(line.split()[-2]): line.split()[0] for line in lines}


def stalled_ports(node):
    alarms = [alarm for alarm in node.status()["alarms"] if alarm["id"].startswith("clients-")]
    return {int(alarm["subject"]) for alarm in alarms}


def test_each_stalled_port_is_reported_and_only_a_monitored_server_that_hangs_is_restarted(lab):
    sections = [
        f"[app#{port}]\ntype = simple\nstart = {command}\n{keywords}"
        for port, (command, keywords, _request) in SERVERS.items()
    ]
    ready(lab, 20.0, ProbeService("web", more="\n".join(sections)))
    n1 = lab.node("n1")
    lab.wait(lambda: server_pids(n1).keys() == SERVERS.keys(), "all servers run")
    first_pids = server_pids(n1)
    for port, (_command, _keywords, request) in SERVERS.items():
        n1.spawn(["nsenter", "-n", "-t", first_pids[port], "bash", "-c", CLIENTS, str(port), request])

    spared = {7001, 7002, 7003, 7004, 7007}

    def replaced_ports():
        return {port for port, pid in server_pids(n1).items() if pid != first_pids[port]}

    lab.wait(lambda: replaced_ports() >= {7005, 7006}, "two hangs have ended", 120)
    lab.wait(lambda: stalled_ports(n1) == spared, "each other port has an alarm", 120)
    lab.wait(lambda: server_pids(n1).keys() == SERVERS.keys(), "all servers run again")
    assert replaced_ports() == {7005, 7006}


@pytest.mark.any_agent
def test_server_that_is_too_full_for_its_scripts_status_is_restarted_only_once_it_is_stopped(lab, workdir):
    script = workdir / "asks"
    script.write_text(ASKING_SCRIPT)
    script.chmod(0o755)
    section = f"[app#2]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\n"
    ready(lab, 20.0, ProbeService("web", more=section))
    n1 = lab.node("n1")
    record = CheckRecord(str(n1.root / "run/opensvc"), "web", "app#2")
    first_pid = server_pids(n1)[7001]
    n1.spawn(["bash", "-c", CLIENTS, "7001", "stream"])

    def has_outlasted_patience():
        series = record.series()
        return series is not None and series.activity.at > series.since + 2 * PATIENCE_S

    lab.wait(has_outlasted_patience, "its status keeps failing", 120)
    assert (server_pids(n1), record.series().condition.is_at_work) == ({7001: first_pid}, True)
    n1.run(["kill", "-STOP", first_pid]).check()
    lab.wait(lambda: server_pids(n1).get(7001) not in (None, first_pid), "it is restarted", 120)
