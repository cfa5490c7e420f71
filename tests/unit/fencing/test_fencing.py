"""Fence devices: their sections, the agents' metadata, and the proof that a node is off."""

import json
import os
import queue
import signal
import threading
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Service
from opensvc_hb.daemon.configuration.composing import compose_config
from opensvc_hb.daemon.configuration.files import ClusterFiles
from opensvc_hb.daemon.configuration.settings import Settings, read_settings
from opensvc_hb.daemon.watchers import fences as fences_module
from opensvc_hb.daemon.watchers.fences import FenceManager, devices_of
from opensvc_hb.errors import ConfigurationErrors
from opensvc_hb.fencing import agent_metadata, power, worker
from opensvc_hb.fencing.agent_metadata import option_errors, parse_metadata
from opensvc_hb.fencing.power import PowerState, Switch
from opensvc_hb.fencing.run_agent import IS_OFF, IS_ON, CancelToken, Result, kill_process_group, run
from opensvc_hb.links.wire.keyring import generate
from tests.waiting import LIMIT_S, wait_for

CARD = """
[hb]
fence_delay = 8

[fence#1]
node = N2
agent = fence_card
ip = 10.0.0.12
username = admin
password = se=cret # not a comment
"""
"""As of a management card."""

ABOUT = """<?xml version="1.0" ?>
<resource-agent name="fence_card" shortdesc="Fence agent for a made-up card">
<parameters>
  <parameter name="action" required="1"><shortdesc>Action</shortdesc></parameter>
  <parameter name="ipaddr" required="1" deprecated="1">
    <content type="string"/><shortdesc>Address</shortdesc></parameter>
  <parameter name="ip" required="1" obsoletes="ipaddr">
    <content type="string"/><shortdesc>Its address</shortdesc></parameter>
  <parameter name="username" required="0">
    <content type="string"/><shortdesc>Login</shortdesc></parameter>
  <parameter name="password" required="0">
    <content type="string"/><shortdesc>Password</shortdesc></parameter>
  <parameter name="port" required="0">
    <content type="integer" default="623"/><shortdesc>Port</shortdesc></parameter>
  <parameter name="method" required="0">
    <content type="select" default="onoff"><option value="onoff"/><option value="cycle"/></content>
    <shortdesc>How</shortdesc>
  </parameter>
</parameters>
<actions><action name="on"/><action name="off"/><action name="status"/><action name="metadata"/></actions>
</resource-agent>
"""


def read(tmp_path, text):
    (tmp_path / "hb.conf").write_text(text, encoding="utf-8")
    return read_settings(tmp_path).fences


def card(tmp_path, more=""):
    (device,) = read(tmp_path, CARD + more)
    return device


class Strip:
    """A power strip: what its agent answers, and the orders that it got."""

    def __init__(self, statuses, off=0):
        self.statuses = list(statuses)
        self.off = off
        self.words = []
        self.argv = []
        self.now = 0.0

    def run(self, argv, words, limit_s, _environment=None):
        self.argv.append(argv)
        self.words.append(words)
        self.now += 0.1
        assert limit_s >= 0
        if "action=off" in words:
            return Result(self.off, errors="order refused for se=cret" if self.off else "")
        status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
        return Result(status, errors="" if status in (IS_ON, IS_OFF) else "Unable to connect")

    def switch(self, devices):
        return Switch(devices, self.run, lambda: self.now, self.sleep)

    def sleep(self, for_s):
        self.now += for_s


def obeys(answers_by_path):
    """Agents that take each order that they can, and then give the answer that is listed for their path."""

    def run_one(argv, words, *_rest):
        status = answers_by_path[argv[0]]
        return Result(0 if "action=off" in words and status in (IS_ON, IS_OFF) else status)

    return run_one


@pytest.fixture(autouse=True)
def there(monkeypatch):
    """Every agent is installed."""
    monkeypatch.setattr(power, "agent_path", lambda agent: f"/usr/sbin/{agent}")


