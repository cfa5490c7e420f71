"""Fence sections of hb.conf are validated by agent metadata, by the agent, and by its helper programs."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.cli.hbmgr.check.sources import unguarded_replicas
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems, FenceStatus
from opensvc_hb.daemon.alarms.guards import fence_device_alarms
from opensvc_hb.daemon.configuration.self_check import unfenced_nodes
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.watchers import fences as fences_module
from opensvc_hb.fencing import agent_metadata, power
from opensvc_hb.fencing.agent_metadata import (
    agent_errors,
    missing_helper_errors,
    option_errors,
    parse_metadata,
)
from opensvc_hb.fencing.power import PowerState, Switch
from opensvc_hb.fencing.run_agent import IS_ON, Result
from opensvc_hb.node.paths import Root
from tests.core_builders import make_config, make_node

ABOUT = """<resource-agent name="fence_card" shortdesc="A card">
<parameters>
  <parameter name="ip"><content type="string"/><shortdesc>Its address</shortdesc></parameter>
  <parameter name="password"><content type="string"/><shortdesc>Password</shortdesc></parameter>
  <parameter name="ipmitool_path"><content type="string" default="TOOL"/><shortdesc>It</shortdesc></parameter>
</parameters>
<actions><action name="off"/><action name="status"/><action name="validate-all"/></actions>
</resource-agent>
"""


@pytest.fixture(autouse=True)
def there(monkeypatch):
    """Every agent is installed."""
    for module in (agent_metadata, power):
        monkeypatch.setattr(module, "agent_path", lambda agent: f"/usr/sbin/{agent}")


def devices(tmp_path, text):
    (tmp_path / "hb.conf").write_text(text, encoding="utf-8")
    return read_settings(tmp_path).fences


def card(tmp_path, more=""):
    (device,) = devices(tmp_path, f"[fence#1]\nnode = n2\nagent = fence_card\n{more}")
    return device


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("agent = fence_dummy\n", "fence_dummy switches nothing off"),
        ("agent = fence_crosslink\ncrosscableip = 10.0.0.2\n", "fence_crosslink only pings"),
        ("agent = fence_sbd\ndevices = /dev/sdb\n", "has not read its message"),
        (
            "agent = fence_virsh\nplug = n2\nmissing_as_off = 1\n",
            "missing_as_off: a machine that its hypervisor",
        ),
        (
            "agent = fence_azure_arm\nplug = n2\nnetwork-fencing = true\n",
            "network-fencing: a machine without",
        ),
    ],
)
def test_agent_that_cannot_prove_power_off_is_reported_and_never_used(tmp_path, words, why):
    (device,) = devices(tmp_path, f"[fence#1]\nnode = n2\n{words}")
    (message,) = read_settings(tmp_path).nonfatal_errors
    assert message.startswith(f"{tmp_path}/hb.conf:1: fence#1: ")
    assert why in message
    assert agent_metadata.config_errors(device) == [message]

    def never(*_words):
        raise AssertionError("it was asked")

    for answer in (Switch([device], never).off(), Switch([device], never).is_off()):
        assert (answer.is_off, answer.is_known, answer.detail) == (False, False, message)


@pytest.mark.parametrize(
    ("dark", "seen", "is_guess"), [(1, 0, False), (2, 0, True), (2, 2, False), (0, 0, False)]
)
def test_fence_agent_that_reports_unreachable_node_as_off_is_detected(tmp_path, dark, seen, is_guess):
    found = agent_metadata.off_errors(
        card(tmp_path), lambda argv, *_: Result(dark if "--net" in argv else seen)
    )
    assert ["whenever it cannot reach it" in line for line in found] == [True] * is_guess


def test_node_without_fence_device_is_reported(tmp_path):
    settings = SimpleNamespace(fences=devices(tmp_path, "[fence#1]\nnode = n1\ncommand = /off\n"))
    pair = SimpleNamespace(nodes=("n1", "n2"), lease_links={}, services={})
    (finding,) = unfenced_nodes(Root(tmp_path), settings, pair)
    assert finding.line.endswith("no [fence#N] switches n2 off, only n1: each node needs one")
    pair.lease_links = {"n1": None}
    assert list(unfenced_nodes(Root(tmp_path), settings, pair)) == []


def test_replicated_disk_requires_lease_or_fencing():
    config = make_config()
    config = replace(config, services={"svc1": replace(config.services["svc1"], replicates=("data",))})
    (finding,) = unguarded_replicas(config)
    assert "docs/2-setup/witness.md" in finding.line
    assert list(unguarded_replicas(replace(config, fenced=frozenset({"deb2"})))) == []
    assert list(unguarded_replicas(make_config())) == []


def test_same_fence_device_for_two_nodes_is_an_error(tmp_path):
    """After a section was copied, the surviving node would power itself off."""
    text = "[fence#{0}]\nnode = {0}\nagent = fence_card\nip = 10.0.0.11\nplug = {1}\npassword = of {0}\n"
    n1, n2 = devices(tmp_path, text.format("n1", 1) + text.format("n2", 1))
    assert "fence#n1: this is the device of n2, too (fence#n2): n1 has another plug or address" in n1.refusal
    assert "this is the device of n1, too (fence#n1)" in n2.refusal
    assert read_settings(tmp_path).nonfatal_errors == (n1.refusal, n2.refusal)
    assert [d.wrong for d in devices(tmp_path, text.format("n1", 1) + text.format("n2", 2))] == ["", ""]
    command = "[fence#{0}]\nnode = {0}\ncommand = /switch-off\n"
    assert [d.wrong for d in devices(tmp_path, command.format("n1") + command.format("n2"))] == ["", ""]


def test_fence_agent_is_asked_to_validate_its_own_options(tmp_path):
    asked = []

    def ask(argv, words, _limit_s):
        asked.append((argv, words))
        began = "2026-12-20 13:18:35,571 ERROR:"
        errors = f"{began} Failed: You have to enter fence address\n\n{began} validate-all failed\n"
        return Result(1, errors=f"{errors}{began} Please use '-h' for usage\n")

    device = card(tmp_path, "password = s3cret\n")
    about = parse_metadata("fence_card", ABOUT)
    (refused,) = agent_errors(device, about, ask)
    assert refused == (
        f"{tmp_path}/hb.conf:1: fence#1: You have to enter fence address: see hbmgr fence describe fence_card"
    )
    assert asked == [(["/usr/sbin/fence_card"], "password=s3cret\naction=validate-all\n")], "no card"
    assert agent_errors(device, about, lambda *_: Result(0, errors="Warning: old")) == []
    unable = parse_metadata("fence_card", ABOUT.replace('<action name="validate-all"/>', ""))
    assert agent_errors(device, unable, ask) == []


def test_missing_helper_program_of_fence_agent_is_reported_in_advance(tmp_path):
    tool = tmp_path / "ipmitool"
    about = parse_metadata("fence_card", ABOUT.replace("TOOL", str(tool)))
    (missing,) = option_errors(card(tmp_path), about)
    assert missing.endswith(f"fence#1: it needs {tool}: apt install ipmitool")
    tool.touch(mode=0o755)
    assert option_errors(card(tmp_path), about) == []
    (elsewhere,) = option_errors(card(tmp_path, "ipmitool_path = /opt/none/ipmitool\n"), about)
    assert "it needs /opt/none/ipmitool" in elsewhere


def test_fence_agent_requires_only_helper_program_of_its_chosen_transport():
    strip = {"ssh": "", "ssh_path": "/none/ssh", "telnet_path": "/none/telnet"}
    assert missing_helper_errors(strip) == ["it needs /none/telnet: apt install telnet"]
    assert missing_helper_errors({**strip, "ssh": "1"}) == ["it needs /none/ssh: apt install openssh-client"]
    snmp = {f"snmp{verb}_path": f"/none/snmp{verb}" for verb in ("get", "set", "walk")}
    assert missing_helper_errors(snmp) == ["it needs /none/snmpget: apt install snmp"]


def test_command_line_of_fence_agent_is_hidden_from_errors():
    for message in (
        "Cannot run command /usr/bin/snmpget -A 's3cret' 'strip'",
        "Unable to run /x/ipmitool -P s3cret",
    ):
        why = Result(1, errors=f"2026-12-20 21:28:51,237 ERROR: {message}\n").why
        assert "s3cret" not in why
        assert why.endswith(("/usr/bin/snmpget", "/x/ipmitool"))


@pytest.mark.parametrize(
    "spelt",
    [
        "a&b 'c'",
        "a%26b%20%27c%27",
        "a%26b+%27c%27",
        "a&amp;b &#x27;c&#x27;",
        "aGI6YSZiICdjJw==",
        "x" * 290 + "a&b 'c'",
    ],
)
@pytest.mark.parametrize("source", ["password = a&b 'c'\n", "password_script = SCRIPT\n"])
def test_password_echoed_by_device_is_masked(tmp_path, source, spelt):
    script = tmp_path / "password"
    script.write_text("#!/bin/sh\necho \"a&b 'c'\"\n")
    script.chmod(0o700)
    device = card(tmp_path, "username = hb\n" + source.replace("SCRIPT", str(script)))
    message = Switch([device], lambda *_: Result(1, errors=f"refused: {spelt}")).off().detail
    assert "refused: " in message
    assert not [part for part in ("a&", "a%26", "aGI6") if part in message]


def test_invalid_fence_section_leaves_other_devices_usable(tmp_path):
    both = devices(
        tmp_path,
        "[fence#card]\nnode = n2\nagent = fence_card\n"
        "[fence#strip]\nnode = n2\nagent = fence_strip\nlevel = 2\n",
    )
    switch = Switch(both, lambda *_rest: Result(IS_ON))
    answer = switch.query(lambda device: ["no plug"] if "strip" in device.agent else [])
    assert (answer.is_known, answer.is_able) == (False, True)
    assert answer.detail == "fence#card (fence_card) says that it is on; no plug"
    answer = switch.query(lambda _device: ["wrong"])
    assert (answer.is_known, answer.is_able) == (False, False)


@pytest.mark.parametrize(
    ("look", "text"),
    [
        (FenceStatus("it is on", 0.0, is_healthy=True, can_power_off=True), ""),
        (
            FenceStatus("no route", 0.0, is_healthy=False, can_power_off=False),
            "nothing would be taken over from it (no route)",
        ),
        (
            FenceStatus("no route", 0.0, is_healthy=False, can_power_off=True),
            "not by all of its devices (no route)",
        ),
    ],
)
def test_fence_alarm_says_whether_takeover_is_at_risk(look, text):
    inputs = AlarmInput(make_node(make_config()), 0.0, DaemonProblems(fences={"n2": look}))
    reported = " ".join(alarm.line for alarm in fence_device_alarms(inputs))
    assert text in reported
    assert reported.endswith("hbmgr fence test n2") is bool(text)


def test_validation_worker_crash_is_not_reported_as_config_error(tmp_path, monkeypatch):
    """Else a reload would be refused since the machine is short of memory."""
    device = card(tmp_path)
    refusal = PowerState(False, "hb.conf:1: fence#1: no plug", is_known=False, has_wrong_settings=True)
    answers = [refusal, PowerState(False, "exit status 1: MemoryError", is_known=False)]
    monkeypatch.setattr(fences_module, "perform", lambda *_: answers.pop(0))
    assert fences_module.validate_devices([device]) == (refusal.detail,)
    assert fences_module.validate_devices([device]) == ()
    assert fences_module.validate_devices([]) == ()
