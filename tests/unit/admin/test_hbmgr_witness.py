"""`hbmgr setup --witness`: the third machine gets only what it lacks, and no other etcd is changed."""

import re
import subprocess
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.cluster import witness
from opensvc_hb.admin.cluster import witness_scripts as scripts
from opensvc_hb.admin.cluster.witness import make_certificate
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.parsing.text_file import split_columns
from tests.unit.admin.setup_pair import Pair

pytestmark = pytest.mark.slow

BODIES = ("SURVEY", "INSTALL", "START", "REMOVE", "ADD_USER", "REMOVE_USER")
WITNESS = ("--witness", "admin@n9")


class ThirdMachine:
    """Stands for the login to a witness, and remembers what the scripts would have left there."""

    host = "admin@n9"

    def __init__(self):
        self.place = "198.51.100.9"
        self.lines = ["has systemd", "has apt-get"]
        self.users = {}
        self.ran = []

    def address(self):
        return self.place

    def run(self, words, text, _limit_s):
        assert words == ["sh", "-s"], "a password may only be in the input"
        (name,) = (name for name in BODIES if f"{{\n{getattr(scripts, name)}}}" in text)
        values = {key: value.strip("'") for key, value in re.findall(r"(?m)^(\w+)=('[^']*'|\S+)$", text)}
        if name == "SURVEY":
            lines = [*self.lines, *["has user"] * (values["user"] in self.users)]
            return CommandResult(words, 0, "".join(f"{line}\n" for line in lines), "")
        self.ran.append(name)
        if name == "INSTALL":
            self.lines += ["has etcd", "has etcdctl"]
        if name == "START":
            certificate = [f"certificate {line}" for line in values["certificate"].splitlines()]
            self.lines += ["has ready", f"port {values['port']}", *certificate]
        if name == "ADD_USER":
            self.users[values["user"]] = values["password"]
        return CommandResult(words, 0, "", "")


@pytest.fixture
def machine():
    return ThirdMachine()


def pair_with(machine, folder):
    pair = Pair(folder)
    pair.open_login = lambda _host: machine
    pair.asks_nobody = True
    answer = pair.answer
    pair.answer = lambda name, message: {**answer(name, message), "folder": "/etc/opensvc/hb"}
    return pair


@pytest.fixture
def pair(machine, tmp_path):
    return pair_with(machine, tmp_path)


def etcd_rows(pair, node):
    return [row for _, row in split_columns(pair.files(node)["monitor"]) if row[1] == "etcd"]


def test_new_cluster_gets_a_witness_and_the_second_run_changes_nothing(pair, machine):
    _, output = pair.set_up(*WITNESS)
    ((user, password),) = machine.users.items()
    assert machine.ran == ["INSTALL", "START", "ADD_USER"]
    assert etcd_rows(pair, "n2")[0] == ("n1", "etcd", "https://198.51.100.9:2379", f"/{user}/n1", "15")
    assert pair.files("n1") == pair.files("n2")
    assert pair.files("n2")["witness.password"] == f"{password}\n"
    assert (pair.roots["n2"].hb / "witness.password").stat().st_mode & 0o777 == 0o600
    assert password not in output
    assert "nothing was changed" in pair.set_up(*WITNESS, source="n2")[1]
    assert len(machine.ran) == 3


def test_dry_run_only_surveys_the_witness(pair, machine):
    pair.set_up(*WITNESS, "--dry-run")
    assert (machine.ran, pair.files("n1")) == ([], {})


def test_second_cluster_with_the_same_node_names_gets_only_a_user_of_its_own(pair, machine, tmp_path):
    pair.set_up(*WITNESS)
    second = pair_with(machine, tmp_path / "second")
    second.set_up(*WITNESS)
    assert machine.ran[3:] == ["ADD_USER"]
    assert len(set(machine.users.values())) == 2
    assert second.files("n1")["witness.pem"] == pair.files("n1")["witness.pem"]


