"""drbdadm waits only 5 s for the kernel, which needs longer for the bitmap of a large disk."""

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import replicas
from tests.unit.admin.test_hbmgr_add_replicated import (
    made_cluster,
    replicate,
    resource_files,
)


def test_add_goes_on_if_the_kernel_clears_the_bitmap_after_drbdadm_has_given_up(tmp_path, monkeypatch):
    cluster = made_cluster(tmp_path, monkeypatch)
    run_ok = replicas.run_ok
    late_calls = []

    def give_up_early(*argv):
        run_ok(*argv)
        if "--clear-bitmap" in argv:
            late_calls.append(argv)
            raise StepFailed("did not terminate within 5 seconds")

    monkeypatch.setattr(replicas, "run_ok", give_up_early)
    replicate(cluster)
    assert len(late_calls) == 1
    assert ["resource-and-stonith" in text for text in resource_files(cluster)] == [True, True]
