"""`hbmgr add` and `hbmgr remove` never leave a service on empty, old or half-copied data."""

import shutil
import types

import pytest

from opensvc_hb.admin.daemon import is_at_rest
from opensvc_hb.admin.data import contents, directories
from opensvc_hb.admin.data import disk as data_disk
from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.admin.data.holders import DISK, Holders
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.services import removed_services_dir
from opensvc_hb.admin.kinds import disk as disk_kind
from opensvc_hb.admin.kinds import unit as unit_kind
from opensvc_hb.admin.kinds.compose import ComposeKind
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services import remove
from opensvc_hb.cli import before_stop
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links.host_check import DeviceFacts
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.tracking import used_places
from opensvc_hb.linux.tracking.data_paths import DataPlace
from opensvc_hb.node import daemon_queries
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.admin.add_cluster import EXT4, NODES, Keyboard
from tests.unit.admin.data_cluster import IDLE, ROWS, Killed, cluster, cut_copy, files_in, fill
from tests.unit.admin.fake_nodes import reply_of

__all__ = ["cluster"]

pytestmark = pytest.mark.slow


def test_add_copies_data_to_shared_disk_and_renames_old_directory(cluster):
    cluster.data.chmod(0o750)
    cluster.add_all()
    (old,) = cluster.data.parent.glob("data.before-web-*")
    assert [files_in(each) for each in (cluster.disk, old, cluster.data)] == [ROWS, ROWS, {}]
    assert {each.stat().st_mode & 0o777 for each in (cluster.disk, cluster.data)} == {0o750}
    assert [step.split(" ")[0] for step in cluster.run.result["plan"]] == [
        "stop",
        "copy",
        "write",
        "write",
        "on",
        "start",
    ]
    assert not (cluster.disk / ".hbmgr").exists()


def test_shared_disk_gets_permissions_of_empty_data_directory(cluster):
    """An application that has never run must be able to write there."""
    shutil.rmtree(cluster.data)
    cluster.data.mkdir(0o700)
    cluster.add_all()
    assert cluster.disk.stat().st_mode & 0o777 == 0o700


def test_interrupted_data_copy_empties_disk_and_restarts_application(cluster, monkeypatch):
    cut_copy(cluster, monkeypatch, KeyboardInterrupt)
    with pytest.raises(StepsFailed, match="step 2 was interrupted\nall steps were undone"):
        cluster.add_all()
    assert cluster.is_as_before()


def test_failure_after_rename_restores_original_data_directory(cluster):
    cluster.on_n2, cluster.seen["n2"]["service set aside"] = DirStats(1, 1), True
    with pytest.raises(StepsFailed, match="all steps were undone"):
        cluster.add_all("--data-from", "n1")
    assert cluster.is_as_before()


def test_killed_data_copy_is_redone_by_next_add(cluster, monkeypatch):
    cut_copy(cluster, monkeypatch, Killed)
    with pytest.raises(Killed):
        cluster.add_all()
    with pytest.raises(HbError, match="/d has only a part of the files of n1:"):
        cluster.add("--script", cluster.script, "--disk", "/d", "--mount", "/srv/other", "--start")
    assert "this one continues it" in cluster.add_all()[1]
    assert files_in(cluster.disk) == ROWS


@pytest.mark.parametrize("where", ["n1 service write", "n2 service write", "n1 service set aside"])
def test_killed_add_is_resumed_with_all_its_data_directories(cluster, tmp_path, where):
    cluster.has_volume(tmp_path / "rows")
    cluster.kill_once(*where.split(" ", 1))
    with pytest.raises(Killed):
        cluster.add_all("--move-data")
    later = {"later": "4"}
    cluster.running.touch()
    cluster.seen["n1"]["service places"] = True  # the plan has them
    fill(cluster.data, later)
    assert cluster.add_all("--move-data")[0] is ExitCode.DONE
    assert (files_in(cluster.bound_data), files_in(cluster.data), cluster.is_started) == (
        {**ROWS, **later},
        {},
        True,
    )
    assert files_in(cluster.disk / f".hbmgr{tmp_path}/rows") == {"n": "17"}
    assert f"mnt = {tmp_path}/rows\n" in (cluster.roots["n2"].etc / "web.env").read_text()


