"""hbmgr import: real-world OpenHA trees become our configuration, and running services continue."""

import json
import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.importing import command as hb_import
from opensvc_hb.cli.hbmgr.importing.convert import with_both_protocols
from opensvc_hb.cli.hbmgr.importing.plan import make_plan
from opensvc_hb.cli.hbmgr.importing.source import (
    NotOpenHA,
    OpenHaLayout,
    find_openha_setup,
    read_state,
    read_tunables,
)
from opensvc_hb.core.model.config import Protocol
from opensvc_hb.core.model.events import Stored, StoredInstance, StoredPeer
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.openha.beside import has_executable_daemon
from opensvc_hb.daemon.process import daemon_lock
from opensvc_hb.daemon.store.spare import STORE_NAME
from opensvc_hb.daemon.store.store_file import Store
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError, WrongInvocation
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.paths import Root
from tests.unit.cli.processes import EZ_NAMES, REPOSITORY, hbmgr
from tests.unit.openha_field import MONITOR, Field

GOLDEN = REPOSITORY / "tests/golden/import"


@pytest.fixture
def field(tmp_path):
    return Field(tmp_path)


@pytest.fixture
def fhs(tmp_path):
    return Field(tmp_path, OpenHaLayout.FHS)


@pytest.fixture
def import_here(field, capsys, monkeypatch):
    """Import in this process, as on a node where OpenHA's programs are the given ones."""
    for name in EZ_NAMES:
        monkeypatch.delenv(name, raising=False)

    def imported(is_json=False, programs=()):
        ended = hb_import.run_import(field.directory, field.root, "n1", lambda: programs, False, is_json)
        output = capsys.readouterr()
        return subprocess.CompletedProcess((), int(ended), output.out, output.err)

    return imported


def shown(field, ended):
    text = f"{ended.stdout}----\n{ended.stderr}[exit {ended.returncode}]\n"
    return text.replace(f"{field.top}/", "/").replace(str(field.top), "/")


# -- where things are -----------------------------------------------------------------------


def test_import_detects_openha_installed_in_usr_local_or_in_system_directories(tmp_path):
    legacy, fhs = Field(tmp_path / "a"), Field(tmp_path / "b", OpenHaLayout.FHS)
    source = find_openha_setup(legacy.directory, legacy.root, {})
    assert (source.layout, source.nodes, source.states) == (
        OpenHaLayout.LEGACY,
        legacy.directory / "conf/nodes",
        legacy.directory / "services",
    )
    source = find_openha_setup(fhs.directory, fhs.root, {})
    assert (source.layout, source.monitor, source.states) == (
        OpenHaLayout.FHS,
        fhs.top / "etc/openha/monitor",
        fhs.top / "var/lib/openha/services",
    )


def test_import_takes_custom_openha_paths_from_config_and_environment(fhs):
    fhs.tunables('export EZ_VAR="/srv/openha"\nEZ_NODES=/srv/nodes\n')
    source = find_openha_setup(fhs.directory, fhs.root, {"EZ_NODES": "/elsewhere/nodes"})
    assert source.states == fhs.top / "srv/openha/services"
    assert source.nodes == Path("/elsewhere/nodes")
    named = {name: f"/x/{name}" for name in ("EZ_NODES", "EZ_MONITOR", "EZ_SERVICES", "EZ_VAR")}
    source = find_openha_setup(fhs.top / "usr", Root(fhs.top / "var"), named)
    assert (source.layout, source.states) == (OpenHaLayout.NAMED, Path("/x/EZ_VAR/services"))


def test_a_directory_without_openha_is_refused(tmp_path):
    with pytest.raises(NotOpenHA, match="no OpenHA here: neither conf/monitor"):
        find_openha_setup(tmp_path, Root(tmp_path), {})