def test_config_section_defines_fence_device(tmp_path):
    device = card(tmp_path)
    assert (device.node, device.agent, device.level, device.location) == (
        "n2",
        "fence_card",
        1,
        f"{tmp_path}/hb.conf:5",
    )
    assert dict(device.options) == {
        "ip": "10.0.0.12",
        "username": "admin",
        "password": "se=cret # not a comment",
    }
    assert read_settings(tmp_path).policies.fence_delay_s == 8.0


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("[fence#1]\nagent = fence_card\n", "fence#1.node: is missing"),
        ("[fence#1]\nnode = n2\n", "one of agent (such as fence_ipmilan"),
        ("[fence#1]\nnode = n2\nagent = reboot\n", "'reboot' is no fence agent"),
        ("[fence#1]\nnode = n2\ncommand = off\n", "'off' is no absolute path"),
        ("[fence#1]\nnode = n2\ncommand = /off\nip = 1\n", "a command has no options"),
        ("[fence#1]\nnode = n2\ncommand = /bin/ping\n", "'ping' is no guard: it answers both nodes"),
        ("[fence#1]\nnode = n2\nagent = ping\n", "'ping' is no guard: it answers both nodes"),
        ("[fence#1]\nnode = n2\ncommand = /off\nlevel = first\n", "'first' is no number"),
        ("[fence#1]\nnode = n2\ncommand = /off\nwithin = nan\n", "'nan' is no number of seconds"),
        ("[fence]\nnode = n2\ncommand = /off\n", "call it [fence#1]"),
        ('[fence#1]\nnode = "n2\ncommand = /off\n', "fence#1.node: '\"n2': a quote is missing at one end"),
        ("[fence#1]\nnode = n2\n  n1\ncommand = /off\n", "is that line indented by mistake?"),
        ("[fence#1]\nnode = n2\nagent = fence_x\nip = a\n  b\n", "fence#1.ip: 'a' goes on in the next line"),
        ("[fence#1]\nnode = n2\ncommand = /off 'now\n", "fence#1.command: No closing quotation"),
    ],
)
def test_invalid_fence_section_is_refused_with_file_and_line(tmp_path, text, what):
    with pytest.raises(ConfigurationErrors) as refused:
        read(tmp_path, text)
    assert what in str(refused.value)
    assert str(refused.value).startswith(f"{tmp_path}/hb.conf:")


def test_quotes_around_value_are_stripped(tmp_path):
    text = 'node = "n2"\nagent = fence_x\nip = "10.0.0.1" # its card\npassword = "a # b"\nplug = n 2\n'
    (device,) = read(tmp_path, f"[fence#1]\n{text}")
    assert device.options == (("ip", "10.0.0.1"), ("password", "a # b"), ("plug", "n 2"))


def test_fence_command_may_have_arguments(tmp_path):
    (device,) = read(tmp_path, "[fence#1]\nnode = n2\ncommand = /off --by 'the card'\n")
    assert (device.command, device.words) == ("/off", ("--by", "the card", "n2"))


def test_invalid_fence_agent_options_are_reported_at_validation(tmp_path):
    about = parse_metadata("fence_card", ABOUT)
    assert option_errors(card(tmp_path), about) == []
    odd = card(tmp_path, "usrname = x\nport = many\nmethod = off\naction = on\n")
    found = "\n".join(option_errors(odd, about))
    assert "usrname: fence_card has no such option: did you mean username?" in found
    assert "port: 'many' is no number" in found
    assert "method: 'off' is not one of onoff, cycle" in found
    assert "action is not for hb.conf" in found, "that is ours to say"
    (bare,) = read(tmp_path, "[fence#1]\nnode = n2\nagent = fence_card\n")
    assert "ip is missing: Its address" in "\n".join(option_errors(bare, about))
    (old,) = read(tmp_path, "[fence#1]\nnode = n2\nagent = fence_card\nipaddr = 10.0.0.12\n")
    assert option_errors(old, about) == [], "its older name is as good"


def test_password_script_must_be_executable(tmp_path):
    about = ABOUT.replace('name="password"', 'name="password_script"')
    script = tmp_path / "password"

    def found():
        text = f"[fence#1]\nnode = n2\nagent = fence_card\nip = 1\npassword_script = {script} of n2\n"
        [device] = read(tmp_path, text)
        return [
            line.partition("fence#1: ")[2]
            for line in option_errors(device, parse_metadata("fence_card", about))
        ]

    assert found() == [f"password_script: {script} does not exist"]
    script.touch()
    script.chmod(0o600)
    assert found() == [f"password_script: {script} cannot be executed: chmod 700"]
    script.chmod(0o700)
    assert found() == []


