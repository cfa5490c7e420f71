"""The one list of the events of an administrator's week.

A site can play each event for which it has the traits. Its stage plays only those that meet other code there:
an event of the lease runs with a heartbeat disk and with a witness, and a takeover with each kind of data.
If an event has found a fault on a cluster of the README, it stays there.
Each event that the lab leaves out is played on the README's cluster with a shared disk.

Nobody types a command of the cluster to recover from an event, except from a mistake.
"""

import os
import re
from collections.abc import Callable, Iterable

from tests.lab.watch import Outcome
from tests.lab.week import application_events as applications
from tests.lab.week import machine_events as machines
from tests.lab.week.advice import mistake
from tests.lab.week.week_base import Trait
from tests.lab.week.week_judge import Event, Site
from tests.vm.week import kernel_events as kernels
from tests.vm.week import restore_events as restores

LAB, SHARED_DISK, REPLICATED, COPIES = Site.LAB, Site.SHARED_DISK, Site.REPLICATED, Site.COPIES

LEASE_EVENTS = (
    Event("our daemon crashes", machines.crash_daemon, Outcome.UNTOUCHED, sites=LAB | REPLICATED),
    Event("our daemon is stopped", machines.stop_daemon, Outcome.MAY_MOVE, sites=~LAB),
    Event("our daemon hangs", machines.hang_daemon, Outcome.MAY_MOVE),
    Event("both daemons restart", machines.restart_both_daemons, Outcome.UNTOUCHED, sites=LAB | COPIES),
    Event(
        "both daemons are away for 8 s",
        machines.restart_both_daemons_slowly,
        Outcome.UNTOUCHED,
        sites=SHARED_DISK | COPIES,
    ),
    Event("all machines pause for 5 s", machines.pause_all, Outcome.UNTOUCHED, sites=LAB | COPIES),
    Event(
        "the spare is off, and the heartbeat disk fails",
        machines.fail_heartbeat_disk_without_spare,
        Outcome.UNTOUCHED,
        sites=SHARED_DISK | COPIES,
    ),
    Event("the only switch reboots", machines.reboot_switch, Outcome.STAYS, sites=~LAB),
    Event(
        "the network is away for 4 s",
        kernels.lose_network_briefly,
        Outcome.UNTOUCHED,
        Trait.KERNELS,
        sites=SHARED_DISK | REPLICATED,
    ),
    Event(
        "the network is away for 20 s",
        kernels.lose_network,
        Outcome.STAYS,
        Trait.KERNELS,
        sites=SHARED_DISK | REPLICATED,
    ),
    Event(
        "both nodes pause, 0.6 s apart",
        kernels.pause_unevenly,
        Outcome.UNTOUCHED,
        Trait.KERNELS,
        sites=SHARED_DISK | REPLICATED,
    ),
    Event(
        "the witness is away, and the spare reboots",
        kernels.reboot_spare_without_witness,
        Outcome.UNTOUCHED,
        Trait.WITNESS,
        sites=REPLICATED,
    ),
)
PATIENCE_EVENTS = (
    Event(
        "a typing error, and a reboot of the other node",
        applications.mistype_and_reboot,
        Outcome.MAY_MOVE,
        Trait.PLAIN_SERVER,
    ),
    Event(
        "the spare is off, and PHP crashes three times",
        applications.crash_three_times_without_spare,
        Outcome.STAYS,
        Trait.PLAIN_SERVER,
    ),
    Event(
        "PHP waits 70 s for another server",
        applications.wait_for_dependency,
        Outcome.MAY_MOVE,
        Trait.PLAIN_SERVER,
    ),
    Event(
        "the network is restarted four times",
        machines.restart_network,
        Outcome.UNTOUCHED,
        sites=SHARED_DISK | COPIES,
    ),
    Event("the database recovers for 140 s", applications.recover_slowly, Outcome.STAYS, Trait.PLAIN_SERVER),
    Event(
        "all workers are busy for 55 s",
        applications.occupy_all_workers,
        Outcome.UNTOUCHED,
        Trait.PLAIN_SERVER,
    ),
    Event("the database needs 25 s to stop", applications.stop_slowly, Outcome.STAYS, Trait.PLAIN_SERVER),
    Event(
        "the database has no free connection",
        applications.use_all_connections,
        Outcome.UNTOUCHED,
        Trait.PLAIN_SERVER,
    ),
)
ROUTINE_EVENTS = (
    Event(
        "a reload, and a rotation of the logs",
        applications.reload_and_rotate,
        Outcome.UNTOUCHED,
        Trait.PLAIN_SERVER,
    ),
    Event("three restarts by hand", machines.restart_three_times, Outcome.STAYS, sites=LAB | SHARED_DISK),
    Event("an upgrade of Python", applications.upgrade_python, Outcome.UNTOUCHED, Trait.PLAIN_SERVER),
    Event(
        "an upgrade of our packages",
        applications.upgrade_cluster_software,
        Outcome.UNTOUCHED,
        Trait.PLAIN_SERVER,
    ),
    Event("a restart of all units", applications.restart_everything, Outcome.STAYS, Trait.PLAIN_SERVER),
    Event(
        "the network loses 3 % of the packets",
        kernels.lose_some_packets,
        Outcome.UNTOUCHED,
        Trait.KERNELS,
        sites=REPLICATED,
    ),
    Event(
        "a firewall drops the heartbeats",
        machines.drop_heartbeats,
        Outcome.UNTOUCHED,
        sites=SHARED_DISK | COPIES,
    ),
    Event(
        "the heartbeat disk fails",
        machines.fail_heartbeat_disk,
        Outcome.UNTOUCHED,
        sites=SHARED_DISK | COPIES,
    ),
    Event("the nodes' own disks are full", machines.fill_own_disks, Outcome.UNTOUCHED, sites=~SHARED_DISK),
    Event(
        "the spare boots in a loop",
        machines.let_spare_boot_in_a_loop,
        Outcome.UNTOUCHED,
        sites=LAB | REPLICATED,
    ),
    Event(
        "the spare's address is away for 15 s",
        kernels.take_spare_address,
        Outcome.UNTOUCHED,
        Trait.KERNELS,
        sites=REPLICATED,
    ),
    Event("the NAS reboots", kernels.reboot_nas, Outcome.UNTOUCHED, Trait.NAS),
    Event(
        "the NAS reboots, and forgets its reservations",
        kernels.reboot_forgetful_nas,
        Outcome.UNTOUCHED,
        Trait.NAS,
    ),
    Event("the active node reboots", kernels.reboot_active_node, Outcome.MAY_MOVE, Trait.KERNELS),
)
ADD_SETTING = """
mkdir -p /etc/systemd/system/{unit}.service.d
printf '[Service]\\nLimitNOFILE=4096\\n' >/etc/systemd/system/{unit}.service.d/limit.conf
systemctl daemon-reload
"""
MISTAKES = (
    Event(
        "a freeze is forgotten",
        mistake("freeze_spare", on_spare="hbmgr freeze-stop {service}"),
        Outcome.STAYS,
        Trait.KERNELS,
        sites=COPIES,
    ),
    Event(
        "the spare's unit is masked",
        mistake("mask_unit", on_spare="systemctl mask {unit}"),
        Outcome.STAYS,
        Trait.KERNELS,
        sites=SHARED_DISK,
    ),
    Event(
        "only one node gets a setting",
        mistake("add_setting", on_active=ADD_SETTING),
        Outcome.STAYS,
        Trait.KERNELS,
        sites=SHARED_DISK,
    ),
)
FAILURE_EVENTS = (
    Event(
        "the database crashes",
        machines.crash_application,
        Outcome.STAYS,
        is_reported=True,
        sites=LAB | SHARED_DISK,
    ),
    Event(
        "the database hangs",
        applications.hang_database,
        Outcome.STAYS,
        Trait.PLAIN_SERVER,
        is_compared=False,
        extra_wait_s=60.0,  # the check's patience with a database that may only be busy
    ),
    Event("the cable is pulled", machines.pull_cable, Outcome.MAY_MOVE, Trait.PLAIN_SERVER),
    Event(
        "the active node is isolated",
        kernels.isolate_active_node,
        Outcome.MAY_RESET,
        Trait.KERNELS,
        is_reported=True,
    ),
    Event(
        "the data disk fails", machines.fail_data_disk, Outcome.MAY_MOVE, Trait.DATA_DISK, is_compared=False
    ),
    Event("a power cut", machines.cut_power, Outcome.MAY_MOVE, is_reported=True),
    Event("a power cut of all nodes", machines.cut_all_power, Outcome.MAY_MOVE, is_reported=True, sites=~LAB),
    Event(
        "a power cut of all, and the NAS boots last",
        kernels.boot_nas_last,
        Outcome.MAY_MOVE,
        Trait.NAS,
        is_reported=True,
    ),
    Event(
        "a power cut of both, and the owner returns alone",
        kernels.boot_owner_alone,
        Outcome.STAYS,
        Trait.KERNELS,
        is_reported=True,
    ),
    Event(
        "the nodes' own disks turn read-only, and all boot",
        applications.break_own_disks,
        Outcome.MAY_MOVE,
        Trait.PLAIN_SERVER,
    ),
    # This comes last, because a write of the waking node can damage the data on a disk without a reservation.
    Event(
        "the active node pauses beyond the takeover",
        machines.pause_active_node,
        Outcome.MAY_RESET,
        is_reported=True,
        sites=~LAB,
    ),
)