def test_openha_tunables_file_is_parsed_without_running_a_shell(tmp_path):
    path = tmp_path / "openha"
    path.write_text(
        "# comment\n\nHEARTBEAT_TALK_DELAY_ON_START=4\nexport EZ_VAR='/a b' # why\nexport EZ_VAR\n"
        'EZ_LOG="$EZ/log"\n. /etc/profile\nEZ_BIN=`pwd`\nulimit -c 0\n'
    )
    tunables, errors, notes = read_tunables(path)
    assert {name: (tunable.value, tunable.line) for name, tunable in tunables.items()} == {
        "HEARTBEAT_TALK_DELAY_ON_START": ("4", 3),
        "EZ_VAR": ("/a b", 4),
    }
    assert [error.line for error in errors] == [8]
    assert [note.split(": ")[0] for note in notes] == [f"{path}:{line}" for line in (6, 7, 9)]


@pytest.mark.parametrize(
    ("content", "state"),
    [
        (b"0\0", State.STOPPED),
        (b"2\0", State.STARTED),
        (b"6\n", State.FROZEN_STOP),
        (b"9\0", State.FORCE_STOP),
        (b"-1", State.STOPPED),
        (None, State.FROZEN_STOP),
    ],
)
def test_openha_state_files_are_interpreted_the_way_openha_does(field, content, state):
    if content is not None:
        field.state("registry", "n1", content)
    assert read_state(find_openha_setup(field.directory, field.root, {}), "registry", "n1") is state


# -- what is written ------------------------------------------------------------------------


def test_import_converts_legacy_openha_installation(field):
    assert field.do() is None
    hb = field.root.hb
    assert (hb / "nodes").read_text() == "n1\nn2\n"
    assert (hb / "monitor").read_text() == MONITOR
    assert (hb / "services").read_text() == (field.conf / "services").read_text()
    assert (hb / "hb.conf").read_text() == "[hb]\nprotocol = both\n"
    assert read_settings(hb, under_root=True).protocol is Protocol.BOTH
    assert [d.name for d in NodeAdapter(field.root, "n1").declare().services] == ["registry", "busybox"]


def test_import_handles_three_nodes_where_each_service_runs_on_two(field):
    field.write("nodes", "n1\nn2\nn3\n")
    field.write("monitor", f"{MONITOR}n3 net eth1 239.131.50.14 5014 10\nn3 dio /dev/vdb 80 10\n")
    pairs = {"s12": ("n1", "n2"), "s23": ("n2", "n3"), "s31": ("n3", "n1")}
    for name in pairs:
        (field.sbin / f"{name}.sh").write_text("#!/bin/sh\n")
        (field.sbin / f"{name}.sh").chmod(0o755)
    field.write("services", "".join(field.line(name, *nodes) for name, nodes in pairs.items()))
    field.do("n1")
    for node in ("n1", "n2", "n3"):
        declared = {one.name: tuple(one.nodes) for one in NodeAdapter(field.root, node).declare().services}
        assert declared == {name: nodes for name, nodes in pairs.items() if node in nodes}


@pytest.mark.parametrize("layout", [OpenHaLayout.LEGACY, OpenHaLayout.FHS])
def test_import_disables_openha_programs(tmp_path, layout):
    field = Field(tmp_path, layout)
    assert field.plan().programs == (field.programs,)
    assert has_executable_daemon(field.programs)
    field.do()
    assert not has_executable_daemon(field.programs)


def test_import_backs_up_files_that_it_replaces(field):
    field.root.hb.mkdir(parents=True)
    (field.root.hb / "nodes").write_text("n1\nn3\n")
    (field.root.hb / "monitor").write_text(MONITOR)
    (field.root.hb / "hb.conf").write_text("# ours\n[hb]\ntakeover = ask\nprotocol = native\n")
    backup = field.do()
    assert backup is not None
    assert backup.parent == field.root.hb
    assert {path.name: path.read_text() for path in backup.iterdir()} == {
        "nodes": "n1\nn3\n",
        "hb.conf": "# ours\n[hb]\ntakeover = ask\nprotocol = native\n",
    }
    assert (field.root.hb / "hb.conf").read_text() == "# ours\n[hb]\ntakeover = ask\nprotocol = both\n"
    assert field.do() is None


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (b"", b"[hb]\nprotocol = both\n"),
        (
            b"# x\n[hb]\n#protocol = native\nheal = stop",
            b"# x\n[hb]\n#protocol = native\nheal = stop\nprotocol = both\n",
        ),
        (b"[hb]\nProtocol=native\n", b"[hb]\nProtocol=both\n"),
    ],
)
def test_import_sets_protocol_keyword_and_keeps_rest_of_config(before, after):
    assert with_both_protocols(before) == after


