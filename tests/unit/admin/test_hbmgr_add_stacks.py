"""Several compose stacks share one service; one joins or leaves, and never loses or mixes up its data."""

import json

import pytest

from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.admin.kinds.compose import ComposeKind
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services.stack_choice import StackChooser
from opensvc_hb.admin.services.stack_sections import with_stacks, without_sections
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.parted_stacks import parted_stack_findings
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.changes.add import AddDialogue
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.stack import KeptStacks, Stack, StackNetwork
from opensvc_hb.linux.tracking import started_flag
from tests.unit.admin.add_cluster import NODES, Keyboard
from tests.unit.admin.data_cluster import Killed, cluster, cut_copy, files_in, fill
from tests.unit.admin.stacks_cluster import HEAD, PAGES, Running, host, stack, write_service

__all__ = ["cluster", "host"]


def chooser_of(cluster):
    options = make_parser(["add"]).parse_args(["add", "new", "--format", "json"])
    return StackChooser(cluster.session(options), "new")


def subsets_in(cluster, text):
    service = Loader(cluster.roots["n1"], "n1").check_text("web", cluster.data / "web.env", text).service
    stacks = service.of_group("container")
    assert all(member.is_independent and member.set_name in service.parallel_sets for member in stacks)
    return {member.resource.label: member.subset for member in stacks}


def test_stack_starts_after_those_that_make_its_networks(cluster):
    """That holds for a stack that joins, too; a cycle does not keep any from starting."""
    providers = {"app": {"proxy", "unmanaged"}, "tunnel": {"app"}, "a": {"b"}, "b": {"a"}}
    text = with_stacks(HEAD, [stack("app"), stack("proxy"), stack("db")], providers)
    assert subsets_in(cluster, text) == {"proxy": "stacks1", "db": "stacks1", "app": "stacks2"}
    longer = with_stacks(text, [stack("tunnel"), stack("a"), stack("b")], providers)
    assert subsets_in(cluster, longer)["tunnel"] == "stacks3"
    assert without_sections(longer, ["container#tunnel", "container#a", "container#b"]) == text


@pytest.mark.parametrize(("service", "chosen"), [("stacks", []), ("b", ["/opt/b/compose.yaml"])])
def test_enter_takes_all_stacks_unless_one_is_named_as_the_service(monkeypatch, service, chosen):
    monkeypatch.setattr("sys.stdin", Keyboard("\n"))
    programs = {"unit": ["exim4.service"], "compose": [stack("a")["file"], stack("b")["file"]]}
    found = AddDialogue().choose_programs(service, programs)
    assert (found.names, found.takes_all_stacks) == (chosen, not chosen)


def test_stacks_that_share_something_are_proposed_also_through_each_other(cluster, host, monkeypatch):
    """A LAN, the default bridge and the node's own places tie nothing; neither does a stopped stack."""
    host.add_network("edge", "172.20.0.0/16", Labels={declared.PROJECT: "proxy"})
    host.add_network("lan", "192.0.2.0/24", driver="macvlan")
    socket = {"Source": "/var/run/docker.sock", "RW": True}
    first = host.add("app", ["edge", "lan", "bridge"], [socket, {"Name": "files", "Source": "/v/files"}])
    related = [
        host.add("backup", mounts=[{"Name": "files"}, {"Source": "/srv/dumps", "RW": True}]),
        host.add("proxy", ["edge"]),
        host.add("upload", mounts=[{"Source": "/srv/dumps/today"}]),
        host.add("tunnel", mode="container:proxy-1"),
    ]
    host.add("dns", ["lan", "bridge"], [socket])
    host.add("old", ["edge"], state="exited")
    chooser = chooser_of(cluster)
    assert chooser.with_related([first]) == [first]
    assert "upload shares the directory /srv/dumps with backup" in cluster.run.output[0]
    assert cluster.run.output[1].endswith(" ".join(f"--compose {file}" for file in related))
    cluster.run.is_interactive = True
    monkeypatch.setattr("sys.stdin", Keyboard("\n"))
    assert chooser.with_related([first]) == [first, *related]
    assert (chooser.providers["app"], chooser.providers["tunnel"]) == ({"proxy"}, {"proxy"})