def test_fence_agent_that_leaves_node_powered_on_is_refused(tmp_path):
    """A node without its disks still has its addresses, and a ping switches nothing off."""
    cuts = ABOUT.replace('<action name="on"/>', '<action name="on" on_target="1" automatic="1"/>')
    (problem,) = option_errors(card(tmp_path), parse_metadata("fence_card", cuts))
    assert "leaves it running" in problem
    (problem,) = option_errors(
        card(tmp_path), parse_metadata("fence_card", ABOUT.replace('<action name="status"/>', ""))
    )
    assert "lacks status" in problem
    (problem,) = option_errors(card(tmp_path, "verbose = 1\n"), parse_metadata("fence_card", ABOUT))
    assert problem.endswith("verbose is not for hb.conf: leave it out")


def test_fence_agent_without_metadata_is_reported_in_an_error():
    with pytest.raises(
        agent_metadata.AgentError, match="fence_card describes itself in words that are not understood"
    ):
        parse_metadata("fence_card", "Traceback")


def test_node_is_off_only_when_status_query_confirms_it(tmp_path):
    strip = Strip([IS_ON, IS_ON, IS_OFF])
    answer = strip.switch([card(tmp_path)]).off()
    assert answer.is_off
    assert "fence#1 (fence_card) says that it is off" in answer.detail
    assert [words.rpartition("action=")[2] for words in strip.words] == [
        "off\n",
        "status\n",
        "status\n",
        "status\n",
    ]
    assert strip.argv == [["/usr/sbin/fence_card"]] * 4
    assert "password=se=cret # not a comment\n" in strip.words[0]


def test_fencing_fails_if_node_stays_on_after_accepted_off_command(tmp_path):
    strip = Strip([IS_ON])
    answer = strip.switch([card(tmp_path, "within = 20\n")]).off()
    assert (answer.is_off, answer.is_known) == (False, True)
    assert "says that it is on, 20 s after the order" in answer.detail
    assert 18 < strip.now < 21


def test_unresponsive_device_does_not_prove_node_is_off(tmp_path):
    strip = Strip([1], off=1)
    answer = strip.switch([card(tmp_path, "within = 60\n")]).off()
    assert (answer.is_off, answer.is_known) == (False, False)
    assert "order refused" in answer.detail
    assert strip.now < 1, "nobody waits for what was refused"
    lying = Strip([IS_ON], off=1)
    (device,) = read(tmp_path, CARD.replace(" # not a comment", "").replace("[hb]", "[hb]\n"))
    assert "refused for ***" in lying.switch([device]).off().detail


@pytest.mark.parametrize("order", [1, None])
def test_failed_or_unfinished_power_off_command_does_not_count_as_node_being_off(tmp_path, order):
    """Fence agents also report "off" for a machine that they do not know."""
    strip = Strip([IS_OFF])
    strip.off = order
    for ask in (strip.switch([card(tmp_path)]).off, strip.switch([card(tmp_path)]).is_off):
        assert not ask().is_off
    strip.off = 0
    for ask in (strip.switch([card(tmp_path)]).off, strip.switch([card(tmp_path)]).is_off):
        assert ask().is_off


def test_booting_node_queries_peer_power_state_but_never_powers_it_off(tmp_path):
    strip = Strip([IS_ON])
    assert not strip.switch([card(tmp_path)]).is_off().is_off
    assert not any("action=off" in words for words in strip.words)


def test_fencing_requires_both_power_supplies_off_or_tries_next_level(tmp_path):
    """A node with two power supplies lives on one."""
    both = read(
        tmp_path,
        "[fence#a]\nnode = n2\nagent = fence_a\n[fence#b]\nnode = n2\nagent = fence_b\n"
        "[fence#c]\nnode = n2\ncommand = /bin/true\nlevel = 2\n",
    )
    answers_by_path = {"/usr/sbin/fence_a": IS_OFF, "/usr/sbin/fence_b": 1, "/bin/true": 0}
    switch = Switch(both, obeys(answers_by_path), iter(range(1000)).__next__, lambda _s: None)
    assert switch.off().detail == "fence#c (/bin/true) says that it is off"
    answers_by_path["/usr/sbin/fence_b"] = IS_OFF
    assert "fence#a" in switch.off().detail
    assert "fence#b" in switch.off().detail