def test_drop_in_config_file_that_overrides_imported_protocol_setting_is_an_error(field):
    (field.root.hb / "conf.d").mkdir(parents=True)
    (field.root.hb / "conf.d/site.conf").write_text("[hb]\nprotocol = native\n")
    (error,) = field.plan().errors
    assert str(error) == (
        f"{field.root.hb}/conf.d: protocol: is not both after all: remove it there, and import again"
    )


def test_lines_that_openha_ignores_are_skipped_and_reported(fhs):
    fhs.write(
        "monitor", f"{MONITOR}n1 serial /dev/ttyS0 x\n\n# comment\nn1 net eth1 239.131.50.20 5020 10 fast\n"
    )
    fhs.write("services", f"# ours\n\n  {fhs.line('registry', 'n1', 'n2')}")
    assert fhs.notes() == [
        "monitor:7: left out: OpenHA ignores a line of type 'serial', too",
        "monitor:9: a comment: it stays one here; OpenHA takes it for an entry",
        "monitor:10: 'fast' is left out: OpenHA ignores what follows the timeout, too",
        "services:1: a comment: it stays one here; OpenHA takes it for an entry",
        "services:3: begins with a blank: OpenHA reads no name there, here it is registry",
    ]
    fhs.do()
    written = (fhs.root.hb / "monitor").read_text().splitlines()
    assert written[6:] == [
        "# left out by import: n1 serial /dev/ttyS0 x",
        "",
        "# comment",
        "n1 net eth1 239.131.50.20 5020 10",
    ]


def test_all_import_errors_are_reported_together_with_line_numbers(field):
    field.write("nodes", "N1\nn2\n")
    field.write("monitor", MONITOR.replace("5010 10", "5010 10s").replace("vdb 40", "vdb 0x28"))
    field.write(
        "services",
        "registry r.sh n1 n2 /bin/true\nshort /s.sh n1\nfar /f.sh n1 n9 /bin/true\ncap /c.sh n1 N2 /true\n",
    )
    field.state("far", "n1", b"3\0")
    errors = field.errors()
    assert [error.split(": ")[0:2] for error in errors] == [
        ["nodes:1", "node"],
        ["services:4", "secondary"],
        ["monitor:1", "timeout"],
        ["monitor:6", "offset"],
        ["services:1", "script"],
        ["services:2", "columns"],
    ]
    assert not field.root.hb.exists()


def test_import_refuses_node_missing_from_nodes_file(field):
    field.write("services", field.line("registry", "n1", "n9"))
    assert field.errors() == ["services:1: primary, secondary: n9 is not in nodes: add it there"]
    assert any("this node, n7, is not listed" in str(e) for e in field.plan("n7").errors)


def test_import_reports_missing_nodes_and_monitor_files(field):
    (field.conf / "services").unlink()
    assert field.errors() == []
    assert field.plan().services == ()
    field.write("services", "")
    for name in ("nodes", "monitor"):
        (field.conf / name).unlink()
    assert field.errors() == [
        "nodes: does not exist: OpenHA does not run without it",
        "monitor: does not exist: OpenHA does not run without it",
    ]


