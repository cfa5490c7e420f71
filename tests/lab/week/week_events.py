"""The events of an administrator's week. Each one meets the cluster and the plain server at the same time.

A pause here is the duration of a fault. Nobody types a command of the cluster to recover from an event.
"""

from __future__ import annotations

import enum
import time
from typing import Callable, NamedTuple

from tests.lab.server_site import Server
from tests.lab.week.week_site import (
    CLUSTER_PACKAGES,
    DATABASE_UNIT,
    LIMIT_S,
    PHP_UNIT,
    PHP_VERSION,
    PLAIN_ADDRESS,
    POSTGRESQL_VERSION,
    PYTHON,
    REINSTALL,
    SERVERS,
    SERVICES,
    UNITS,
    Week,
    now_s,
    on_each,
    type_on,
)

OUTAGE_S = 12.0  # more than two timeouts
SIGNAL_DAEMON = "systemctl kill --kill-whom main --signal {signal} opensvc-hb"
PHP_WORKERS = 5  # Debian's pm.max_children


class Outcome(enum.Enum):
    """What an event may do to the services."""

    UNTOUCHED = "the same processes go on"
    STAYS = "the services stay on their node"
    MAY_MOVE = "the services may move"
    MAY_RESET = "the services may move, and their former node may be reset"

    @property
    def may_move(self) -> bool:
        return self in (Outcome.MAY_MOVE, Outcome.MAY_RESET)


class Event(NamedTuple):
    name: str
    act: Callable[[Week], None]  # it ends the fault too, as the world or an administrator would
    outcome: Outcome
    is_compared: bool = True  # False if the plain server is left out, because it would never recover


class Observation(NamedTuple):
    waits_s: dict[str, float]  # the longest wait of each service's client
    plain_waits_s: dict[str, float]  # the same on the plain server
    has_moved: bool
    has_new_processes: bool
    lost_rows: list[int]


def observe(week: Week, event: Event) -> Observation:
    """Play an event; fail unless the clients are served and the services protected afterwards."""
    week.gather()
    processes = week.processes()
    began_at = now_s()
    event.act(week)
    week.wait_until_served()
    waits_s = {name: week.longest_wait_s(name, began_at) for name in SERVICES}
    plain_waits_s = {name: week.longest_wait_s(f"plain-{name}", began_at) for name in SERVICES}
    week.wait_until_protected()
    has_moved = bool(week.services_on(week.spare))
    return Observation(waits_s, plain_waits_s, has_moved, week.processes() != processes, week.lost_rows())


# -- our daemon is away, or a machine stalls ------------------------------------------------------


def crash_daemon(week: Week) -> None:
    week.active.run(SIGNAL_DAEMON.format(signal="KILL"))


def stop_daemon(week: Week) -> None:
    week.active.run("systemctl stop opensvc-hb")
    week.wait_until_moved()
    last_line = week.active.run("tail -n 1 /var/log/postgresql/postgresql-*-main.log")
    assert "database system is shut down" in last_line
    week.active.run("systemctl start opensvc-hb")


def hang_daemon(week: Week) -> None:
    """Systemd's watchdog replaces the daemon."""
    main_pid = "systemctl show --property MainPID --value opensvc-hb"
    hung_pid = week.active.status(main_pid)
    week.active.run(SIGNAL_DAEMON.format(signal="STOP"))
    week.active.wait_for(lambda: week.active.status(main_pid) not in (hung_pid, "0"), "a new daemon")
    week.active.wait_for(
        lambda: "the guardian" in week.active.status("hbmgr events pg --last 20"), "its reports"
    )


def restart_both_daemons(week: Week) -> None:
    type_on(week.pair, "systemctl restart opensvc-hb")


def restart_both_daemons_slowly(week: Week) -> None:
    type_on(week.pair, "systemctl stop opensvc-hb; sleep 8; systemctl start opensvc-hb")


def pause_all(week: Week) -> None:
    on_each(week.nodes, lambda node: node.pause(5.0))


def _without_spare(week: Week, act: Callable[[], object]) -> None:
    week.spare.run("hbmgr standby --reason repair", LIMIT_S)
    week.spare.shut_down()
    act()
    week.wait_until_served()
    week.spare.power_on()
    week.spare.run("hbmgr online", LIMIT_S)


