"""`hbmgr add`: a service's file comes to all nodes, or to none."""

import io
import shlex

import pytest

from opensvc_hb.cli.hbmgr.add.command import _Adding, _send_copies
from opensvc_hb.cli.hbmgr.add.plan import PROGRAMS, Wanted, file_text, interfaces_of, keywords_of, networks_of
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.cli.hbmgr.command import RUNS
from opensvc_hb.cli.hbmgr.setup import node_steps
from opensvc_hb.cli.hbmgr.setup.node_steps import SetupRefused
from opensvc_hb.errors import ExitCode
from opensvc_hb.paths import Root

NODES = {"n1": [("eth0", "10.0.0.1", 24, False)], "n2": [("eth5", "10.0.0.2", 24, False)]}
FILE = """\
[DEFAULT]
service_type = TST
nodes = n1 n2

[hb#0]
type = OpenHA

[ip#1]
ipname = 10.0.0.5
ipdev = eth0
ipdev@n2 = eth5

[app#1]
script = {script}
start = 10
stop = 10
check = 10
monitor = true
restart = 2
"""


class Cluster:
    """Two nodes on this machine, each with a tree of its own."""

    def __init__(self, folder):
        self.roots = {name: Root(folder / name) for name in NODES}
        self.seen = {name: {} for name in NODES}
        """What a node sees otherwise than it is here."""
        for root in self.roots.values():
            root.hb.mkdir(parents=True)
            (root.hb / "nodes").write_text("n1\nn2\n")
        self.script = folder / "launcher"
        self.script.write_text("#!/bin/sh\ntest $1 != status\n")
        self.script.chmod(0o755)

    def ask(self, name):
        ask = node_steps.here(self.roots[name], name)

        def asked(request):
            if isinstance(self.seen[name].get(request["do"]), dict):
                return self.seen[name][request["do"]]
            if request["do"] in self.seen[name]:
                raise SetupRefused(f"{name}: no space left on device")
            said = ask(request)
            if request["do"] == "service look":
                said = {**said, "addresses": NODES[name], **self.seen[name]}
            if request["do"] == "service judge":  # this machine has no eth5
                lines = [
                    line for line in said["errors"] if "interface eth" not in line and "shop" not in line
                ]
                said = {**said, "errors": lines, "runs": self.seen[name].get("runs", said["runs"])}
            return said

        return asked

    def add(self, *words, form="json"):
        options = make_parser(RUNS).parse_args(["add", "web", "--format", form, *map(str, words)])
        adding = _Adding(options, {name: self.ask(name) for name in NODES})
        adding.begin()
        return adding.do(), "\n".join(adding.said)

    def files(self):
        return {name: [path.name for path in root.etc.glob("web*")] for name, root in self.roots.items()}


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


def test_the_file_is_as_a_person_would_write_it(cluster):
    """The same on both nodes, and the daemon is told by whoever starts it."""
    code, said = cluster.add("--script", cluster.script, "--ip", "10.0.0.5")
    assert code is ExitCode.DONE
    expected = FILE.format(script=cluster.script)
    assert [(root.etc / "web.env").read_text() for root in cluster.roots.values()] == [expected] * 2
    assert said.endswith("written; the service starts with: hbmgr on web")


def test_a_dry_run_writes_nothing(cluster):
    """It shows the file, and what the nodes say of it."""
    code, said = cluster.add("--script", cluster.script, "--dry-run")
    assert (code, cluster.files()) == (ExitCode.DONE, {"n1": [], "n2": []})
    assert "[app#1]" in said


def test_more_keywords_are_set_as_svcmgr_does(cluster):
    """In sections that are there, or new."""
    cluster.add("--script", cluster.script, "--kw", "app#1.restart=5", "--kw", "DEFAULT.comment=a shop")
    text = (cluster.roots["n2"].etc / "web.env").read_text()
    assert "restart = 5\n" in text
    assert "comment = a shop\n" in text


def test_all_nodes_get_the_file_or_none(cluster):
    """This node is the last to write it."""
    cluster.seen["n1"]["service write"] = True
    with pytest.raises(SetupRefused, match="n1: no space left"):
        cluster.add("--script", cluster.script)
    assert cluster.files() == {"n1": [], "n2": []}