def test_fencing_fails_if_another_device_still_reports_node_on(tmp_path):
    both = read(
        tmp_path,
        "[fence#card]\nnode = n2\nagent = fence_card\nwithin = 2\n"
        "[fence#strip]\nnode = n2\nagent = fence_strip\nlevel = 2\n",
    )
    answers_by_path = {"/usr/sbin/fence_card": IS_ON, "/usr/sbin/fence_strip": IS_OFF}
    clock = iter(range(1000)).__next__
    switch = Switch(both, obeys(answers_by_path), clock, lambda _s: None)
    for answer in (switch.off(), switch.query()):
        assert (answer.is_off, answer.is_known, answer.is_on) == (False, True, True)
        assert (
            "fence#strip (fence_strip) says that it is off, but fence#card (fence_card) does not"
            in answer.detail
        )
    cards = iter([IS_ON, IS_ON])
    lost = Switch(
        both,
        lambda argv, words, *_rest: obeys({argv[0]: IS_OFF if "strip" in argv[0] else next(cards, 1)})(
            argv, words
        ),
        iter(range(1000)).__next__,
        lambda _s: None,
    )
    assert lost.off().is_off, "a card without power is silent"


def test_hung_fence_agent_is_killed_with_its_children(tmp_path):
    ended = run(["/bin/sh", "-c", "sleep 600 & sleep 600"], "", 0.2)
    assert ended.status is None
    assert "did not answer" in ended.why


def test_cancelled_fence_request_kills_agent_and_reports_which_device_may_still_act(tmp_path):
    slow = tmp_path / "slow"
    slow.write_text(f"#!/bin/sh\necho $$ > {tmp_path}/began\nexec sleep 600\n")
    slow.chmod(0o755)
    next_one = tmp_path / "next"
    next_one.write_text(f"#!/bin/sh\ntouch {tmp_path}/called\n")
    next_one.chmod(0o755)
    text = "[fence#{0}]\nnode = n2\ncommand = {1}\nlevel = {0}\n"
    devices = read(tmp_path, text.format(1, slow) + text.format(2, next_one))
    answers = queue.Queue()
    fences = FenceManager(devices, answers.put)
    fences.request(fx.FenceNode(7, "n2"))
    began = tmp_path / "began"
    wait_for(lambda: began.exists() and began.read_text().endswith("\n"), "the agent to begin")
    fences.request(fx.CancelFencing(7, "n2"))
    reported = answers.get(timeout=LIMIT_S)
    assert (reported.token, reported.is_off, reported.taken_by) == (7, False, f"fence#1 ({slow})")
    assert not (tmp_path / "called").exists()
    wait_for(lambda: not Path(f"/proc/{began.read_text().strip()}").exists(), "the agent's end")


def test_fence_request_cancelled_before_start_reaches_no_device(tmp_path):
    program = tmp_path / "off"
    program.write_text(f"#!/bin/sh\ntouch {tmp_path}/called\nsleep 600\n")
    program.chmod(0o755)
    leash = CancelToken(kill_process_group)
    leash.cancel()
    devices = read(tmp_path, f"[fence#1]\nnode = n2\ncommand = {program}\n")
    for perform in (worker.perform, fences_module.perform):
        answer = perform("off", devices, leash)
        assert (answer.is_off, answer.taken_by) == (False, "")
    assert not (tmp_path / "called").exists()


