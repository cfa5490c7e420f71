"""Asks the kernel about a disk that DRBD replicates.

`drbdsetup events2 --now` has the same words for DRBD 8.4 and 9, and answers while writes wait; neither is
true of its other commands, or of /proc/drbd.
"""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

QUERY_TIMEOUT_S = 10.0
UP_TO_DATE = "UpToDate"
OUTDATED = "Outdated"
DISKLESS = "Diskless"
DISK_UNKNOWN = "DUnknown"
STANDALONE = "StandAlone"  # DRBD has given up connecting, for example because its address was away
CONNECTED = "Connected"
SCRATCH_RESOURCE = "opensvc-hb-test"  # of `hbmgr guard test`; it has no data, and is never primary
_DOUBTED = "after a power cut or a restore, all blocks are compared"
_UNPROVEN = "after a power cut, the stamps of both replicas are compared first"
_DISK_PROBLEMS: Mapping[str, str] = {
    OUTDATED: "its data here are old",
    "Consistent": "its data here may be old: the other node was not seen since the boot",
    "Inconsistent": "its data here are not whole yet",
    DISKLESS: "the disk below it has failed here, or is detached",
    "Failed": "the disk below it has failed here",
}


class Volume(NamedTuple):
    """A volume of a resource, seen from this node.

    `disk` is the state of this node's copy, `peer_state` that of the other node's, and `replication` the
    state of the replication between them. `unsynced` is the fraction of the disk that only one copy has; None
    if it is not reported.
    """

    disk: str
    peer_state: str
    replication: str = ""
    unsynced: float | None = None
    minor: str = ""  # the N of /dev/drbdN
    unsynced_kib: int = 0
    written_kib: int = 0  # to this node's disk, since it was attached


class DrbdStatus(NamedTuple):
    """A resource, as the kernel has it; `connection` is "" where none is configured."""

    name: str
    role: str
    connection: str
    volumes: tuple[Volume, ...]
    is_split: bool = False  # whether DRBD has reported a split brain; its state does not show that
    is_peer_primary: bool = False
    is_doubted: bool = False  # whether the replica must still be compared: `drbd_doubt`
    is_unproven: bool = False  # whether a comparison of the stamps may be enough for that

    @property
    def is_primary(self) -> bool:
        return self.role == "Primary"

    @property
    def has_disk(self) -> bool:
        return any(volume.disk != DISKLESS for volume in self.volumes)

    @property
    def is_connected(self) -> bool:
        """Whether the other node receives this node's writes; False during the handshake."""
        return self.connection == CONNECTED and all(volume.replication != "Off" for volume in self.volumes)

    @property
    def is_established(self) -> bool:
        """Whether DRBD calls both copies up to date, and neither copies nor verifies."""
        states = {(volume.disk, volume.peer_state, volume.replication) for volume in self.volumes}
        return states == {(UP_TO_DATE, UP_TO_DATE, "Established")}

    @property
    def is_in_step(self) -> bool:
        return self.is_established and not self.unsynced_kib

    @property
    def unsynced_kib(self) -> int:
        return sum(volume.unsynced_kib for volume in self.volumes)

    @property
    def written_kib(self) -> int:
        return sum(volume.written_kib for volume in self.volumes)

    @property
    def is_inconsistent(self) -> bool:
        return any(volume.disk == "Inconsistent" for volume in self.volumes)

    @property
    def is_verifying(self) -> bool:
        return any(volume.replication.startswith("Verify") for volume in self.volumes)

    @property
    def is_only_copy(self) -> bool:
        """Whether the local copy is up to date, and the peer's is known not to be."""
        return bool(self.volumes) and all(
            volume.disk == UP_TO_DATE and volume.peer_state not in (UP_TO_DATE, DISK_UNKNOWN)
            for volume in self.volumes
        )

    @property
    def awaits_comparison(self) -> bool:
        """Whether an idle copy is in doubt, and no other rule has made it the source."""
        return self.is_doubted and not self.is_primary and not self.is_only_copy

    @property
    def is_cut(self) -> bool:
        """Whether the local copy is up to date, the connection is lost, and the peer's disk unknown."""
        return self._is_valid_offline and any(volume.peer_state == DISK_UNKNOWN for volume in self.volumes)

    @property
    def is_behind(self) -> bool:
        """Whether the local copy is complete, but disconnected and secondary: it may miss writes."""
        return self._is_valid_offline and not self.is_primary

    @property
    def is_ahead(self) -> bool:
        """Whether the local copy is up to date and disconnected, and the peer's is recorded as outdated."""
        return self._is_valid_offline and all(volume.peer_state == OUTDATED for volume in self.volumes)

    @property
    def _is_valid_offline(self) -> bool:
        is_up_to_date = bool(self.volumes) and all(volume.disk == UP_TO_DATE for volume in self.volumes)
        return is_up_to_date and not self.is_connected

    @property
    def is_standalone(self) -> bool:
        """Whether DRBD does not try to connect."""
        return self.connection in (STANDALONE, "")

    @property
    def resync_text(self) -> str:
        """A message on the progress of a resync, in steps of 10 %; "" if none is under way."""
        syncing = [volume for volume in self.volumes if "Sync" in volume.replication]
        unsynced = max((volume.unsynced for volume in syncing if volume.unsynced is not None), default=None)
        if not syncing:
            return ""
        is_paused = any(volume.replication.startswith("Paused") for volume in syncing)
        verb = "done" if self._compares_blocks else "copied"
        note = "a resync is running" if unsynced is None else f"{10 * int(10 * (1 - unsynced))} % are {verb}"
        return f"{note}, and it is paused: drbdadm resume-sync {self.name}" if is_paused else note

    def lacks(self) -> str:
        """Return why the service cannot start from this node's copy; "" if it can."""
        for volume in self.volumes:
            if volume.disk != UP_TO_DATE:
                problem_text = _DISK_PROBLEMS.get(volume.disk, f"its disk here is {volume.disk}")
                if self._compares_blocks and self.resync_text:
                    problem_text = _DOUBTED
                return f"{problem_text} ({self.resync_text})" if self.resync_text else problem_text
        if not self.volumes:
            return "it has no disk here"
        if self.is_split:
            return "both replicas have changed (split brain)"
        if not self.awaits_comparison:
            return ""
        return _DOUBTED if self._compares_blocks else _UNPROVEN

    @property
    def _compares_blocks(self) -> bool:
        return self.is_doubted and not self.is_unproven