@pytest.mark.parametrize(
    ("first", "second", "accepted"), [(0, 18, False), (0, 19, True), (5, 23, False), (5, 24, True)]
)
def test_import_refuses_disk_heartbeat_areas_less_than_19_blocks_apart(field, first, second, accepted):
    lines = MONITOR.splitlines()[:4]
    slots = [f"n1 dio /dev/vdb {first} 10", f"n2 dio /dev/vdb {second} 10"]
    field.write("monitor", "\n".join([*lines, *slots, ""]))
    errors = field.errors()
    assert errors == [] if accepted else "monitor:6: offset:" in errors[0]


def test_import_refuses_more_services_than_fit_in_an_openha_packet(field):
    lines = [f"svc{number} {field.sbin}/registry.sh n1 n2 {field.true}\n" for number in range(129)]
    field.write("services", "".join(lines[:128]))
    assert field.errors() == []
    field.write("services", "".join(lines))
    assert field.errors() == ["services: 129 services: next to a node with OpenHA at most 128 are possible"]


# -- what runs goes on running --------------------------------------------------------------


def test_running_service_is_imported_as_started(field):
    field.state("registry", "n1", b"2\0")
    field.state("busybox", "n1", b"0\0")
    started_flag.set_started(field.root, "busybox")
    field.do()
    assert (field.avail("registry"), field.avail("busybox")) == ("up", "down")


def test_import_discards_service_states_stored_by_earlier_daemon(field):
    field.root.var.mkdir(parents=True)
    field.root.run.mkdir(parents=True)
    peers = {"n2": StoredPeer(incarnation=4)}
    before = {
        "registry": StoredInstance(State.FROZEN_START, 5, 2, 7, "root", "back to OpenHA", lease_exempt=True),
        "busybox": StoredInstance(State.STOPPED, 6, 1, 8),
    }
    place = field.root.var / STORE_NAME
    with closing(Store.open(place, 2)) as store:
        store.write(Stored(9, before, peers))
    field.do()
    with closing(Store.open(place, 2)) as store:
        known = store.read()
    assert (known.incarnation, known.peers) == (9, peers)
    assert known.instances == {
        "registry": StoredInstance(State.FROZEN_STOP, 5, 2, 7),
        "busybox": StoredInstance(State.FROZEN_STOP, 6, 1, 8),
    }


@pytest.mark.parametrize("content", [b"7\0", b"4\0", b"5\0"])
def test_import_treats_possibly_running_service_as_running(field, content):
    """A wrong "stopped" lets two nodes run it; a wrong "running" waits for an operator."""
    field.state("registry", "n1", content)
    assert any("counted as running" in note for note in field.notes())
    field.do()
    assert field.avail("registry") == "up"


@pytest.mark.parametrize("content", [b"1\0", b"3\0", b"8\0", b"x", b""])
def test_import_refuses_service_in_unknown_state(field, content):
    field.state("registry", "n1", content)
    (error,) = field.plan().errors
    assert str(error).startswith(f"{field.states}/registry/STATE.n1: ")
    assert (
        "$EZ_BIN/service -A registry force-start (it runs) or $EZ_BIN/service -A registry force-stop"
        in str(error)
    )


def test_import_ignores_service_states_of_other_nodes(field):
    field.write("services", field.line("registry", "n1", "n2") + "far /f.sh n2 n3 /bin/true\n")
    field.state("registry", "n2", b"3\0")
    field.state("far", "n1", b"3\0")
    assert field.errors() == []
    assert field.notes() == ["services:2: far is not this node's: kept, and not cared for"]


def test_service_whose_script_is_a_cluster_symlink_is_imported_as_opensvc_agent_service(field):
    link = field.env("web")
    field.write("services", f"websvc {link} n1 n2 /bin/true\n")
    field.state("websvc", "n1", b"2\0")
    (service,) = field.plan().services
    assert (service.agent, service.svcname, service.runs) == ("web", "web", True)
    field.do()
    assert started_flag.is_started(field.root, "web")
    (declared,) = NodeAdapter(field.root, "n1").declare().services
    assert (declared.name, declared.svcname) == ("websvc", "web")


