"""Begins and ends the verification of a DRBD resource's replicas, and records its result.

A verification compares checksums while both replicas stay usable. It only marks the blocks that differ.
Its schedule outlasts boots, so it follows the wall clock; it permits nothing.

A block of ext4 that carries its own crc32c has the same crc32c in each valid version, so DRBD gets sha256
for the time of a verification. Its file is not edited: DRBD refuses to connect nodes whose algorithms differ,
and one node may be away. Connected nodes pass a new algorithm to each other.
"""

import re
import time
from typing import NamedTuple

from opensvc_hb.linux.storage.drbd import DrbdStatus
from opensvc_hb.linux.storage.drbd_doubt import ReplicaHistory
from opensvc_hb.node.state_file import StateFile

DAY_S = 86400
LOW_RATE = "20M"  # bytes a second, of a regular verification
DEFAULT_RATE = "100M"  # of DRBD 8.4, for a file that states none
_ALGORITHM = "sha256"


class Verified(NamedTuple):
    """The result of a verification."""

    at: int  # by the wall clock
    repaired_kib: int

    @property
    def age_s(self) -> float:
        """A time in the future counts by its distance, so that a wrong clock cannot end the schedule."""
        return abs(time.time() - self.at)


def last_verified(history: ReplicaHistory) -> Verified | None:
    return _file(history).read(None)


def note_verified(history: ReplicaHistory, repaired_kib: int) -> None:
    _file(history).try_write(Verified(round(time.time()), repaired_kib))


def _file(history: ReplicaHistory) -> StateFile[Verified]:
    return StateFile(history.folder / "verified", Verified, durable=True)


def begin_verification(history: ReplicaHistory, status: DrbdStatus, is_slow: bool) -> None:
    """Raises ActionError. Without --start, DRBD would go on where an earlier run was interrupted."""
    stated = _stated_algorithm(history)
    history.drbdadm("--", f"--verify-alg={stated if _is_strong(stated) else _ALGORITHM}", "net-options")
    if history.is_version_9:  # it verifies, and has a rate, for each peer
        history.drbdadm("--", "--start=0", "verify")
        if is_slow:
            history.drbdadm("--", f"--c-max-rate={LOW_RATE}", "peer-device-options")
        return
    for volume in status.volumes:
        history.run_ok(["drbdsetup", "verify", volume.minor, "--start=0"])
        if is_slow:
            history.run_ok(["drbdsetup", "disk-options", volume.minor, f"--c-max-rate={LOW_RATE}"])


def _stated_algorithm(history: ReplicaHistory) -> str:
    """Only a dry run adds the settings of the section `common` to the dump."""
    stated = re.search(r'^\s*verify-alg\s+"?([^\s";]+)', history.drbdadm("--dry-run", "dump"), re.MULTILINE)
    return "" if stated is None else stated[1]


def _is_strong(algorithm: str) -> bool:
    return bool(algorithm) and not algorithm.startswith("crc")


def end_verification(history: ReplicaHistory, status: DrbdStatus) -> None:
    """Return to the file's settings. The algorithm is first, because DRBD sends it along with a rate."""
    if not status.is_standalone:  # otherwise the next connection takes the algorithm from the file
        history.drbdadm("--", f"--verify-alg={_stated_algorithm(history)}", "net-options")
    restore_rate(history)


def restore_rate(history: ReplicaHistory) -> None:
    """Return to the rate of the resource's file. DRBD passes a rate to the peer, so both nodes need this."""
    if history.is_version_9:
        for argv in history.commands_of("peer-device-options"):
            history.run_ok([*argv, "--set-defaults"])  # for a file that states no rate
        return
    # With DRBD 8.4, `drbdadm disk-options` passes no option of the file. Only an attachment has them.
    for _program, verb, minor, *words in history.commands_of("attach"):
        if verb == "attach":
            rates = [word for word in words if word.startswith("--c-max-rate=")]
            history.run_ok(["drbdsetup", "disk-options", minor, *(rates or [f"--c-max-rate={DEFAULT_RATE}"])])
