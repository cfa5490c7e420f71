"""`hbmgr rejoin` compares run times that its nodes have answered at different moments."""

from types import SimpleNamespace

from opensvc_hb.admin.cluster import rejoin
from opensvc_hb.admin.cluster.restored import RunTimes


class SlowNodes:
    """n1 runs on, and n2 was restored. Each answer comes 20 s after the last one."""

    def __init__(self):
        self._run_time_s = 1000

    def send(self, node, _request):
        self._run_time_s += 20
        return RunTimes(self._run_time_s if node == "n1" else 100, {"n1": self._run_time_s, "n2": 500})

    def try_all(self, request):
        return {node: self.send(node, request) for node in ("n1", "n2")}, {}


def test_good_node_does_not_count_as_restored_because_the_other_one_answers_later():
    run_times = rejoin._run_times(SimpleNamespace(nodes=SlowNodes()), "n2")
    assert [rejoin._is_restored(node, run_times) for node in ("n1", "n2")] == [False, True]