IDLE = {"mounted": [], "in_use_by": "", "has_files": True}
WITH_DISK = {
    "disk_problem": "",
    "file_system": ["0", "ext4"],
    "service judge": {"errors": [], "warnings": [], "runs": False},
}


@pytest.mark.parametrize(
    ("there", "said"),
    [
        ({"mounted": ["/srv"]}, "n2 has /d mounted on /srv: umount /srv"),
        ({"in_use_by": "it is part of md0"}, "n2: /d is in use: it is part of md0"),
    ],
)
def test_a_disk_that_another_node_uses_is_not_looked_into(cluster, there, said):
    """To mount it here, if only to look, would damage its file system."""
    for name, data in (("n1", IDLE), ("n2", {**IDLE, **there})):
        cluster.seen[name] = {**WITH_DISK, "service data": data}
        cluster.seen[name]["service disk is empty"] = True  # asked, it would fail otherwise
    with pytest.raises(SetupRefused) as refused:
        cluster.add("--script", cluster.script, "--disk", "/d", "--mount", "/m", "--start")
    assert str(refused.value) == f"{said}\nnothing was written"


def test_only_this_node_looks_into_a_disk_that_nobody_uses(cluster):
    """Its data are copied there once it is known to be empty."""
    for name in NODES:
        cluster.seen[name] = {**WITH_DISK, "service data": IDLE}
    cluster.seen["n1"]["service disk is empty"] = {"is_empty": True}
    cluster.seen["n1"]["service move data"] = {}
    cluster.seen["n2"]["service disk is empty"] = True
    _, said = cluster.add("--script", cluster.script, "--disk", "/d", "--mount", "/m", "--dry-run")
    assert "/d is empty, and /m has data on n1: they are copied to the disk" in said


def test_files_that_an_application_works_with_are_not_hidden_by_others(cluster):
    """It runs with those in the directory: nobody but a person knows which are right."""
    for name in NODES:
        cluster.seen[name] = {**WITH_DISK, "service data": IDLE}
    cluster.seen["n1"].update({"runs": True, "service disk is empty": {"is_empty": False}})
    cluster.seen["n1"]["service judge"] = {"errors": [], "warnings": [], "runs": True}
    with pytest.raises(SetupRefused, match="shop works with the files in /m, and /d has others"):
        cluster.add("--unit", "shop", "--disk", "/d", "--mount", "/m", "--start")


class Terminal(io.StringIO):
    """What a person types."""

    def isatty(self):
        return True


def test_without_options_it_asks_and_proposes_what_the_nodes_have(cluster, monkeypatch, capsys):
    """What runs here, and the disks that all nodes see; a wrong answer is asked for again."""
    for name in NODES:
        cluster.seen[name] = {**WITH_DISK, "service data": IDLE, "programs": {"unit": ["shop.service"]}}
        cluster.seen[name]["disks"] = {"/d": ["0", "ext4"], f"/of-{name}": ["1", "ext4"]}
    cluster.seen["n1"]["service disk is empty"] = {"is_empty": False}
    monkeypatch.setattr("sys.stdin", Terminal("9\n1\n/d\n/m\n10.0.0.5\nno\n"))
    _, said = cluster.add(form="text")
    asked = capsys.readouterr().out
    assert "1  shop.service  (systemd unit that runs here)" in asked
    assert "a number from 1 to 3 is needed" in asked
    assert "  /d  ext4\n" in asked
    assert "/of-n1" not in asked
    assert all(line in said for line in ("unit = shop.service", "mnt = /m", "ipname = 10.0.0.5"))
    assert said.endswith("nothing was written")


def test_an_application_that_was_stopped_for_nothing_is_named_with_its_command(cluster):
    """Its package had started it on both nodes; then a node could not write the file."""
    for name in NODES:
        cluster.seen[name].update(runs=True)
    cluster.seen["n2"]["service stop"] = True
    with pytest.raises(SetupRefused, match="shop may be stopped on n1 and n2: systemctl start shop"):
        cluster.add("--unit", "shop", "--start")
    assert cluster.files() == {"n1": [], "n2": []}


