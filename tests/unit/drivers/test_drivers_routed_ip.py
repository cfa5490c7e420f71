"""An address of a provider: the command that moves it, and its own gateway."""

import pytest

from opensvc_hb.agent.resource import Status
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process import retried
from opensvc_hb.node.state_file import StateFile
from tests.unit.driver_loader import Recorder, alarms_of, context, converted, driver, module
from tests.unit.drivers.fake_network import FakeNetwork, at, ip
from tests.waiting import wait_for

FLOATING = "203.0.113.10"


def provider(tmp_path, command, **keywords):
    kind = driver("ip.provider")
    recorder = Recorder()
    options = converted(kind, type="provider", command=command, **keywords)
    return kind("ip#provider", options, context(tmp_path, recorder)), recorder


@pytest.mark.slow
def test_failing_command_is_an_alarm_without_its_words_until_a_retry_succeeds(tmp_path):
    resource, recorder = provider(tmp_path, f"echo abcdef; test $OPENSVC_NODENAME = deb1 -a -e {tmp_path}/up")
    resource.start()
    try:
        (alarm,) = wait_for(lambda: alarms_of(resource), "the alarm")
        assert "has exited with 1" in alarm
        assert resource.status() is Status.NA
        assert "abcdef" not in " ".join([alarm, resource.label, *resource.messages, *recorder.texts()])
        (tmp_path / "up").touch()
        wait_for(lambda: not resource.held(), "the command succeeds")
        assert alarms_of(resource) == ()
    finally:
        resource.stop()


@pytest.mark.slow
def test_stop_ends_a_command_that_hangs_and_its_retries(tmp_path):
    resource, _ = provider(
        tmp_path, f"echo $$ >{tmp_path}/new; mv {tmp_path}/new {tmp_path}/pid; exec sleep 600"
    )
    resource.start()
    try:
        wait_for((tmp_path / "pid").exists, "the command runs")
        assert resource.held()
    finally:
        resource.stop()
    command_line = tmp_path.joinpath("/proc", (tmp_path / "pid").read_text().strip(), "cmdline")
    wait_for(lambda: not text_of(command_line), "the command has ended")
    assert (resource.held(), alarms_of(resource)) == ((), ())


def test_each_try_has_a_time_limit():
    assert retried._failure_of(["sleep", "600"], 0.01) == "has not ended within 0.01 s"


def test_retries_that_somebody_has_killed_are_an_alarm(tmp_path):
    resource, _ = provider(tmp_path, "/bin/true")
    StateFile(f"{resource.context.runtime}/svc1.ip#provider.result", str).write("")
    (alarm,) = alarms_of(resource)
    assert alarm.endswith("svcmgr -s svc1 start --rid ip#provider")


def test_own_gateway_is_set_by_the_start_restored_by_a_status_and_removed_by_the_stop(tmp_path):
    table = module("ip._gateway").GatewayRoute(FLOATING, "eth0", "")._table
    done = (0, "", "")
    route = (f"ip -4 route replace default via 203.0.113.1 dev eth0 onlink table {table}", done)
    rules = [f"pref 32000 from {FLOATING} lookup main suppress_prefixlength 0"]
    rules.append(f"pref 32001 from {FLOATING} lookup {table}")
    listed = f"32000:\tfrom {FLOATING} lookup main\n32001:\tfrom {FLOATING} lookup {table}\n"
    transcript = [route, ("ip -4 rule show", done), *((f"ip -4 rule add {rule}", done) for rule in rules)]
    transcript += [route, ("ip -4 rule show", (0, listed, ""))]
    transcript += [
        *((f"ip -4 rule del {rule}", done) for rule in rules),
        (f"ip -4 route flush table {table}", done),
    ]
    resource, _ = ip(
        tmp_path, FakeNetwork(), transcript, ipname=FLOATING, netmask="32", gateway="203.0.113.1"
    )
    resource.start()
    resource.remind()
    resource.stop()
    resource.remind()


@pytest.mark.parametrize(
    ("own", "is_beside"),
    [([at("eth0", "198.51.100.1", 32)], True), ([at("eth0", "203.0.113.1")], False), ([], False)],
)
def test_only_an_address_outside_the_node_s_subnets_is_kept_from_being_its_source(own, is_beside):
    network = FakeNetwork(own).read()
    address = at("eth0", FLOATING).address
    assert module("ip._network").is_beside_own(network, network.interface("eth0"), address) is is_beside


def test_gateway_of_an_address_in_the_node_s_subnet_changes_no_route(tmp_path):
    resource, recorder = ip(tmp_path, FakeNetwork(), gateway="37.59.71.254")
    resource.start()
    assert (resource.status(), recorder.ran) == (Status.UP, [])
