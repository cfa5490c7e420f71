"""ZFS pools, from OpenZFS's own output. No test has a real pool: few kernels support them."""

import pytest

from opensvc_hb.agent.resource import ActionError, HoldingKind, Status
from tests.unit.driver_loader import Recorder, context, converted, driver

FOREIGN = (
    "cannot import 'tank': pool was previously in use from another system.\n"
    "Last accessed by n2 (hostid=1a2b3c4d) at Mon Feb  5 11:16:40 2024\n"
    "The pool can be imported, use 'zpool import -f' to import the pool.\n"
)
BUSY = (1, "", "cannot unmount '/tank': pool or dataset is busy\n")
IMPORT, FORCED = "zpool import -o cachefile=none tank", "zpool import -f -o cachefile=none tank"
EXPORT = "zpool export tank"


class Kernel:
    """The kernel's folder of a pool, and the resource that looks at it."""

    def __init__(self, tmp_path, transcript=(), **changes):
        self.folder = tmp_path / "spl/kstat/zfs/tank"
        self.recorder = Recorder(transcript)
        kind = driver("disk.zpool")
        options = converted(kind, type="zpool", name="tank")
        self.resource = kind("disk#1", options, context(tmp_path, self.recorder, **changes))
        self.resource.proc_path = tmp_path
        self.resource.retry_s = 0.0

    def imports(self, state="ONLINE"):
        self.folder.mkdir(parents=True)
        (self.folder / "state").write_text(f"{state}\n")
        return (0, "", "")

    def exports(self):
        (self.folder / "state").unlink()
        self.folder.rmdir()
        return (0, "", "")


def test_start_imports_zfs_pool_and_stop_exports_it(tmp_path):
    kernel = Kernel(tmp_path)
    kernel.recorder.transcript = [(IMPORT, kernel.imports), (EXPORT, BUSY), (EXPORT, kernel.exports)]
    pool = kernel.resource
    assert (pool.status(), pool.held()) == (Status.DOWN, ())
    pool.start()
    assert pool.activated
    pool.start()
    assert not pool.activated
    assert (pool.status(), pool.held()) == (Status.UP, ("pool tank",))
    pool.stop()
    pool.stop()
    assert pool.held() == ()


@pytest.mark.parametrize("changes", [{"cluster": True}, {"force": True}])
def test_takeover_force_imports_pool_of_dead_node_but_manual_start_does_not(tmp_path, changes):
    with pytest.raises(ActionError, match=r"in use from another system.*use --force to override"):
        Kernel(tmp_path, [(IMPORT, (1, "", FOREIGN))]).resource.start()
    kernel = Kernel(tmp_path, **changes)
    kernel.recorder.transcript = [(FORCED, kernel.imports)]
    kernel.resource.start()


def test_pool_that_cannot_be_exported_counts_as_still_active(tmp_path):
    kernel = Kernel(tmp_path, [(EXPORT, BUSY)] * 3)
    kernel.imports()
    with pytest.raises(ActionError, match="pool or dataset is busy"):
        kernel.resource.stop()
    assert kernel.resource.held() == ("pool tank",)
    assert [(held.kind, held.name) for held in kernel.resource.holds()] == [(HoldingKind.POOL, "tank")]


@pytest.mark.parametrize(
    ("state", "status"), [("DEGRADED", Status.UP), ("SUSPENDED", Status.WARN), ("FAULTED", Status.WARN)]
)
def test_degraded_pool_is_reported(tmp_path, state, status):
    kernel = Kernel(tmp_path)
    kernel.imports(state)
    assert kernel.resource.status() is status
    assert kernel.resource.messages == [f"{state.lower()}: see zpool status tank"]


def test_invalid_pool_names_are_refused():
    for name in ("mirror-1", "log", "1tank", "tank/data", "a b"):
        with pytest.raises(ValueError, match="is not the name of a pool"):
            converted(driver("disk.zpool"), name=name)