@pytest.mark.parametrize(
    ("words", "seen", "said"),
    [
        ((), {}, "say what is to run"),
        (("--unit", "a", "--vm", "b"), {}, "one of --unit, --vm is enough"),
        (("--script", "/none/here"), {}, "/none/here"),
        (("--unit", "a", "--disk", "/dev/sdz"), {}, "--disk and --mount go together"),
        (("--disk", "/d", "--mount", "/m"), {"disk_problem": "does not exist"}, "n2: /d does not exist"),
        (("--disk", "/d", "--mount", "/m"), {"file_system": ["1", "ext4"]}, "is another disk on n2"),
        (("--unit", "sshd"), {}, "sshd must run on each node"),
        (("--ip", "10.9.0.1"), {}, "10.9.0.1 is in no network of n1 (have 10.0.0.0/24 on eth0)"),
        (("--kw", "app"), {}, "write SECTION.KEYWORD=TEXT"),
        (("--unit", "a\nrestart = 99"), {}, "more than one line"),
        (("--container", "nosuch"), {}, "podman has no container nosuch"),
    ],
)
def test_what_cannot_be_is_refused_in_one_line(cluster, words, seen, said):
    """Nothing is written then."""
    cluster.seen["n1"] = {"disk_problem": "", "file_system": ["0", "ext4"]}
    cluster.seen["n2"] = {**cluster.seen["n1"], **seen}
    with pytest.raises((SetupRefused, WrongInvocation)) as refused:
        cluster.add(*words)
    assert said in str(refused.value)
    assert cluster.files() == {"n1": [], "n2": []}


@pytest.mark.parametrize("kind", PROGRAMS)
def test_each_kind_of_program_makes_a_right_file(cluster, kind):
    """As the nodes judge it."""
    loader = node_steps.here(cluster.roots["n1"], "n1")
    text = file_text(Wanted(("n1", "n2"), "TST", kind, "/srv/a.yaml" if kind == "compose" else "shop"))
    said = loader({"do": "service judge", "service": "web", "text": text, "definition": "", "starts": True})
    assert not [line for line in said["errors"] if "unknown" in line or "neither" in line]


def test_an_address_is_on_the_interface_of_its_network():
    """A node that is not in it is named, with the networks that it has."""
    looked = {node: {"addresses": held} for node, held in NODES.items()}
    assert interfaces_of("10.0.0.9", looked) == {"n1": "eth0", "n2": "eth5"}
    for wrong in ("10.0.0.2", "shop"):
        with pytest.raises(ValueError, match=r"10\.0\.0\.2 is n2's own|does not appear to be"):
            interfaces_of(wrong, looked)


@pytest.mark.parametrize(
    ("typed", "image", "keywords"),
    [
        (
            "podman run -d --name nginx -p 80:80 --restart=always nginx",
            "docker.io/library/nginx:latest",
            {"run_args": "-d -p 80:80"},
        ),
        (
            "podman --log-level=info create --name shop -e 'A=b c' shop:3 serve --all",
            "localhost/shop:3",
            {"run_args": "-e 'A=b c'", "command": "serve --all"},
        ),
    ],
)
def test_a_container_that_exists_can_be_made_again_on_the_other_node(typed, image, keywords):
    """By the options with which somebody made it; the cluster names and starts it."""
    assert keywords_of(shlex.split(typed), image) == {"image": image, **keywords}


def test_a_container_whose_options_cannot_be_told_is_refused():
    """A wrong guess would start something else after a takeover."""
    with pytest.raises(ValueError, match="Write them yourself"):
        keywords_of(["podman", "run", "--network", "web", "web"], "localhost/web:latest")


def test_the_networks_that_all_nodes_are_in_are_proposed():
    """An address elsewhere would be reached on one node only; docker's bridge is another on each."""
    bridge = ("docker0", "172.17.0.1", 16, False)
    looked = {node: {"addresses": [*held, bridge]} for node, held in NODES.items()}
    assert networks_of(looked) == "10.0.0.0/24"


def test_a_first_copy_that_fails_is_reported(tmp_path, monkeypatch, capsys):
    """The service runs all the same; the line names the command that shows why."""
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    _send_copies("web")
    assert capsys.readouterr().err == (
        "web: its files were not copied to the other nodes; to see why: svcmgr -s web syncnodes --force\n"
    )
