"""A round asks the managers once for all services, and gives up only a task that hangs."""

import json
import threading
import time

from opensvc_hb.agent.adapters.comparison_round import run_comparisons
from opensvc_hb.agent.service import holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.comparison_records import RoundTasks, decode_results, encode_tasks
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.unit.fake_systemd import FakeSystemd


def test_round_asks_systemd_once_for_all_services(tmp_path):
    root = Root(tmp_path / "node")
    root.run.mkdir(parents=True)
    root.etc.mkdir(parents=True)
    names = [f"round{number}" for number in range(3)]
    unit = {"text": "ExecStart=/bin/sleep 1d", "NeedDaemonReload": "no"}
    systemd = FakeSystemd(tmp_path, {f"{name}.service": unit for name in names})
    for name in names:
        text = (
            f"[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n[hb#0]\ntype = OpenHA\n[app#1]\nunit = {name}\n"
        )
        (root.etc / f"{name}.env").write_text(text)

    def run(argv, *_):
        return systemd.run(argv, 1) if argv[0] in ("systemctl", "busctl") else CommandResult(argv, 1, "", "")

    held = {name: [Holding(HoldingKind.UNIT, f"{name}.service")] for name in names}
    tasks = RoundTasks(to_describe=names, to_compare={}, to_check=names, holdings=held, digest_key=b"1")
    (root.run / "hb.comparison").write_text(json.dumps(encode_tasks(tasks)))
    document = run_comparisons(Loader(root, "n1", run))
    results = decode_results(json.loads(json.dumps(document)))
    assert [description.failure or None for description in results.descriptions.values()] == [None] * 3
    assert sorted(results.checked) == names
    assert len(systemd.ran) == 1


def test_slow_task_is_awaited_and_a_hanging_one_is_not(monkeypatch):
    monkeypatch.setattr(holdings, "_FIRST_WAIT_S", 0.0)
    release = threading.Event()

    def work():
        for _ in range(60):
            time.sleep(0.01)
        return "described"

    assert holdings.run_limited({"slow": work}, 0.4, waits_for_work=True) == {"slow": "described"}
    assert holdings.run_limited({"hung": release.wait}, 0.05, waits_for_work=True) == {}
    release.set()