def test_resumed_add_keeps_finished_data_copy_if_source_directory_was_already_renamed(cluster):
    cluster.on_n2 = DirStats(1, 1)
    cluster.seen["n2"]["service set aside"] = lambda _: (_ for _ in ()).throw(Killed)
    with pytest.raises(Killed):
        cluster.add_all("--data-from", "n1")
    cluster.seen["n2"]["service set aside"] = {"renamed": []}
    fill(cluster.data, {"fresh": "0"})
    with pytest.raises(Refused, match="/d has other files"):
        cluster.add_all("--data-from", "n1")
    cluster.add_all("--data-from", "disk")
    assert (files_in(cluster.disk), files_in(cluster.data)) == (ROWS, {})


@pytest.mark.parametrize(
    ("state", "target", "rests"),
    [("FROZEN_STOP", None, True), ("STARTING", None, False), ("FROZEN_STOP", {"word": "on"}, False)],
)
def test_resumed_add_does_not_copy_data_again_once_cluster_may_have_started_service(
    monkeypatch, state, target, rests
):
    """The daemon goes on with a start that a killed command has ordered."""
    service = {"service": "web", "wish": target, "instances": {"n1": {"state": state}}}
    monkeypatch.setattr(daemon_queries, "query", lambda *_: {"status": {"services": {"web": service}}})
    assert is_at_rest(None, "web") is rests


def test_resumed_add_keeps_service_file_that_was_edited_since_interruption(cluster):
    """The plan of the interrupted command is outdated."""
    cluster.seen["n1"]["service set aside"] = lambda _: (_ for _ in ()).throw(Killed)
    with pytest.raises(Killed):
        cluster.add_all()
    file = cluster.roots["n1"].etc / "web.env"
    file.write_text(f"# edited\n{file.read_text()}")
    cluster.add_all()
    assert file.read_text().startswith("# edited")


def test_other_options_after_a_killed_add_are_refused_with_the_command_that_finishes_it(cluster):
    cluster.seen["n1"]["service set aside"] = lambda _: (_ for _ in ()).throw(Killed)
    with pytest.raises(Killed):
        cluster.add_all()
    with pytest.raises(Refused, match="finish it with hbmgr add web --start"):
        cluster.add_all("--ip", "10.0.0.9")


def test_data_copied_to_shared_disk_is_never_deleted_once_service_has_used_it(cluster):
    """Its files have changed since, so they may be the only ones."""
    cluster.seen["n1"]["service write"] = lambda _: (_ for _ in ()).throw(Killed)
    with pytest.raises(Killed):
        cluster.add_all()
    fill(cluster.disk, {"new": "order"})
    with pytest.raises(Refused, match="--data-from n1 or --data-from disk"):
        cluster.add_all()
    assert files_in(cluster.disk)["new"] == "order"


def test_add_refuses_node_local_data_unless_asked_to_move_or_keep_it(cluster, tmp_path):
    cluster.has_volume(tmp_path / "rows")
    with pytest.raises(Refused, match=r"rows would not move with the service: --move-data .*node_paths="):
        cluster.add_all()
    assert cluster.is_as_before()
    assert cluster.add_all("--kw", f"DEFAULT.node_paths={tmp_path}/rows")[0] is ExitCode.DONE


def test_add_refuses_and_lists_differing_data_found_on_two_nodes(cluster):
    """A fresh installation on this node would replace the real data."""
    cluster.on_n2 = DirStats(900, 40 << 20)
    with pytest.raises(Refused, match="--data-from n1 or --data-from n2"):
        cluster.add_all()
    assert f"  n2    {cluster.data}: 900 files, 40 MiB, last written" in cluster.run.output[-1]
    with pytest.raises(Refused, match="run this command on n2"):
        cluster.add_all("--data-from", "n2")
    assert cluster.is_as_before()