def _fail_disks(nodes: tuple[Server, ...], name: str, seconds: float) -> None:
    on_each(nodes, lambda node: node.set_disks([name], are_connected=False))
    time.sleep(seconds)
    on_each(nodes, lambda node: node.set_disks([name], are_connected=True))


def fail_heartbeat_disk_without_spare(week: Week) -> None:
    _without_spare(week, lambda: _fail_disks((week.active,), "hb", 4.0))


def reboot_switch(week: Week) -> None:
    on_each(week.nodes, lambda node: node.set_carrier(has_carrier=False))
    time.sleep(40.0)
    on_each(week.nodes, lambda node: node.set_carrier(has_carrier=True))


# -- an application needs patience ----------------------------------------------------------------


def mistype_and_reboot(week: Week) -> None:
    """The service moves, so the node with the mended file must serve when the other one shuts down."""
    typo = "/etc/nginx/conf.d/typo.conf"
    mistake = f"echo 'gzipp on;' >{typo}; ! systemctl restart nginx"
    type_on(week.servers, f"{mistake}; sleep 25; rm {typo}; systemctl restart nginx")
    week.wait_until_protected()
    (node,) = (node for node in week.pair if "shop" in week.services_on(node))
    node.shut_down()
    week.wait_until_served()
    node.power_on()


def crash_three_times_without_spare(week: Week) -> None:
    def crash_three_times() -> None:
        for _ in range(3):
            type_on(week.servers, f"systemctl kill --signal KILL {PHP_UNIT}")
            if week.suite == "bookworm":  # this unit has no `Restart=` there, so the administrator acts
                week.plain.run(f"systemctl restart {PHP_UNIT}", LIMIT_S)
            week.wait_until_served(4.0)

    _without_spare(week, crash_three_times)


def wait_for_dependency(week: Week) -> None:
    """PHP exits at once while a server that it needs is away, and its unit tries for ever."""
    folder = f"/run/systemd/system/{PHP_UNIT}.service.d"
    wrapper = f"sh -c 'test ! -e /run/away && exec /usr/sbin/php-fpm{PHP_VERSION} --nodaemonize'"
    settings = f"[Service]\nType=simple\nRestart=always\nRestartSec=3\nExecStart=\nExecStart={wrapper}"
    drop_in = f"mkdir -p {folder}; cat >{folder}/late.conf <<'END'\n{settings}\nEND"
    type_on(week.nodes, f"{drop_in}\nsystemctl daemon-reload; touch /run/away")
    type_on(week.servers, f"systemctl restart {PHP_UNIT} || true")
    time.sleep(70.0)
    type_on(week.nodes, "rm /run/away")
    week.wait_until_served()
    type_on(week.nodes, f"rm {folder}/late.conf; systemctl daemon-reload")


def restart_network(week: Week) -> None:
    for command in ("systemctl restart systemd-networkd", "networkctl reconfigure eth0") * 2:
        type_on(week.servers, command)
        week.wait_until_served(3.0)
    week.active.wait("networkctl list eth0", "configured")  # otherwise networkd has not touched it


def recover_slowly(week: Week) -> None:
    """PostgreSQL's unit has no time limit for its start."""
    settings = f"/etc/postgresql/{POSTGRESQL_VERSION}/main/postgresql.conf"
    script = f"""
    cp --archive {settings} /root/settings
    pg_conftool set restore_command 'rm /tmp/slow && sleep 140; false'
    runuser -u postgres touch /tmp/slow /var/lib/postgresql/{POSTGRESQL_VERSION}/main/recovery.signal
    systemctl restart {DATABASE_UNIT}
    cp --archive /root/settings {settings}
    """
    type_on(week.servers, script)


def occupy_all_workers(week: Week) -> None:
    hosts = (week.address("shop"), PLAIN_ADDRESS) * PHP_WORKERS
    urls = " ".join(f"'http://{host}:8080/index.php?busy=55'" for host in hosts)
    week.client.run(f"curl --fail --silent --parallel --parallel-immediate {urls}", LIMIT_S)


def stop_slowly(week: Week) -> None:
    checkpointer = "$(pgrep --uid postgres --full checkpointer)"
    hold = f"pid={checkpointer}; kill -STOP $pid; (sleep 25; kill -CONT $pid) &"
    type_on(week.servers, f"{hold} systemctl restart {DATABASE_UNIT}")