def _restore(name: str, act: Callable, needs: Trait) -> Event:
    """The incidents are the loss of the machine, its return with old data, and the power cut."""
    return Event(name, act, Outcome.MAY_MOVE, needs, is_reported=True, incidents=3)


RESTORE_EVENTS = (
    _restore("the spare is restored", restores.restore_spare, Trait.KERNELS),
    _restore("the former owner is restored", restores.restore_former_owner, Trait.KERNELS),
    _restore(
        "only the former owner's data are restored", restores.restore_data_of_former_owner, Trait.OWN_DATA
    ),
    _restore("only the spare's data are restored", restores.restore_data_of_spare, Trait.OWN_DATA),
    _restore("only the shared data disk is restored", restores.restore_shared_data, Trait.NAS),
)
EVENTS = (*LEASE_EVENTS, *PATIENCE_EVENTS, *ROUTINE_EVENTS, *MISTAKES, *RESTORE_EVENTS, *FAILURE_EVENTS)


def playable(traits: Trait, events: Iterable[Event] = EVENTS) -> list[Event]:
    return [event for event in events if event.needs in traits]


def program_of(site: Site, traits: Trait, events: Iterable[Event]) -> list[Event]:
    """Return the events that a site plays. `WEEK=PATTERN` chooses by their functions' names instead."""
    pattern = os.environ.get("WEEK")
    if pattern:
        return [event for event in playable(traits, events) if re.search(pattern, event.act.__name__)]
    return [event for event in playable(traits, events) if site in event.sites]


def busy_processes_for(event: Event) -> int:
    """The events of the lease are hardest on a busy host, where a renewal comes late."""
    return 2 if event in LEASE_EVENTS else 0