def test_stack_of_another_service_is_followed_and_never_taken(cluster, host, monkeypatch):
    front = host.add("front", ["edge"])
    back = host.add("back", ["edge"])
    write_service(cluster, "door", ["front"])
    chooser = chooser_of(cluster)
    assert (chooser.all_files(), chooser.services_to_follow([back])) == ([back], [])
    assert f"hbmgr add door --compose {back}" in cluster.run.output[-1]
    cluster.run.is_interactive = True
    monkeypatch.setattr("sys.stdin", Keyboard("\n"))
    assert chooser.services_to_follow([back]) == ["door"]
    monkeypatch.setattr(ComposeKind, "existing", lambda *_: {"project": "front"})
    with pytest.raises(HbError, match="front belongs to the service door"):
        chooser.keywords_of([front])


def findings_of(cluster, name):
    loader = Loader(cluster.roots["n1"], "n1")
    findings = [finding for _, finding in parted_stack_findings(loader, loader.service(name))]
    assert all(finding.is_advisory for finding in findings)
    return [finding.text for finding in findings]


def test_services_that_share_a_network_have_one_finding_until_they_move_together(cluster, host):
    """The descriptions tell that, also on a node without their containers."""
    for name in ("a", "b", "c"):
        write_service(cluster, name, [name])
        KeptStacks(str(cluster.roots["n1"].var)).keep(Stack(name, networks=(StackNetwork("edge", True),)))
    assert [len(findings_of(cluster, name)) for name in "abc"] == [0, 1, 1]
    assert "c shares the network edge with the stack a of the service a" in findings_of(cluster, "c")[0]
    for name in ("b", "c"):
        write_service(cluster, name, [name], HEAD.replace("nodes", "hard_affinity = a\nnodes"))
    assert [findings_of(cluster, name) for name in "abc"] == [[], [], []]


def test_stack_without_a_service_is_a_finding_where_its_proxy_runs(cluster, host):
    host.add("proxy", ["edge"])
    wiki = host.add("wiki", ["edge"])
    write_service(cluster, "web", ["proxy"])
    assert findings_of(cluster, "web") == []
    started_flag.set_started(cluster.roots["n1"], "web")
    (cause,) = findings_of(cluster, "web")
    assert cause.endswith(f"hbmgr add web --compose {wiki}")


def test_stack_beside_several_of_a_service_is_a_finding_unless_it_is_to_stay(cluster, host):
    _, _, wiki = map(host.add, ("blog", "shop", "wiki"))
    started_flag.set_started(cluster.roots["n1"], "web")
    write_service(cluster, "web", ["blog"])
    assert findings_of(cluster, "web") == []
    write_service(cluster, "web", ["blog", "shop"])
    (cause,) = findings_of(cluster, "web")
    assert cause.endswith(f"hbmgr add web --compose {wiki}")
    write_service(
        cluster, "web", ["blog", "shop"], HEAD.replace("nodes", f"node_paths = {host.top}/wiki\nnodes")
    )
    assert findings_of(cluster, "web") == []


@pytest.fixture
def running(cluster, host, monkeypatch):
    return Running(cluster, host, monkeypatch)


@pytest.mark.slow
def test_stack_joins_with_its_data_and_only_it_is_stopped(running):
    stopped = []
    running.cluster.seen["n1"]["service stop"] = lambda request: stopped.append(request["text"]) or {}
    running.join()
    assert [("wiki" in text, "blog" in text) for text in stopped] == [(True, False)]
    assert not running.join().changed
    running.expect(has_joined=True)


def test_node_with_the_mounted_disk_is_not_asked_for_the_directories_before_their_copy(running):
    texts = {}
    for node in NODES:
        running.cluster.seen[node]["service judge"] = lambda request, node=node: (
            texts.update({node: request["text"]}) or {"errors": []}
        )
    running.join("--dry-run")
    assert ["type = bind" in texts[node] for node in NODES] == [False, True]


