"""`hbmgr rejoin` compares run times that its nodes have answered at different moments."""

from opensvc_hb.admin.cluster import rejoin
from opensvc_hb.admin.cluster.rejoin import RunTimes
from opensvc_hb.errors import HbError


class SlowNodes:
    """A session in which n1 runs on, and n2 was restored. Each answer comes 20 s after the last one."""

    def __init__(self, answers_of_n1=2):
        self._run_time_s = 1000
        self._answers_of_n1 = answers_of_n1
        self.nodes = self
        self.reports = []
        self.report = self.reports.append

    def on_nodes(self, _names):
        return self

    def send(self, node, _request):
        self._run_time_s += 20
        return RunTimes(self._run_time_s if node == "n1" else 100, {"n1": self._run_time_s, "n2": 500})

    def try_all(self, request):
        self._answers_of_n1 -= 1
        if self._answers_of_n1 < 0:
            return {"n2": self.send("n2", request)}, {"n1": HbError("n1 does not answer")}
        return {node: self.send(node, request) for node in ("n1", "n2")}, {}


def test_good_node_does_not_count_as_restored_because_the_other_one_answers_later():
    run_times = rejoin._run_times(SlowNodes(), "n2")
    assert [rejoin._is_restored(node, run_times) for node in ("n1", "n2")] == [False, True]


def test_source_that_fails_between_its_two_answers_only_causes_a_warning():
    session = SlowNodes(answers_of_n1=1)
    assert list(rejoin._run_times(session, "n2")) == ["n2"]
    assert session.reports == ["warning: n1 does not answer"]