def test_add_accepts_identical_data_on_two_nodes_without_asking(cluster):
    cluster.on_n2 = directories.measure(str(cluster.data))
    assert cluster.add_all()[0] is ExitCode.DONE


def test_existing_files_on_shared_disk_are_used_only_on_request_and_never_overwritten(cluster):
    """Only a person knows whether the disk or the directory is right."""
    fill(cluster.disk, {"other": "rows"})
    for words, message in (((), "say whose data"), (("--data-from", "n1"), "/d has other files")):
        with pytest.raises(Refused, match=message):
            cluster.add_all(*words)
    cluster.add_all("--data-from", "disk")
    assert (files_in(cluster.disk), files_in(cluster.data)) == ({"other": "rows"}, {})


def test_enter_proposes_no_node_whose_data_the_disk_would_refuse():
    larger = {"/srv/a": DirStats(9, 900)}
    smaller = {"/srv/a": DirStats(1, 100)}
    empty = {"/srv/a": DirStats()}
    assert Holders("n1", {"n1": larger, "n2": smaller, DISK: empty}).default_source == "n1"
    assert Holders("n1", {"n1": larger, "n2": empty, DISK: smaller}).default_source is None


def test_too_small_disk_is_detected_before_application_is_stopped(cluster, monkeypatch):
    monkeypatch.setattr(data_disk.os, "statvfs", lambda _: types.SimpleNamespace(f_bavail=1, f_frsize=1024))
    with pytest.raises(Refused, match="takes 1 KiB: choose a larger disk"):
        cluster.add_all()
    assert cluster.is_as_before()


def test_a_directory_that_another_process_writes_to_is_not_copied(cluster, monkeypatch):
    """That process would go on with the old files."""
    monkeypatch.setattr(data_disk.os, "getpid", lambda: 0)
    with (cluster.data / "a").open("a"), pytest.raises(StepsFailed, match="/data/a: stop it first"):
        cluster.add_all()
    assert cluster.is_as_before()


@pytest.mark.parametrize(
    ("there", "message"),
    [
        ({"mounted": ["/srv"]}, "n2 has /d mounted on /srv: umount /srv"),
        ({"mounted": ["/srv"], "services": ["db"]}, "n2 has /d mounted for db: choose another disk"),
        ({"in_use_by": "it is part of md0"}, "n2: /d is in use: it is part of md0"),
    ],
)
def test_disk_used_by_another_node_is_not_mounted_for_inspection(cluster, monkeypatch, there, message):
    """To mount it here, if only to look, would damage its file system."""
    cluster.seen["n2"]["service data"] = {**IDLE, **there}
    monkeypatch.delattr(data_disk.DataDisk, "_mounted")
    with pytest.raises(Refused) as refused:
        cluster.add_all()
    assert str(refused.value) == f"{message}\nnothing was written"


def test_blank_disk_is_formatted_only_on_explicit_request(cluster):
    for name in NODES:
        cluster.seen[name]["disk"] = {**EXT4, "type": "", "uuid": None}
    with pytest.raises(Refused, match="/d has no file system: add --mkfs"):
        cluster.add_all()
    assert "  1. make an ext4 on /d\n" in cluster.add_all("--mkfs", "--dry-run")[1]


def test_mount_point_containing_space_is_written_in_quotes(cluster):
    """Without them the rest would be a comment."""
    assert 'mnt = "/srv/data #1"\n' in cluster.add("--disk", "/d", "--mount", "/srv/data #1", "--dry-run")[1]