def test_ctrl_c_terminates_running_fence_agent(tmp_path):
    began = tmp_path / "began"

    def interrupt():
        wait_for(lambda: began.exists() and began.read_text().endswith("\n"), "the agent to begin")
        os.kill(os.getpid(), signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            run(["/bin/sh", "-c", f"cat; echo $$ > {began}; exec sleep 600"], "it is waited for", 120)
    finally:
        thread.join()
        signal.signal(signal.SIGUSR1, before)
    assert not Path(f"/proc/{began.read_text().strip()}").exists()


def test_slow_power_off_command_leaves_time_for_status_query(tmp_path):
    strip = Strip([IS_ON])

    def waits(argv, words, limit_s, _environment=None):
        if "action=off" not in words:
            return strip.run(argv, words, limit_s)
        strip.now += limit_s
        return Result(None, run_error=f"{argv[0]} did not answer within {limit_s:.0f} s")

    device = card(tmp_path, "within = 20\n")
    answer = Switch([device], waits, lambda: strip.now, strip.sleep).off()
    assert (answer.is_off, answer.is_known) == (False, True)
    assert answer.detail == (
        "fence#1 (fence_card) says that it is on (/usr/sbin/fence_card did not answer within 15 s)"
    )


def test_fence_agent_timeout_is_taken_from_its_metadata(tmp_path, monkeypatch):
    """A cloud takes minutes to switch a machine off; `within` in hb.conf comes before that."""
    slow = '<parameter name="power_timeout"><content type="second" default="150"/></parameter></parameters>'
    about = ABOUT.replace("</parameters>", slow)
    monkeypatch.setattr(
        worker, "off_limit_s", lambda device: agent_metadata.off_limit_s(device, describes(about))
    )
    monkeypatch.setattr(worker, "config_errors", lambda _device: ["not asked"])
    monkeypatch.setattr(agent_metadata, "agent_path", lambda agent: agent)
    device = card(tmp_path)
    needs_s = worker.perform("check", [device]).needs_s
    assert power.with_limits([device], needs_s)[0].within_s == 150.0
    quick = replace(device, within_s=20.0)
    assert power.with_limits([quick], needs_s) == [quick]
    longer = replace(device, options=(*device.options, ("power_timeout", "300"), ("power_wait", "4")))
    assert worker.perform("check", [longer]).needs_s == {device.name: 304.0}


def describes(about):
    """An agent that does nothing else."""
    return lambda _argv, words, _limit_s: Result(0 if words == "action=metadata\n" else 1, about)


def test_fence_error_shows_the_relevant_line_of_agent_output():
    began = "2026-12-20 13:18:35,571 ERROR:"
    errors = f"{began} no route to 10.0.0.12\n\n{began} see 'card -h'\n"
    assert Result(1, errors=errors).why == "exit status 1: no route to 10.0.0.12"
    pool = "Failed: HTTPSConnectionPool(host='10.0.0.12', port=443): Max retries exceeded with url: /redfish"
    refused = "'<urllib3.connection.HTTPSConnection object at 0x7f53>: [Errno 111] Connection refused'"
    late = "<urllib3.connection.HTTPSConnection object at 0x7f53>, 'it is late (timeout=5)'"
    for reported, why in ((refused, "[Errno 111] Connection refused"), (late, "it is late (timeout=5)")):
        ended = Result(1, errors=f"{began} {pool} (Caused by SomeError({reported}))")
        assert ended.why == f"exit status 1: Failed: 10.0.0.12, port 443: {why}"


def test_endless_output_line_of_fence_agent_is_truncated_quickly():
    """A search for its cause would go on for minutes, and the node stay where it is."""
    assert Result(1, "x" * 1_000_000).why == f"exit status 1: {'x' * 300}"


def test_fence_devices_of_service_are_tried_after_cluster_wide_devices(tmp_path):
    service = Service("web", "web", ("n1", "n2"), fences=(("fence", "now"),))
    mail = Service("mail", "mail", ("n2", "n1"))
    first, last = devices_of("n1", [card(tmp_path)], [service, mail])
    assert (first.agent, last.command, last.words, last.node) == ("fence_card", "fence", ("now",), "n2")
    assert first.level < last.level
    strip = Strip([1])
    seen = []

    def runs(argv, words, limit_s, environment=None):
        seen.append(argv)
        return strip.run(argv, words, limit_s) if argv[0] != "fence" else Result(0)

    assert Switch([last, first], runs, lambda: strip.now, strip.sleep).off().is_off
    assert ["fence", "now"] in seen


def test_answer_of_a_worker_from_a_later_release_is_read():
    reported = {**asdict(PowerState(True, "it is off")), "of_a_later_release": 1}
    assert worker.parse_reply(json.dumps(reported)) == PowerState(True, "it is off")


def test_different_fence_devices_count_as_configuration_mismatch(tmp_path):
    both = read(tmp_path, CARD + "[fence#2]\nnode = n1\nagent = fence_card\nip = 10.0.0.11\n")
    seen = [
        compose_config(node, ClusterFiles(("n1", "n2"), (), generate(), Settings(fences=fences)), ())
        for node, fences in (("n1", ()), ("n1", both), ("n2", both))
    ]
    assert [sorted(config.fenced) for config in seen] == [[], ["n2"], ["n1"]]
    assert seen[0].digest != seen[1].digest == seen[2].digest