def test_interrupted_copy_of_a_joining_stack_is_undone(running, monkeypatch):
    cut_copy(running.cluster, monkeypatch, KeyboardInterrupt)
    with pytest.raises(StepsFailed, match="all steps were undone"):
        running.join()
    assert running.is_wiki_up
    running.expect(has_joined=False)


@pytest.mark.slow
@pytest.mark.parametrize("where", ["n1 service set aside", "n1 service apply", "n2 service replace"])
def test_killed_join_is_continued_by_the_same_command(running, where):
    """The stopped stack no longer shows its data."""
    running.cluster.kill_once(*where.split(" ", 1))
    with pytest.raises(Killed):
        running.join()
    running.cluster.seen["n1"]["service places"] = {"places": []}
    if "set aside" not in where:
        with pytest.raises(HbError, match="first repeat hbmgr add web --compose"):
            running.type("remove", "--compose", "blog")
    running.join()
    running.expect(has_joined=True)


@pytest.mark.slow
def test_join_is_refused_before_the_stack_is_stopped(running):
    refusals = {
        ("--compose", running.file, "--start"): "would not move with the service",
        ("--compose", running.file, "--move-data"): "only with --start",
        ("--compose", running.file, "--ip", "10.0.0.9"): "with other settings",
        ("--compose", running.file, "--kw", "fs#1.dev=/other"): "with other settings",
        ("--compose", "/nowhere/compose.yaml"): "is no file on n1",
    }
    for words, text in refusals.items():
        with pytest.raises(HbError, match=text):
            running.type("add", *words)
    with pytest.raises(HbError, match="web runs on n1"):
        running.join(node="n2")
    running.state = "FROZEN_START"
    with pytest.raises(HbError, match="first run hbmgr on web"):
        running.join()
    assert running.is_wiki_up
    running.expect(has_joined=False)


@pytest.mark.slow
@pytest.mark.parametrize("killed_at", [None, ("n1", "service apply"), ("n2", "service replace")])
def test_stack_leaves_with_its_newest_data_and_can_join_again(running, killed_at):
    running.join()
    fill(running.copy, {"newer": "page"})
    if killed_at:
        running.cluster.kill_once(*killed_at)
        with pytest.raises(Killed):
            running.type("remove", "--compose", "wiki")
    running.type("remove", "--compose", running.file)
    assert not running.type("remove", "--compose", "wiki").changed
    (aside,) = running.copy.parent.glob("pages.before-web-*")
    assert files_in(running.pages) == files_in(aside) == {**PAGES, "newer": "page"}
    assert running.texts() == [running.former_text] * 2
    (running.pages / "newer").unlink()
    running.expect(has_joined=False)
    running.is_wiki_up = True
    for old in running.pages.parent.glob("pages.before-web-*"):
        old.rename(old.with_name("old"))  # the next suffix may have the same second
    running.join()
    running.expect(has_joined=True)


@pytest.mark.slow
def test_directory_that_another_stack_uses_stays_on_the_disk(running, host):
    running.join()
    host.add("blog", mounts=[{"Source": f"{running.pages}/sub"}])
    output = json.dumps(running.type("remove", "--compose", "wiki").output)
    assert f"{running.pages} stays with web" in output
    assert files_in(running.copy) == PAGES
    assert all(
        f"mnt = {running.pages}\n" in text and "wiki" not in text.split("[fs")[0] for text in running.texts()
    )
    with pytest.raises(HbError, match="nothing would be left of web"):
        running.type("remove", "--compose", "blog")


@pytest.mark.slow
def test_empty_directory_of_a_joining_stack_does_not_replace_the_files_of_another_node(running):
    for path in PAGES:
        (running.pages / path).unlink()
    running.cluster.on_n2 = DirStats(9, 900)
    with pytest.raises(HbError, match="is empty on n1, and has files on n2"):
        running.join("--data-from", "n1")
    assert running.is_wiki_up