def test_interactive_add_moves_data_with_default_answers(cluster, tmp_path, monkeypatch, capsys):
    blank = {**EXT4, "type": ""}
    places = [DataPlace(str(cluster.data), "db writes there")]
    cluster.has_volume(tmp_path / "volumes/rows/_data")
    shown = cluster.seen["n1"]["service places"]
    for name in NODES:
        cluster.seen[name]["programs"] = {"script": [str(cluster.script)]}
        cluster.seen[name]["disks"] = {
            "/small": {**blank, "size_bytes": 1 << 20},
            "/d": blank,
            f"/of-{name}": blank,
        }
    cluster.seen["n1"]["service places"] = lambda it: {
        **shown(it),
        "places": places * ("[fs#1]" not in it["text"]) + shown(it)["places"],
    }
    cluster.on_n2 = DirStats(1, 1)
    monkeypatch.setattr("sys.stdin", Keyboard("9\n" + "\n" * 7))
    cluster.add(form="text")
    asked = capsys.readouterr().out
    assert "a number from 1 to 3 is needed" in asked
    assert ("  /d          1 GiB  empty\n" in asked, "/of-n1" in asked) == (True, False)
    assert (files_in(cluster.bound_data), cluster.is_started) == (ROWS, True)
    assert files_in(cluster.disk / f".hbmgr{tmp_path}/volumes/rows/_data") == {"n": "17"}


def test_dialogue_repeats_a_question_whose_answer_the_nodes_refuse(cluster, monkeypatch, capsys):
    def seen_by(name):
        def survey(request):
            facts = reply_of(cluster.roots[name], name, {**request, "disk": ""})
            return {
                **facts,
                "addresses": NODES[name],
                "programs": {"script": [str(cluster.script)]},
                "disks": {"/d": EXT4},
                "disk": {"problem": "there is no such disk"} if request["disk"] == "/typo" else EXT4,
            }

        return survey

    for name in NODES:
        cluster.seen[name]["service look"] = seen_by(name)
    of_db = {**IDLE, "mounted": ["/srv/db"], "services": ["db"]}
    cluster.seen["n1"]["service data"] = lambda it: of_db if it["disk"] == "/db" else IDLE
    cluster.seen["n1"]["service probe"] = lambda it: {"errors": ["is up"] * ("10.0.0.8" in it["text"])}
    (cluster.roots["n1"].etc / "db.env").write_text("[ip#1]\nipname = 10.0.0.7\n")
    unit = ["2", "ssh"]
    addresses = ["10.0.0.300", "10.0.0.2", "10.9.9.9", "10.0.0.7", "10.0.0.8", "10.0.0.9"]
    answers = [*unit, "1", "/typo", "/db", "/d", str(cluster.data), *addresses]
    monkeypatch.setattr("sys.stdin", Keyboard("\n".join(answers) + "\n" * 5))
    cluster.add(form="text")
    asked = capsys.readouterr().out
    of_addresses = ("is no address", "n2's own", "in no network", "the address of db", "is up")
    for refusal in ("ssh must run", "there is no such disk", "mounted for db", *of_addresses):
        assert refusal in asked
    text = (cluster.roots["n2"].etc / "web.env").read_text()
    assert ("dev = /d\n" in text, "ipname = 10.0.0.9\n" in text, cluster.is_started) == (True, True, True)


def test_node_names_the_other_service_that_has_a_disk_mounted(cluster, monkeypatch):
    mount = types.SimpleNamespace(source="/d", root="/", mount_point="/srv/db")
    monkeypatch.setattr(contents, "read_mounts", lambda: [mount])
    monkeypatch.setattr(contents, "device_facts", lambda _device: types.SimpleNamespace(in_use_by="a mount"))
    root = cluster.roots["n1"]
    (root.etc / "db.env").write_text("[fs#1]\ndev = /d\nmnt = /srv/db/\n")
    assert contents.find_disk_use("web", "/d").answer(root, "n1").services == ("db",)
    assert contents.find_disk_use("db", "/d").answer(root, "n1").services == ()