def test_import_notes_once_that_openha_check_script_may_be_used_for_fencing(field):
    check = field.sbin / "check.sh"
    check.write_text("#!/bin/sh\n")
    check.chmod(0o755)
    lines = [field.line(name, "n1", "n2") for name in ("a", "b", "c")]
    field.write("services", lines[0] + "".join(lines[1:]).replace(str(field.true), str(check)))
    assert [note for note in field.notes() if "before each start" in note] == [
        f"services:2: {check} is called before each start, as by OpenHA; if it switches the other node off, "
        "better name that device in hb.conf: docs/2-setup/fencing.md"
    ]


def test_cluster_symlink_without_service_file_is_an_import_error(field):
    link = field.env("web")
    (field.root.etc / "web.env").unlink()
    field.write("services", f"web {link} n1 n2 /bin/true\n")
    assert field.errors() == [
        f"services:1: script: {link} leads to svcmgr, but there is no {field.root.etc}/web.env or .conf: "
        "put it there"
    ]


def test_import_notes_when_opensvc_agent_already_has_service_of_same_name(field):
    field.env("registry")
    assert any("it is the agent's service from now on" in note for note in field.notes())
    assert field.plan().services[0].agent == "registry"


# -- when it is refused ---------------------------------------------------------------------


def test_import_is_refused_while_openha_runs(field, import_here):
    before = sorted(field.top.rglob("*"))
    with pytest.raises(Refused, match=r"OpenHA runs here \(nmond, process 150 and 1 more\)"):
        import_here(programs=((150, "nmond"), (151, "heartd")))
    assert sorted(field.top.rglob("*")) == before
    assert import_here().returncode == 0


def test_import_is_refused_while_our_daemon_runs(field):
    field.root.run.mkdir(parents=True)
    lock = daemon_lock.take_lock(field.root.lock)
    try:
        with pytest.raises(Refused, match="our daemon runs here: systemctl stop opensvc-hb"):
            hb_import.refuse_while_running(field.root, (), field.plan())
    finally:
        os.close(lock)


# -- afterwards -----------------------------------------------------------------------------


class Daemon:
    """Answers as the daemon of n1: states of instances, and whether the peer is heard."""

    def __init__(self, states, liveness="alive", phases=()):
        self.states = states
        self.phases = [*phases]
        self.liveness = liveness
        self.orders = []

    def __call__(self, message):
        if message["request"] == "status":
            phase = self.phases.pop(0) if self.phases else "running"
            return {"ok": True, "status": {"phase": phase, "peers": {"n2": {"liveness": self.liveness}}}}
        if message["request"] == "instances":
            return {"ok": True, "instances": {name: {"state": state} for name, state in self.states.items()}}
        self.orders.append(message)
        return {"ok": True, "code": 0, "text": ""}


def test_unfreeze_after_import_unfreezes_only_services_that_were_not_frozen_before(field):
    names = ("runs", "rests", "frozen", "odd", "vanished", "free", "maintained")
    field.write(
        "services", "".join(f"{name} {field.sbin}/registry.sh n1 n2 {field.true}\n" for name in names)
    )
    for name, content in zip(names, (b"2\0", b"0\0", b"6\0", b"2\0", b"2\0", b"2\0", b"7\0")):
        field.state(name, "n1", content)
    field.do()
    daemon = Daemon(
        {
            "runs": "FROZEN_START",
            "rests": "FROZEN_STOP",
            "frozen": "FROZEN_STOP",
            "odd": "FROZEN_STOP",
            "free": "STARTED",
            "maintained": "FROZEN_START",
        }
    )
    unfrozen = hb_import.unfreeze_imported(field.root, daemon)
    assert sorted(unfrozen.unfrozen) == ["rests", "runs"]
    assert unfrozen.skipped == (
        "frozen: was FROZEN_STOP in OpenHA: look, then hbmgr unfreeze frozen",
        "maintained: was START_READY in OpenHA: look, then hbmgr unfreeze maintained",
        "odd: was STARTED in OpenHA, and is FROZEN_STOP now: look, then hbmgr unfreeze odd",
        "vanished: the daemon does not care for it: see hbmgr status",
    )
    (order,) = daemon.orders
    assert (order["verb"], sorted(order["services"]), order["force"]) == (
        "unfreeze",
        ["rests", "runs"],
        False,
    )


