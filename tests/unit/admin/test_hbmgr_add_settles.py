"""`hbmgr add` settles a package's socket and path units, and notices what would spoil the first move."""

from pathlib import Path

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host import new_service, programs, units
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services.draft import ServiceDraft
from opensvc_hb.admin.services.outside_data import resolve_local_data
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.changes.add import wanted_service
from opensvc_hb.linux.managers import systemd_unit
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from tests.unit.admin.add_cluster import EXT4, Cluster
from tests.unit.fake_systemd import SPECIAL, FakeSystemd

GOLDEN = Path(__file__).parents[2] / "golden/hbmgr"
TRIGGER = {"Triggers": "cups.service", "PartOf": "cups.service", "ActiveState": "active"}
CUPS = {
    "cups.service": {"Requires": "cups.socket"},
    "cups.socket": TRIGGER,
    "cups.path": TRIGGER,
    "multi-user.target": {"Wants": "cups.service cups.socket cups.path", **SPECIAL},
}
BINDING = [
    "systemctl disable --now cups.path cups.socket",
    "systemctl add-wants cups.service cups.path cups.socket",
]


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Two nodes with the units of Debian's CUPS; `commands` has what `add` has run on them."""
    cluster = Cluster(tmp_path, monkeypatch)
    cluster.commands = []
    systemd = FakeSystemd(tmp_path, CUPS)
    monkeypatch.setattr(new_service, "Loader", lambda *given, **more: Loader(*given, systemd.run, **more))
    monkeypatch.setattr(systemd_unit, "_unit_files", lambda name, _folders: [str(tmp_path / name)])
    monkeypatch.setattr(units, "stdout_of", lambda *_: "")
    monkeypatch.setattr(programs, "run_ok", lambda *argv: cluster.commands.append(" ".join(argv)))
    cluster.seen["n1"]["service places"] = {"places": []}
    return cluster


@pytest.mark.slow
def test_socket_and_path_units_are_one_step_for_both_nodes(cluster, golden):
    golden(GOLDEN / "add-cups.txt", cluster.add("--unit", "cups", "--start")[1] + "\n")
    assert cluster.commands == BINDING * 2


@pytest.mark.slow
def test_socket_of_an_application_that_keeps_running_is_not_stopped(cluster):
    cluster.seen["n1"]["judged"] = {"runs": True}
    cluster.add("--unit", "cups", "--start")
    assert cluster.commands == ["systemctl disable cups.path cups.socket", BINDING[1], *BINDING]


@pytest.mark.slow
def test_failed_add_gives_the_socket_back_and_never_touches_a_unit_of_the_node(cluster):
    cluster.seen["n2"]["service write"] = True
    with pytest.raises(StepsFailed, match="all steps were undone"):
        cluster.add("--unit", "cups", "--kw", "app#1.node_units=cups.path")
    assert (
        cluster.commands[4:]
        == [f"systemctl {verb} cups.socket" for verb in ("disable", "enable", "start")] * 2
    )
    assert "cups.path" not in str(cluster.commands)


def test_units_that_are_enabled_again_give_one_alarm_with_the_commands_of_add(tmp_path):
    belongings = ManagedParts(Application(("cups.service",)), str(tmp_path), FakeSystemd(tmp_path, CUPS).run)
    (alarm,) = belongings.dangers(tuple)
    assert alarm.endswith(" && ".join(BINDING))


@pytest.mark.parametrize(
    ("device", "sections", "is_refused"),
    [
        ("/dev/guests/web", "", True),
        ("/dev/null", "", False),
        ("/dev/guests/web", "[vg#1]\nvgname = guests", False),
    ],
)
def test_machine_needs_its_block_device_on_the_spare_node_unless_the_start_brings_it(
    tmp_path, monkeypatch, device, sections, is_refused
):
    request = {
        "do": "service judge",
        "service": "web",
        "text": f"[DEFAULT]\nservice_type = TST\nnodes = n1 n2\n{sections}\n",
        "definition": f"<domain><disk type='block'><source dev='{device}'/></disk></domain>",
    }
    errors = Cluster(tmp_path, monkeypatch).ask("n2")(request)["errors"]
    assert any(f"disk {device} does not exist" in line for line in errors) is is_refused


def test_data_under_the_name_of_the_node_are_a_warning_in_a_script_and_stop_at_enter(cluster, monkeypatch):
    cluster.seen["n1"]["service places"] = {"places": [], "named_after_node": ["/m/rabbit@n1", "/left/n1"]}
    cluster.seen["n1"]["disk"] = EXT4
    options = make_parser().parse_args(["add", "web", "--unit", "cups", "--disk", "/d", "--mount", "/m"])
    session = cluster.session(options)
    request = ServiceDraft(session, wanted_service(options))
    terminal = cluster.run
    request.discover()
    resolve_local_data(session, request, (), moves_data=False)
    assert terminal.output[0].startswith("warning: these data are named after n1: /m/rabbit@n1\n")
    terminal.is_interactive = True
    monkeypatch.setattr(terminal, "confirm", lambda _question, default: default)
    with pytest.raises(Refused, match="nothing was written"):
        resolve_local_data(session, request, (), moves_data=False)


@pytest.mark.parametrize(
    ("shown", "is_user"),
    [
        ("Type=oneshot", False),
        ("TriggeredBy=other.timer", False),
        ("Transient=yes", False),
        ("Type=simple", True),
    ],
)
def test_job_that_stands_in_the_data_is_no_part_of_the_application_unless_it_writes(
    monkeypatch, shown, is_user
):
    written = []
    monkeypatch.setattr(units, "other_units", lambda _own: {"other.service": [7]})
    monkeypatch.setattr(units, "link_of", lambda *_: "/srv/data")
    monkeypatch.setattr(units, "written_files", lambda _pid: written)
    monkeypatch.setattr(units, "stdout_of", lambda *_: shown)
    assert bool(units.units_using(["/srv/data"], ())) is is_user
    written.append(("/srv/data/rows", "1"))
    assert units.units_using(["/srv/data"], ()) == {"other.service": "writes to /srv/data/rows"}