def test_dialogue_asks_again_for_a_missing_script_and_a_bad_mount_point(cluster, monkeypatch, capsys):
    def survey(request):
        facts = reply_of(cluster.roots["n1"], "n1", {**request, "disk": ""})
        return {**facts, "programs": {"script": [str(cluster.script)]}, "disks": {"/d": EXT4}, "disk": EXT4}

    for name in NODES:
        cluster.seen[name]["service look"] = survey
    (cluster.roots["n1"].etc / "db.env").write_text(
        "[DEFAULT]\nnodes = n1 n2\nservice_type = PRD\n[hb#0]\ntype = OpenHA\n"
        f"[fs#1]\ntype = ext4\ndev = /e\nmnt = {cluster.data}-of-db\n"
    )
    mounts = [str(cluster.script), f"{cluster.data}-of-db", str(cluster.data)]
    answers = ["3", f"{cluster.script}-typo", "1", "/d", *mounts, "none"]
    monkeypatch.setattr("sys.stdin", Keyboard("\n".join(answers) + "\n" * 5))
    cluster.add(form="text")
    asked = capsys.readouterr().out
    questions = ("What is to run", "Disk for its data", "Directory on which")
    assert [asked.count(question) for question in questions] == [2, 1, 3]
    assert f"dev = /d\nmnt = {cluster.data}\n" in (cluster.roots["n2"].etc / "web.env").read_text()


def test_dialogue_ends_if_a_repeated_question_gets_no_answer(cluster, monkeypatch):
    cluster.seen["n1"]["programs"] = {"script": [str(cluster.script)]}
    monkeypatch.setattr("sys.stdin", Keyboard("2\nssh\n"))
    with pytest.raises(Refused, match="not answered"):
        cluster.add(form="text")
    assert cluster.is_as_before()


def test_each_further_mount_option_moves_its_directory(cluster, tmp_path):
    fill(tmp_path / "more", {"n": "17"})
    cluster.add_all("--mount", tmp_path / "more")
    assert files_in(cluster.disk / f".hbmgr{tmp_path}/more") == {"n": "17"}
    assert (files_in(cluster.disk), files_in(cluster.bound_data)) == ({}, ROWS)
    text = (cluster.roots["n2"].etc / "web.env").read_text()
    assert f"dev = /d\nmnt = {cluster.own_mount}\n" in text
    assert f"dev = {cluster.own_mount}/.hbmgr{cluster.data}\nmnt = {cluster.data}\n" in text


@pytest.mark.parametrize(("words", "left"), [((), ["likely", "doubtful"]), (("--move-data",), ["doubtful"])])
def test_hint_that_stays_behind_is_a_warning(cluster, tmp_path, words, left):
    doubts = {"likely": "", "doubtful": "others use it"}
    hints = [{"place": DataPlace(f"{tmp_path}/{name}", name), "doubt": doubts[name]} for name in doubts]
    cluster.seen["n1"]["service places"] = {"places": [], "hints": hints}
    output = cluster.add_all(*words)[1]
    assert [name for name in doubts if f"({name}) does not move with web" in output] == left
    recorded = [used.place.usage for used in used_places.read(cluster.roots["n1"], "web")]
    assert [name for name in doubts if name in recorded] == left


def test_other_unit_that_uses_the_data_is_named_before_anything_stops(cluster):
    """It may run on the spare node only."""
    cluster.seen["n2"]["service contents"] = {"contents": {}, "users": {"aid.service": "writes to /srv/a"}}
    with pytest.raises(Refused, match=r"n2: aid\.service writes to /srv/a, .* add --unit aid\.service"):
        cluster.add_all()
    assert cluster.is_as_before()


def removed(cluster, form="json"):
    return cluster.type("remove", form=form)


def test_remove_checks_that_all_nodes_answer_first_and_prints_where_data_remains(cluster, monkeypatch):
    cluster.add_all()
    orders = []
    status = {"status": {"services": {"web": {"service": "web"}}}}
    monkeypatch.setattr(
        daemon_queries, "query", lambda _place, message, *_: orders.append(message.get("verb")) or status
    )
    cluster.seen["n2"]["service parts"] = True
    with pytest.raises(Refused, match="nothing was stopped or removed"):
        removed(cluster)
    assert "off" not in orders
    del cluster.seen["n2"]["service parts"]
    assert f"    mount -t ext4 /d {cluster.data}" in removed(cluster).output
    assert ("off" in orders, cluster.files(), removed(cluster).changed) == (True, {"n1": [], "n2": []}, False)


