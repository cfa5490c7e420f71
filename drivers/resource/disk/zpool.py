"""A pool of ZFS that moves with the service: `[disk#N] type = zpool`.

A start imports the pool, which mounts its file systems, too; a stop exports it. ZFS refuses a pool that
another host had last, unless that is forced, as by the cluster, which has made sure that the other node has
nothing any more. With `multihost=on` ZFS watches for another host even then.

With `cachefile=none` no boot imports the pool. Whether it is here is read from the kernel: `zpool` itself
may wait for a pool whose disks are gone.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    Holding,
    HoldingKind,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    scoped,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.storage.disk_names import distinct_disks

from .._commands import require_ok, run_logged, run_retrying
from .._findings import is_installed
from .._keywords import regex_converter, required_word
from .._reservation_check import require_reservation

QUERY_TIMEOUT_S = 30.0
ONLINE = "ONLINE"
# The rules for a pool's name are those of zpool-create(8).
parse_pool_name = regex_converter(
    r"(?!mirror|raidz|draid|spare|log$)[A-Za-z][A-Za-z0-9_.:-]*", "is not the name of a pool"
)


class DiskZpool(Resource):
    """A ZFS pool: up when it is imported. Create it first, with `zpool create`."""

    group = "disk"
    type_name = "disk.zpool"
    tells_activation = True
    types = ("zpool",)
    sections = ("pool", "disk")
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: zpool.", candidates=types),
        required_word(
            "name",
            "The pool; its file systems are mounted where their property mountpoint says.",
            convert=parse_pool_name,
            aliases=("poolname",),
            names=Names.OTHER,
        ),
    )

    proc_path: ClassVar[Path] = Path("/proc")
    sys_path: ClassVar[Path] = Path("/sys")
    retry_s: ClassVar[float] = 1.0  # the pause between attempts to export the pool

    @property
    def name(self) -> str:
        return str(self.options["name"])

    @property
    def label(self) -> str:
        return f"pool {self.name}"

    def status(self) -> Status:
        """Return the pool's status; a degraded one is up."""
        pool_state = self._state()
        if not pool_state:
            return Status.DOWN
        if pool_state != ONLINE:
            self.say(f"{pool_state.lower()}: see zpool status {self.name}")
        return Status.UP if pool_state in (ONLINE, "DEGRADED") else Status.WARN

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.POOL, self.name),)

    def held(self) -> tuple[str, ...]:
        return (f"pool {self.name}",) if self._state() else ()

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        if not is_installed("zpool"):
            remedy = f"{install_command('zfs-dkms zfsutils-linux')}, from contrib or from OpenZFS"
            yield Finding(f"zpool is not installed: {remedy}", keyword="type")
            return
        if not self._state():
            output = self.context.run(["zpool", "import"], QUERY_TIMEOUT_S).stdout
            if not re.search(rf"^\s*pool: {re.escape(self.name)}(?!\S)", output, re.MULTILINE):
                yield Finding(f"pool {self.name} not found on any disk", keyword="name")
            return
        argv = ["zpool", "get", "-H", "-o", "value", "multihost", self.name]
        if self.context.run(argv, QUERY_TIMEOUT_S).stdout.strip() != "on":
            problem_text = (
                f"ZFS does not watch for another node that has the pool: run zgenhostid on each node, then "
                f"zpool set multihost=on {self.name}"
            )
            yield Finding(problem_text, "", Severity.ADVICE, "name")

    def reservable_disks(self) -> tuple[str, ...]:
        """Return the pool's disks, found by their label even if the pool is not imported."""
        argv = ["blkid", "-c", "/dev/null", "-o", "device", "-t", f"LABEL={self.name}"]
        return distinct_disks(self.context.run(argv, QUERY_TIMEOUT_S).stdout.split(), self.sys_path)

    def start(self) -> None:
        self.activated = False
        require_reservation(self)
        if self._state():
            self.context.info(f"{self.name} is already up")
            return
        force_args = ["-f"] if self.context.cluster or self.context.force else []
        argv = ["zpool", "import", *force_args, "-o", "cachefile=none", self.name]
        result = run_logged(self.context, argv, self.context.limit_s("start"))
        self.activated = bool(self._state())
        if result.status != 0:
            reason = result.error_text
            hint = "" if force_args else ". use --force to override this safety net"
            raise ActionError(f"{reason or 'zpool import failed'}{hint if 'import -f' in reason else ''}")
        if not self.activated:
            raise ActionError(f"{self.name} is not here, though zpool import succeeded")

    def stop(self) -> None:
        if not self._state():
            self.context.info(f"{self.name} is already down")
            return
        argv = ["zpool", "export", self.name]
        require_ok(run_retrying(self.context, argv, self.context.limit_s("stop"), self.retry_s))
        if self._state():
            raise ActionError(f"{self.name} is still here, though zpool export succeeded")

    def _state(self) -> str:
        """Return the pool's state in the kernel, such as ONLINE; "" if it is not imported."""
        kstat_dir = self.proc_path / "spl/kstat/zfs" / self.name
        try:
            return (kstat_dir / "state").read_text().strip() or "UNKNOWN"
        except FileNotFoundError:
            return "UNKNOWN" if kstat_dir.is_dir() else ""
        except OSError:
            return "UNKNOWN"
