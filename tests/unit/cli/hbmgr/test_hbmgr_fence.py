"""`hbmgr fence`: which devices are named for each node, their last answers, and what a test proves."""

from argparse import Namespace
from functools import partial

import pytest

from opensvc_hb.cli.hbmgr import fence
from opensvc_hb.cli.hbmgr.fence import device_lines, known_devices
from opensvc_hb.fencing import tried
from opensvc_hb.fencing.agent_metadata import AgentError, agent_path
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.power import PowerState
from opensvc_hb.node.paths import Root


def device(node, name, level=1):
    """A section of hb.conf."""
    return Device(node, "fence_strip", "", (), level, 60.0, "hb.conf", 3, name)


def shown(*devices, ok=None, text="", asked_s_ago=5.0):
    """What n1 shows, whose daemon has had this answer about n2."""
    answers = {} if ok is None else {"n2": {"ok": ok, "text": text, "asked_s_ago": asked_s_ago}}
    return device_lines(known_devices(devices, "n1", {"peers": {"n2": {}}, "fences": answers}))


def test_fence_status_lists_devices_of_each_node_with_last_result():
    devices = [device("n1", "fence#a"), device("n2", "fence#c", 2), device("n2", "fence#b")]
    assert shown(*devices, ok=True, text="fence#b (fence_strip) says that it is on") == [
        "n2: fence#b (fence_strip) says that it is on, 5.0 s ago",
        "n1: fence#a (fence_strip): asked by the other node",
    ]
    assert shown(*devices)[0] == (
        "n2: fence#b (fence_strip), fence#c (fence_strip): not asked yet: hbmgr fence test n2"
    )


def test_unresponsive_fence_device_is_listed_with_command_to_retest_it():
    line = shown(device("n2", "fence#b"), ok=False, text="fence#b (fence_strip): no route")[0]
    assert line == "n2: fence#b (fence_strip): no route, 5.0 s ago; again: hbmgr fence test n2"


def test_fence_status_reports_node_without_fence_device():
    assert shown(device("n1", "fence#a"))[0] == "n2: no device powers it off: docs/2-setup/fencing.md"


def test_misspelt_fence_agent_is_distinguished_from_uninstalled_one(tmp_path):
    with pytest.raises(AgentError, match="fence_virsh is not installed: apt install fence-agents"):
        agent_path("fence_virsh", [str(tmp_path)])
    (tmp_path / "fence_virsh").touch(mode=0o755)
    with pytest.raises(AgentError, match=r"fence_vrish is not installed: did you mean fence_virsh\?"):
        agent_path("fence_vrish", [str(tmp_path)])


CARD = device("n2", "fence#b")


def power_off(monkeypatch, root, beat_ages_s):
    """Run `fence test n2 --off`. The daemon tells these ages, and repeats the last; None is no answer."""
    ages_s = list(beat_ages_s)
    slept_s = []

    def ask_daemon(_root, _request):
        age_s = ages_s.pop(0) if len(ages_s) > 1 else ages_s[0]
        return {"ok": False} if age_s is None else {"status": {"peers": {"n2": {"last_beat_age_s": age_s}}}}

    def perform(action, _devices):
        is_off = action == "off"
        return PowerState(is_off, "it answers", is_on=not is_off, says={CARD.name: is_off})

    for module in (fence, tried):
        monkeypatch.setattr(module, "boottime", lambda: 100.0 + sum(slept_s))
    monkeypatch.setattr(fence, "is_still_heard", partial(tried.is_still_heard, sleep=slept_s.append))
    monkeypatch.setattr(fence, "ask_daemon", ask_daemon)
    monkeypatch.setattr(fence, "perform", perform)
    monkeypatch.setattr(fence, "_configured_devices", lambda _root: [CARD])
    return fence.run(Namespace(what="test", name="n2", off=True, format="text"), root)


@pytest.mark.parametrize(
    "beat_ages_s",
    [[None], [60.0], [0.5, None], [0.5, 0.5, None], [0.5, None, 0.5]],
    ids=["no daemon", "silent before", "daemon ends", "daemon ends later", "one answer is missing"],
)
def test_power_off_is_not_recorded_unless_daemon_hears_beats_end(monkeypatch, tmp_path, capsys, beat_ages_s):
    """A card with another machine's address gives the same answers as the right one."""
    root = Root(tmp_path)
    assert power_off(monkeypatch, root, beat_ages_s) == 0
    assert "not verified, and not recorded" in capsys.readouterr().out
    assert tried.FenceLog(root.var).took_s(CARD) is None


def test_only_verified_power_off_restores_trust_in_a_device(monkeypatch, tmp_path):
    """A failed test cannot be passed by stopping the daemon."""
    root = Root(tmp_path)
    fence_log = tried.FenceLog(root.var)
    for beat_ages_s in ([0.5], [None]):
        assert power_off(monkeypatch, root, beat_ages_s) == 1
        assert "reported n2 as off, but the node kept running" in fence_log.fault(CARD)
    assert power_off(monkeypatch, root, [0.5, 0.5, 3.5]) == 0
    assert not fence_log.fault(CARD)
    assert fence_log.took_s(CARD) is not None