@pytest.fixture
def daemon(monkeypatch):
    status = {"status": {"services": {"web": {"service": "web"}}}}
    monkeypatch.setattr(daemon_queries, "query", lambda *_: status)


def test_remove_names_the_address_that_no_node_has_any_more(cluster, daemon):
    cluster.add_all("--ip", "10.0.0.9")
    assert [line for line in cluster.type("remove").output if "No node has 10.0.0.9" in line]


def test_remove_warns_of_an_address_that_a_node_still_has_and_of_the_provider(cluster, daemon):
    cluster.add_all("--ip", "10.0.0.9", "--ip-command", "/bin/true")
    cluster.seen["n2"]["service address"] = {"value": True}
    output = "\n".join(cluster.type("remove").output)
    assert "warning: 10.0.0.9 is still on n2" in output
    assert "Your provider or DNS still sends its clients" in output
    assert remove.find_address("127.0.0.1").answer(cluster.roots["n1"], "n1")


def test_remove_advises_no_mount_of_a_disk_that_another_service_has(cluster, daemon):
    cluster.add_all()
    (cluster.roots["n1"].etc / "shop.env").write_text("[fs#1]\ntype = ext4\ndev = /d\nmnt = /srv/shop\n")
    assert removed(cluster).output[-1] == "Its disk still belongs to shop: do not mount it by hand"


@pytest.mark.parametrize(("answer", "is_kept"), [("\n", True), ("y\n", False)])
def test_remove_of_several_stacks_needs_a_yes(cluster, daemon, monkeypatch, capsys, answer, is_kept):
    cluster.add_all()
    stacks = [types.SimpleNamespace(resource=types.SimpleNamespace(label=name)) for name in ("blog", "shop")]
    monkeypatch.setattr(remove, "stacks_of", lambda *_: stacks)
    monkeypatch.setattr("sys.stdin", Keyboard(answer))
    removed(cluster, form="text")
    assert "Stop and remove blog, shop?" in capsys.readouterr().out
    assert [bool(files) for files in cluster.files().values()] == [is_kept, is_kept]


def test_adding_removed_service_with_different_empty_disk_is_refused(cluster, daemon):
    """The application would begin without its data, which are on the first disk."""
    cluster.add_all()
    removed(cluster)
    shutil.rmtree(cluster.disk)
    cluster.disk.mkdir()
    with pytest.raises(Refused, match="had its data on /d, and /other is empty"):
        cluster.add("--script", cluster.script, "--disk", "/other", "--mount", cluster.data, "--start")
    assert (
        "had its data on /d, and gets no disk now" in cluster.add("--script", cluster.script, "--dry-run")[1]
    )


def test_compose_project_keeps_its_name_when_its_file_is_on_shared_disk(cluster, monkeypatch):
    """Under another name it would get new, empty volumes."""
    kept = removed_services_dir(cluster.roots["n1"])
    fill(kept, {"shop.env": "[container#1]\ntype = compose\nfile = /srv/shop/c.yaml\nproject = myshop\n"})
    monkeypatch.setattr(ComposeKind, "existing", lambda *_: {})
    request = {"do": "service look", "service": "web", "kind": "compose", "program": "/srv/shop/c.yaml"}
    assert cluster.ask("n1")({**request, "disk": "", "programs": False})["known"]["project"] == "myshop"


def test_repeating_add_from_inside_the_renamed_data_directory_changes_nothing(cluster, monkeypatch):
    monkeypatch.chdir(cluster.data)
    words = ("--script", cluster.script, "--disk", "/d", "--mount", ".", "--start")
    cluster.add(*words)
    monkeypatch.chdir(next(cluster.data.parent.glob("data.before-*")))
    assert cluster.add(*words)[1].endswith("nothing to do")