def test_unfreeze_after_import_waits_until_new_daemon_has_probed_services(field, monkeypatch):
    field.do()
    hb_import.unfreeze_imported(field.root, daemon := Daemon({}, phases=["verifying"] * 2))
    assert not daemon.phases
    monkeypatch.setattr(hb_import, "CHECKED_WITHIN_S", 0.0)
    with pytest.raises(Refused, match="has not checked yet what runs here"):
        hb_import.unfreeze_imported(field.root, Daemon({}, phases=["verifying"]))


def test_unfreeze_after_import_does_nothing_while_peer_sends_no_heartbeats(field):
    """A service that is STOPPED here may run on the peer, and this node would start it too."""
    field.do()
    daemon = Daemon({}, liveness="waiting")
    with pytest.raises(Refused, match="n2 is not heard: nothing was unfrozen"):
        hb_import.unfreeze_imported(field.root, daemon)
    assert daemon.orders == []


def test_unfreeze_without_previous_import_is_refused(field):
    with pytest.raises(HbError, match="nothing was imported"):
        hb_import.unfreeze_imported(field.root, Daemon({}))
    field.root.var.mkdir(parents=True)
    (field.root.var / hb_import.RECORD_NAME).write_text("{")
    with pytest.raises(ConfigurationError, match="unfreeze by hand"):
        hb_import.unfreeze_imported(field.root, Daemon({}))


# -- the command ----------------------------------------------------------------------------


@pytest.mark.slow
def test_dry_run_shows_only_effective_lines_of_commented_file(field):
    field.root.hb.mkdir(parents=True, exist_ok=True)
    (field.root.hb / "hb.conf").write_text((REPOSITORY / "conf.d/hb.conf").read_text())
    text = hbmgr(field, "import", str(field.directory), "--dry-run").stdout
    assert "hb.conf (replaced)\n    [hb]\n    protocol = both\nservice" in text


@pytest.mark.slow
def test_import_dry_run_shows_full_plan_and_writes_nothing(field, golden):
    field.state("registry", "n1", b"2\0")
    field.state("busybox", "n1", b"6\0")
    before = sorted(field.top.rglob("*"))
    golden(
        GOLDEN / "legacy-dry-run.txt", shown(field, hbmgr(field, "import", str(field.directory), "--dry-run"))
    )
    assert sorted(field.top.rglob("*")) == before


@pytest.mark.slow
def test_import_of_openha_from_system_directories_prints_expected_notes(fhs, golden):
    fhs.tunables("FREEZE_SERVICE_SECONDARY_INSTANCE_ON_START=yes\nHEARTBEAT_TALK_DELAY_ON_START=4\n")
    fhs.write("monitor", f"{MONITOR}n1 serial /dev/ttyS0 x\n# comment\n")
    services = fhs.line("registry", "n1", "n2") + f"web {fhs.env('web')} n2 n1 /bin/true\n"
    fhs.write("services", services + "far /far.sh a.example b.example /bin/true\nlost /lost.sh n1 n2 /lost\n")
    fhs.state("registry", "n1", b"7\0")
    fhs.state("web", "n1", b"2\0")
    golden(GOLDEN / "fhs-dry-run.txt", shown(fhs, hbmgr(fhs, "import", str(fhs.directory), "--dry-run")))


def test_import_errors_go_to_stderr_with_exit_6(field, import_here, golden):
    field.write("monitor", MONITOR.replace("5010 10", "5010 10s"))
    field.state("registry", "n1", b"3\0")
    golden(GOLDEN / "errors.txt", shown(field, import_here()))


