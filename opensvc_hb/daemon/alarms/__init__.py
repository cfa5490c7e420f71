"""What should an operator look at? A file for each subject, and the order in which they are told.

Each alarm names a cause and says what to do. To add one, yield `Alarm("its-id", text, command, service)`
in the file of its subject, name a new function in `SUBJECTS`, and list the ID in docs/alarms.md.

Pure. Called by the control thread, on the state that the monitor thread published last.
"""

from __future__ import annotations

from typing import Callable, Iterable, List, Sequence

from opensvc_hb.daemon.alarms import (
    actions,
    daemon_itself,
    disks,
    duplicate_node,
    guards,
    node,
    notifications,
    peers,
    replicas,
    service_files,
    services,
    unnoticed,
)
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

# The most urgent first.
SUBJECTS: Sequence[Callable[[AlarmInput], Iterable[Alarm]]] = (
    peers.not_understood,
    duplicate_node.duplicate_names,
    peers.removed_but_running,
    node.openha_runs_here,
    unnoticed.takeovers,
    services.by_rule,
    services.failed_earlier,
    services.untold,
    services.up_though_stopped,
    services.endangered,
    services.lacking,
    services.frozen_everywhere,
    disks.stopped_for_disks,
    disks.fought_for,
    disks.unprotected,
    replicas.replicas,
    actions.long_ones,
    daemon_itself.holding_back,
    node.ailing,
    guards.at_another_etcd,
    peers.unheard,
    guards.without_power_device,
    node.without_a_path,
    daemon_itself.stalled,
    daemon_itself.reset,
    services.without_a_file,
    service_files.on_other_nodes,
    daemon_itself.files,
    notifications.untold,
)


def alarms(sight: AlarmInput) -> List[Alarm]:
    return [alarm for subject in SUBJECTS for alarm in subject(sight)]