def test_remove_is_refused_from_shell_that_service_stop_would_kill(cluster, daemon, monkeypatch):
    """The command would lose its terminal half-way."""
    cluster.add_all()
    monkeypatch.setattr(before_stop, "shell_in", lambda _holdings: "/srv/web")
    with pytest.raises(Refused, match="your shell stands in /srv/web"):
        removed(cluster)


def test_remove_is_refused_while_another_service_depends_on_the_service(cluster, monkeypatch):
    """That service would wait for a name that no node has."""
    cluster.add_all()
    services = {"web": {"service": "web"}, "shop": {"service": "shop", "relations": [{"service": "web"}]}}
    monkeypatch.setattr(daemon_queries, "query", lambda *_: {"status": {"services": services}})
    with pytest.raises(Refused, match="relations of shop"):
        removed(cluster)


def test_remove_warns_that_nothing_was_stopped_if_daemon_does_not_know_service(cluster, monkeypatch):
    """Its application may run on, with its disk mounted."""
    cluster.add_all()
    monkeypatch.setattr(daemon_queries, "query", lambda *_: {"status": {"services": {}}})
    assert removed(cluster).output[-1].endswith("nothing was stopped: look whether it still runs")


def test_unit_of_removed_service_cannot_start_without_its_mount(tmp_path):
    """The unit may be enabled, and a boot would start it on an empty directory."""
    drop_ins = DropIns("/run/opensvc", lambda argv, _limit_s: CommandResult(argv, 0, "", ""), tmp_path)
    drop_ins.require_mounts(["db.service"], ["/srv/db"])
    drop_ins.sync({}, lambda _svcname: True)
    assert "\nConditionPathIsMountPoint=/srv/db\n" in drop_ins.mounts_path("db.service").read_text()
    drop_ins.sync({Holding(HoldingKind.UNIT, "db.service"): "db"}, lambda _svcname: True)
    assert not drop_ins.mounts_path("db.service").exists()


def test_add_tells_of_writes_that_a_power_cut_loses(cluster):
    assert "mnt_opt = sync" in cluster.add_all()[1]


def test_add_says_that_it_has_found_no_data(cluster):
    """The proposed mount point must not look like a directory that was found."""
    cluster.seen["n1"]["service places"] = {"places": [], "homes": [], "needs_bytes": 0}
    _, output = cluster.add("--script", cluster.script, "--disk", "/d", "--move-data", "--dry-run")
    assert "No directory with its data was found" in output


def test_add_says_how_to_choose_between_data_of_equal_size(cluster):
    cluster.on_n2 = directories.measure(str(cluster.data))._replace(digest="other")
    with pytest.raises(Refused, match="say whose data"):
        cluster.add_all()
    assert "if on none, choose n1" in cluster.run.output[-1]


def test_unknown_unit_is_refused_before_any_question(cluster, monkeypatch):
    monkeypatch.setattr(unit_kind, "unit_properties", lambda names, *_: "not-found" * (names == "LoadState"))
    monkeypatch.setattr("sys.stdin", Keyboard(""))
    with pytest.raises(Refused, match=r"^n1 has no unit sldap"):
        cluster.add("--unit", "sldap", "--disk", "/d", form="text")


def test_add_names_the_lasting_name_of_a_disk(cluster, monkeypatch):
    """The kernel's names follow the order in which disks appear."""
    facts = DeviceFacts("block 8:64", False, 1 << 30, 512, stable_name="/dev/disk/by-id/wwn-1")
    monkeypatch.setattr(disk_kind, "device_facts", lambda _path: facts)
    assert "use --disk /dev/disk/by-id/wwn-1" in cluster.add_all("--dry-run")[1]


def test_empty_directory_does_not_replace_the_files_of_another_node(cluster):
    for path in ROWS:
        (cluster.data / path).unlink()
    cluster.on_n2 = DirStats(9, 900)
    with pytest.raises(Refused, match="is empty on n1, and has files on n2"):
        cluster.add_all("--data-from", "n1")
    assert cluster.running.exists()