def use_all_connections(week: Week) -> None:
    query = "psql postgresql://shop:secret@$host/shop --command 'select pg_sleep(20)' >/dev/null 2>&1"
    crowd = (
        f"for host in {week.address('pg')} {PLAIN_ADDRESS}; do for _ in $(seq 110); do {query} & done; done"
    )
    week.client.run(f"{crowd}; wait", LIMIT_S)


# -- routine --------------------------------------------------------------------------------------


def reload_and_rotate(week: Week) -> None:
    type_on(week.servers, f"systemctl reload {UNITS}; logrotate --force /etc/logrotate.conf")
    type_on(week.servers, "systemctl daemon-reexec; systemctl daemon-reload")


def restart_three_times(week: Week) -> None:
    for _ in range(3):
        type_on(week.servers, f"systemctl restart {UNITS}")
        week.wait_until_served(3.0)


def stop_and_start(week: Week) -> None:
    type_on(
        week.servers, f"systemctl stop {DATABASE_UNIT} nginx; sleep 18; systemctl start {DATABASE_UNIT} nginx"
    )


def upgrade_applications(week: Week) -> None:
    type_on(week.servers, f"{REINSTALL} --no-download {SERVERS}")


def upgrade_python(week: Week) -> None:
    type_on(week.servers, f"{REINSTALL} --no-download {PYTHON}")


def upgrade_cluster_software(week: Week) -> None:
    week.active.run(f"dpkg --install {CLUSTER_PACKAGES}", LIMIT_S)


def restart_everything(week: Week) -> None:
    """As needrestart does after an upgrade of the C library."""
    type_on(week.servers, f"systemctl try-restart opensvc-hb {UNITS} ssh systemd-journald")


def drop_heartbeats(week: Week) -> None:
    chain = "add table inet week; add chain inet week input { type filter hook input priority 0; }"
    type_on(week.pair, f"nft '{chain}; add rule inet week input meta l4proto udp drop'")
    time.sleep(OUTAGE_S)
    type_on(week.pair, "nft delete table inet week")


def fail_heartbeat_disk(week: Week) -> None:
    _fail_disks(week.pair, "hb", OUTAGE_S)


def fill_own_disks(week: Week) -> None:
    type_on(week.nodes, "! cat /dev/zero >/mnt/local/filler")
    time.sleep(OUTAGE_S)
    type_on(week.nodes, "rm /mnt/local/filler")


def break_own_disks(week: Week) -> None:
    """The nodes serve with a read-only disk until their next boot."""
    type_on(week.nodes, "mount -o remount,abort /dev/disk/by-id/scsi-local /mnt/local; ! touch /var/log/new")
    week.wait_until_served(OUTAGE_S)
    assert week.services_on(week.active) == SERVICES.keys()
    cut_all_power(week)


# -- failures -------------------------------------------------------------------------------------


def _cycle_power(node: Server) -> None:
    node.kill()
    node.power_on()


def cut_all_power(week: Week) -> None:
    on_each(week.nodes, Server.kill)
    on_each(week.nodes, Server.power_on)


def let_spare_boot_in_a_loop(week: Week) -> None:
    for seconds in (1.0, 4.0, 6.0):
        _cycle_power(week.spare)
        time.sleep(seconds)


def crash_database(week: Week) -> None:
    """Debian's unit does not restart it, so the plain server needs its administrator."""
    type_on(week.servers, f"systemctl kill --signal KILL {DATABASE_UNIT}")
    week.plain.run(f"systemctl restart {DATABASE_UNIT}", LIMIT_S)


def hang_database(week: Week) -> None:
    week.active.run(f"systemctl kill --signal STOP {DATABASE_UNIT}")
    week.wait_until_served()


def pull_cable(week: Week) -> None:
    on_each(week.servers, lambda node: node.set_carrier(has_carrier=False))
    week.wait_until_moved()
    on_each(week.servers, lambda node: node.set_carrier(has_carrier=True))


def fail_data_disk(week: Week) -> None:
    week.active.set_disks(["pg"], are_connected=False)
    week.wait_until_moved(["pg"])
    week.active.set_disks(["pg"], are_connected=True)


