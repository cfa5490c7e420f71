"""What does the kernel say of a disk that DRBD replicates?

`drbdsetup events2 --now` has the same words for DRBD 8.4 and 9, and answers while writes wait; neither is
true of its other commands, or of /proc/drbd.
"""

from __future__ import annotations

from typing import Dict, List, Mapping, NamedTuple, Optional, Tuple

LOOK_TIMEOUT_S = 10.0
WHOLE, OLD, UNTOLD = "UpToDate", "Outdated", "DUnknown"
ALONE = "StandAlone"  # DRBD stays disconnected until an operator reconnects it
CONNECTED = "Connected"
_OF_DISK: Mapping[str, str] = {
    OLD: "its data here are old",
    "Consistent": "its data here may be old: the other node was not seen since the boot",
    "Inconsistent": "its data here are not whole yet",
    "Diskless": "the disk below it has failed here, or is detached",
    "Failed": "the disk below it has failed here",
}


class Volume(NamedTuple):
    """A volume of a resource, seen from this node.

    `disk` is the state of this node's copy, `peer_disk` that of the other node's, and `replication` the state
    of the replication between them. `out_of_sync` is the fraction of the disk that only one copy has; None if
    it is not reported.
    """

    disk: str
    peer_disk: str
    replication: str = ""
    missing: Optional[float] = None


class Seen(NamedTuple):
    """A resource, as the kernel has it; `connection` is "" where none is configured."""

    name: str
    role: str
    connection: str
    volumes: Tuple[Volume, ...]

    @property
    def is_primary(self) -> bool:
        return self.role == "Primary"

    @property
    def is_connected(self) -> bool:
        """Whether the other node receives this node's writes; False during the handshake."""
        return self.connection == CONNECTED and all(volume.replication != "Off" for volume in self.volumes)

    @property
    def is_cut(self) -> bool:
        """Whether the local copy is up to date, the connection is lost, and the peer's disk unknown."""
        return self._is_whole_alone and any(volume.peer_disk == UNTOLD for volume in self.volumes)

    @property
    def is_behind(self) -> bool:
        """Whether the local copy is complete, but disconnected and secondary: it may miss writes."""
        return self._is_whole_alone and not self.is_primary

    @property
    def _is_whole_alone(self) -> bool:
        is_whole = bool(self.volumes) and all(volume.disk == WHOLE for volume in self.volumes)
        return is_whole and not self.is_connected

    @property
    def is_split(self) -> bool:
        """Whether the connection is StandAlone, so that only an operator can reconnect it."""
        return self.connection == ALONE

    @property
    def copying(self) -> str:
        """A message on the progress of a resync, in steps of 10 %; "" if none is under way."""
        under_way = [volume for volume in self.volumes if "Sync" in volume.replication]
        missing = max((volume.missing for volume in under_way if volume.missing is not None), default=None)
        if not under_way:
            return ""
        is_paused = any(volume.replication.startswith("Paused") for volume in under_way)
        done = "a copy is under way" if missing is None else f"{10 * int(10 * (1 - missing))} % are copied"
        return f"{done}, and it is paused: drbdadm resume-sync {self.name}" if is_paused else done

    def lacks(self) -> str:
        """Return why the service cannot start from this node's copy; "" if it can."""
        for volume in self.volumes:
            if volume.disk != WHOLE:
                why = _OF_DISK.get(volume.disk, f"its disk here is {volume.disk}")
                return f"{why} ({self.copying})" if self.copying else why
        if not self.volumes:
            return "it has no disk here"
        if self.is_split:
            return "it is cut off from the other node's copy for good (StandAlone): both may have changed"
        return ""


def _share(part: str, whole: str) -> Optional[float]:
    known = part.isdecimal() and whole.isdecimal() and int(whole) > 0
    return int(part) / int(whole) if known else None


def parse(text: str) -> Optional[Seen]:
    """Parse the output of `drbdsetup events2` for one resource; None if it shows no resource."""
    found: Dict[str, List[Dict[str, str]]] = {}
    for line in text.splitlines():
        words = line.split()
        if len(words) > 2 and words[0] == "exists":
            pairs = (word.partition(":") for word in words[2:])
            found.setdefault(words[1], []).append({name: value for name, _, value in pairs})
    if "resource" not in found:
        return None
    theirs = {each.get("volume", ""): each for each in found.get("peer-device", [])}
    volumes = []
    for device in found.get("device", []):
        other = theirs.get(device.get("volume", ""), {})
        volumes.append(
            Volume(
                device.get("disk", "unknown"),
                other.get("peer-disk", UNTOLD),
                other.get("replication", ""),
                _share(other.get("out-of-sync", ""), device.get("size", "")),
            )
        )
    connections = [each.get("connection", "") for each in found.get("connection", [])]
    resource = found["resource"][0]
    connection = connections[0] if connections else ""
    return Seen(resource.get("name", ""), resource.get("role", ""), connection, tuple(volumes))