@pytest.mark.parametrize("failing", [None, "n1", "n2"])
def test_existing_cluster_gets_a_witness_also_after_an_interruption(pair, machine, failing):
    pair.set_up("--networks-alone", "--timeout", "7")
    if failing:
        pair.refusing[failing] = "admit"
        with pytest.raises(StepsFailed):
            pair.set_up(*WITNESS)
        pair.refusing.clear()
    pair.set_up(*WITNESS)
    assert pair.files("n1") == pair.files("n2")
    rows = etcd_rows(pair, "n1")
    assert [(row[0], row[4]) for row in rows] == [("n1", "7"), ("n2", "7")]
    assert pair.files("n1")["witness.password"].strip() == machine.users[rows[0][3].split("/")[1]]


def test_failure_removes_a_new_witness_but_not_the_user_of_a_cluster_that_runs(pair, machine):
    pair.refusing["n1"] = "write"
    with pytest.raises(StepsFailed, match="all steps were undone"):
        pair.set_up(*WITNESS)
    assert machine.ran[3:] == ["REMOVE_USER", "REMOVE"]
    pair.refusing.clear()
    pair.set_up(*WITNESS)
    machine.users.clear()
    pair.refusing["n1"] = "check"
    machine.ran.clear()
    with pytest.raises(StepsFailed):
        pair.set_up(*WITNESS)
    assert machine.ran == ["ADD_USER"]


@pytest.mark.parametrize("sign", ["has other", "listening 2379", "listening 2380"])
def test_another_etcd_keeps_its_port_and_its_package(pair, machine, sign):
    machine.lines += ["has etcd", "has etcdctl", "has etcd.service", sign]
    pair.set_up(*WITNESS)
    assert machine.ran == ["START", "ADD_USER"]
    assert etcd_rows(pair, "n1")[0][2] == "https://198.51.100.9:2479"


@pytest.mark.parametrize(
    ("lines", "place", "reason"),
    [
        (["has apt-get"], "198.51.100.9", "runs no systemd"),
        (["has systemd"], "198.51.100.9", "cannot be installed by apt"),
        (["has systemd", "has apt-get", "has etcd.service"], "198.51.100.9", "cannot be installed by apt"),
        (["has systemd", "has apt-get"], "127.0.0.2", "is n2, and would die with it"),
    ],
)
def test_unfit_machine_is_refused_before_any_change(pair, machine, lines, place, reason):
    machine.lines = lines
    machine.place = place
    with pytest.raises(Refused, match=reason):
        pair.set_up(*WITNESS)
    assert (machine.ran, pair.files("n1")) == ([], {})


def test_cluster_with_another_etcd_keeps_it(pair, machine):
    pair.set_up("--etcd", "http://198.51.100.9:2379")
    with pytest.raises(Refused, match="has another etcd"):
        pair.set_up(*WITNESS)
    assert machine.ran == []


def test_address_that_the_certificate_lacks_is_refused(pair, machine):
    lines = make_certificate(["198.51.100.8"])[0].splitlines()
    machine.lines += ["port 2379", *(f"certificate {line}" for line in lines)]
    with pytest.raises(Refused, match=r"name it by 198\.51\.100\.8"):
        pair.set_up(*WITNESS)


@pytest.mark.parametrize("name", BODIES)
def test_each_script_is_valid_for_sh(name):
    text = scripts.script_text(getattr(scripts, name), password="it's")
    subprocess.run(["sh", "-n"], input=text, text=True, check=True)


@pytest.mark.parametrize(("seen", "further"), [("203.0.113.7", ["203.0.113.7"]), ("10.0.0.1", []), ("", [])])
def test_firewall_lets_nodes_behind_nat_in(machine, monkeypatch, seen, further):
    own = Address("eth0", "10.0.0.1", 24)
    session = SimpleNamespace(nodes=SimpleNamespace(send=lambda *_: {machine.place: own}))
    machine.client_address = lambda: seen
    monkeypatch.setattr(witness.firewall, "find_firewall", lambda _run: None)
    monkeypatch.setattr(witness, "opening_steps", lambda _host, _firewall, wanted, _run: wanted)
    nodes = [SimpleNamespace(node="n1", addresses=[own])]
    openings = witness._port_steps(session, machine, nodes, machine.place, 2379)
    assert [opening.source for opening in openings] == ["10.0.0.1", *further]