def pause_active_node(week: Week) -> None:
    """The node wakes with mounts that the other one has taken. An unmount would write, so it is reset."""
    former_resets = week.active.resets()
    on_each(week.servers, lambda node: node.pause(10.0))
    week.active.wait_for(lambda: week.active.resets() != former_resets, "its guardian decides a reset")
    _cycle_power(week.active)


def cut_power(week: Week) -> None:
    on_each(week.servers, Server.kill)
    week.wait_until_moved()
    on_each(week.servers, Server.power_on)


LEASE_EVENTS = (
    Event("our daemon crashes", crash_daemon, Outcome.UNTOUCHED),
    Event("our daemon is stopped", stop_daemon, Outcome.MAY_MOVE),
    Event("our daemon hangs", hang_daemon, Outcome.MAY_MOVE),
    Event("both daemons restart", restart_both_daemons, Outcome.UNTOUCHED),
    Event("both daemons are away for 8 s", restart_both_daemons_slowly, Outcome.UNTOUCHED),
    Event("all machines pause for 5 s", pause_all, Outcome.UNTOUCHED),
    Event(
        "the spare is off, and the heartbeat disk fails", fail_heartbeat_disk_without_spare, Outcome.UNTOUCHED
    ),
    Event("the only switch reboots", reboot_switch, Outcome.STAYS),
)
PATIENCE_EVENTS = (
    Event("a typing error, and a reboot of the other node", mistype_and_reboot, Outcome.MAY_MOVE),
    Event("the spare is off, and PHP crashes three times", crash_three_times_without_spare, Outcome.STAYS),
    Event("PHP waits 70 s for another server", wait_for_dependency, Outcome.MAY_MOVE),
    Event("the network is restarted four times", restart_network, Outcome.UNTOUCHED),
    Event("the database recovers for 140 s", recover_slowly, Outcome.STAYS),
    Event("all workers are busy for 55 s", occupy_all_workers, Outcome.UNTOUCHED),
    Event("the database needs 25 s to stop", stop_slowly, Outcome.STAYS),
    Event("the database has no free connection", use_all_connections, Outcome.UNTOUCHED),
)
ROUTINE_EVENTS = (
    Event("a reload, and a rotation of the logs", reload_and_rotate, Outcome.UNTOUCHED),
    Event("three restarts by hand", restart_three_times, Outcome.STAYS),
    Event("a stop by hand for 18 s", stop_and_start, Outcome.STAYS),
    Event("an upgrade of the applications", upgrade_applications, Outcome.STAYS),
    Event("an upgrade of Python", upgrade_python, Outcome.UNTOUCHED),
    Event("an upgrade of our packages", upgrade_cluster_software, Outcome.UNTOUCHED),
    Event("a restart of all units", restart_everything, Outcome.STAYS),
    Event("a firewall drops the heartbeats", drop_heartbeats, Outcome.UNTOUCHED),
    Event("the heartbeat disk fails", fail_heartbeat_disk, Outcome.UNTOUCHED),
    Event("the nodes' own disks are full", fill_own_disks, Outcome.UNTOUCHED),
    Event("the spare boots in a loop", let_spare_boot_in_a_loop, Outcome.UNTOUCHED),
)
FAILURE_EVENTS = (
    Event("the database crashes", crash_database, Outcome.STAYS),
    Event("the database hangs", hang_database, Outcome.STAYS, is_compared=False),
    Event("the cable is pulled", pull_cable, Outcome.MAY_MOVE),
    Event("the data disk fails", fail_data_disk, Outcome.MAY_MOVE, is_compared=False),
    Event("a power cut", cut_power, Outcome.MAY_MOVE),
    Event("a power cut of all nodes", cut_all_power, Outcome.MAY_MOVE),
    Event("the nodes' own disks turn read-only, and all boot", break_own_disks, Outcome.MAY_MOVE),
    # This comes last, because a write of the waking node can damage the data on a disk without a reservation.
    Event("the active node pauses for 10 s", pause_active_node, Outcome.MAY_RESET),
)
EVENTS = (*LEASE_EVENTS, *PATIENCE_EVENTS, *ROUTINE_EVENTS, *FAILURE_EVENTS)