@pytest.mark.slow
def test_import_with_json_format_prints_one_document(field, import_here):
    ended = hbmgr(field, "import", str(field.directory), "--dry-run", "--format", "json")
    document = json.loads(ended.stdout)
    assert (ended.returncode, ended.stderr, document["ok"], document["written"]) == (0, "", True, False)
    assert {Path(file["path"]).name: file["change"] for file in document["files"]} == {
        "nodes": "new",
        "monitor": "new",
        "services": "new",
        "hb.conf": "new",
    }
    assert document["services"]["registry"]["counted_as_running"] is False
    field.write("monitor", "n1 net\n")
    ended = import_here(is_json=True)
    document = json.loads(ended.stdout)
    assert (ended.returncode, document["ok"], document["written"]) == (
        int(ExitCode.CONFIGURATION),
        False,
        False,
    )
    assert document["errors"]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["import"], "name the directory of the OpenHA installation"),
        (["import", "/x", "--unfreeze"], "takes neither DIR nor --dry-run"),
    ],
)
def test_invalid_import_arguments_are_refused(words, message):
    with pytest.raises(WrongInvocation, match=message):
        run(words)


@pytest.mark.parametrize("theirs", [b"0\0", b"2\0", b"3\0", b"7\0"])
def test_import_is_refused_if_service_is_not_frozen_on_peer(field, import_here, theirs):
    """The peer would start the service as soon as this node is silent, so it would run twice."""
    field.state("registry", "n1", b"2\0")
    field.state("registry", "n2", theirs)
    ended = import_here()
    assert ended.returncode == int(ExitCode.CONFIGURATION)
    assert f"{field.directory}/ezha restart (which stops no service)" in ended.stderr
    assert "on n2: $EZ_BIN/service -A registry freeze-stop" in ended.stderr
    assert has_executable_daemon(field.programs)
    field.state("registry", "n2", b"6\0")
    assert import_here().returncode == 0


def test_import_lists_services_that_must_be_frozen_first_while_openha_runs(field, import_here):
    field.state("registry", "n1", b"2\0")
    field.state("registry", "n2", b"0\0")
    plan = make_plan(find_openha_setup(field.directory, field.root, {}), field.root, "n1", openha_runs=True)
    assert plan.errors == ()
    assert any("before OpenHA ends here, on n2: $EZ_BIN/service -A registry" in note for note in plan.notes)
    with pytest.raises(Refused, match=r"first freeze(.|\n)*on n2: \$EZ_BIN/service -A registry freeze-stop"):
        import_here(programs=((150, "nmond"),))


def test_import_distrusts_openha_state_written_before_last_boot(field):
    """OpenHA writes each state when it starts, so it has not run since the boot."""
    link = field.env("web")
    field.write("services", f"{field.line('registry', 'n1', 'n2')}web {link} n1 n2 /bin/true\n")
    for service in ("registry", "web"):
        field.state(service, "n1", b"2\0")
        os.utime(field.states / service / "STATE.n1", (1_000_000_000, 1_000_000_000))
    (error,) = field.errors()
    assert "registry is recorded as running here since 2001-09-09" in error
    assert "$EZ_BIN/service -A registry force-start" in error
    assert any("web is recorded as running here since 2001-09-09" in note for note in field.notes())
    field.state("registry", "n1", b"2\0")
    field.do()
    assert not started_flag.is_started(field.root, "web")


def test_import_picks_active_one_of_two_openha_installations(field):
    newer = field.root.top / "etc/openha"
    newer.mkdir(parents=True)
    assert field.notes() == []
    (newer / "monitor").write_text(MONITOR)
    assert any(note.startswith(f"{newer}: another OpenHA lies here") for note in field.notes())
    state = field.root.top / "var/lib/openha/services/registry/STATE.n1"
    state.parent.mkdir(parents=True)
    state.write_bytes(b"2\0")
    field.state("registry", "n1", b"2\0")
    os.utime(field.states / "registry/STATE.n1", (1_000_000_000, 1_000_000_000))
    error = field.errors()[0]
    assert "the last state there is of 2001-09-09" in error
    assert error.endswith(f"that one ran: hbmgr import {field.root.top}")