def status_argv(resource: str) -> list[str]:
    return ["drbdsetup", "events2", "--now", "--statistics", resource]


def split_brain_flag(runtime: str, resource: str) -> Path:
    """Return the file that keeps DRBD's verdict until the replicas connect. After a boot DRBD repeats it."""
    return Path(runtime) / f"{resource}.split-brain"


def unnoticed_loss_s(settings: str) -> float:
    """Return for how long DRBD may call a dead connection Connected; `settings` is from `drbdsetup show`.

    DRBD repeats each of its two waits if anything has arrived during it: drbd_receiver.c, drbd_ack_receiver.
    """
    stated = dict(re.findall(r"\b(ping-int|ping-timeout)\s+(\d+)", settings))
    interval_s = int(stated.get("ping-int", 10))
    timeout_s = int(stated.get("ping-timeout", 5)) / 10
    return timeout_s + max(2 * interval_s, timeout_s)


def _fraction(part_text: str, total_text: str) -> float | None:
    are_numbers = part_text.isdecimal() and total_text.isdecimal() and int(total_text) > 0
    return int(part_text) / int(total_text) if are_numbers else None


def parse(text: str) -> DrbdStatus | None:
    """Parse the output of `drbdsetup events2` for one resource; None if it shows no resource."""
    objects_by_type: dict[str, list[dict[str, str]]] = {}
    for line in text.splitlines():
        fields = line.split()
        if len(fields) > 2 and fields[0] == "exists":
            key_values = (word.partition(":") for word in fields[2:])
            objects_by_type.setdefault(fields[1], []).append({name: value for name, _, value in key_values})
    if "resource" not in objects_by_type:
        return None
    peer_devices = {fields.get("volume", ""): fields for fields in objects_by_type.get("peer-device", [])}
    volumes = []
    for device in objects_by_type.get("device", []):
        peer_device = peer_devices.get(device.get("volume", ""), {})
        disk_states = device.get("disk", "unknown"), peer_device.get("peer-disk", DISK_UNKNOWN)
        unsynced_text = peer_device.get("out-of-sync", "")
        unsynced_fraction = _fraction(unsynced_text, device.get("size", ""))
        unsynced_kib = int(unsynced_text) if unsynced_text.isdecimal() else 0
        replication = peer_device.get("replication", "")
        minor = device.get("minor", "")
        written_text = device.get("written", "")
        written_kib = int(written_text) if written_text.isdecimal() else 0
        volumes.append(Volume(*disk_states, replication, unsynced_fraction, minor, unsynced_kib, written_kib))
    resource = objects_by_type["resource"][0]
    connection = objects_by_type.get("connection", [{}])[0]
    return DrbdStatus(
        resource.get("name", ""),
        resource.get("role", ""),
        connection.get("connection", ""),
        tuple(volumes),
        is_peer_primary=connection.get("role") == "Primary",
    )
