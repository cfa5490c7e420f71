"""The comparison takes the files, ports and paths that an application really uses, and no bystander's."""

import mmap
import os
import re
import socket
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.services import move_outcome
from opensvc_hb.agent.resource import CommandResult, Fact
from opensvc_hb.agent.service import ports
from opensvc_hb.agent.service.node_named_data import NamedDataFinder
from opensvc_hb.drivers.resource.fs._space import FullDiskNote, space_findings
from opensvc_hb.linux.containers.docker_engine import parse_entry
from opensvc_hb.linux.network.listeners import Listener, read_listeners
from opensvc_hb.linux.storage.mounts import Mount
from opensvc_hb.linux.tracking import recent_writes, used_files
from opensvc_hb.linux.tracking.used_files import UsedFiles
from opensvc_hb.node.finding.checks import check_finding
from opensvc_hb.node.finding.entries import make_entries
from tests.unit.agent.comparison.compared_nodes import Nodes, patch_comparison

ADDRESS = "192.0.2.5"


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    """Two equal nodes. Of their `listeners`, the service has those whose names begin with "own"."""
    nodes = Nodes(tmp_path, monkeypatch)
    nodes.listeners = {}
    patch_comparison(monkeypatch, "read_listeners", lambda: nodes.listeners)
    patch_comparison(monkeypatch, "read_mounts", tuple)
    monkeypatch.setattr(ports, "service_pids", lambda *_: [7])
    monkeypatch.setattr(ports, "open_files", lambda _pid: [("", name) for name in ("own", "own2", "own3")])
    monkeypatch.setattr(used_files, "_CHANGING", re.compile(re.escape(f"{tmp_path}/var/")))
    monkeypatch.setattr(used_files, "_OF_THE_SYSTEM", re.compile(re.escape(f"{tmp_path}/usr/")))
    return nodes


@pytest.mark.parametrize(
    "line",
    [
        "tls: {certificate: TOP/live/a.pem}",
        "ssl_cert = <TOP/live/a.pem",
        "crt TOP/live/",
        "include TOP/more/*.conf;",
    ],
)
def test_renewed_or_missing_certificate_that_the_settings_name_is_a_difference(nodes, line):
    target = nodes.write("var/acme/1.pem", "old")
    link = nodes.write("live/README").with_name("a.pem")
    link.symlink_to(target)
    nodes.write("more/tls.conf", f"key {link}\ninclude {nodes.top}/more/tls.conf")
    nodes.configure(f"config_paths = {nodes.write('shop.conf', line.replace('TOP', str(nodes.top)))}")
    nodes.describe()
    target.write_text("new")
    assert f"file {link} differs" in nodes.compare()["warnings"]
    link.unlink()
    assert f"file {link} is missing" in nodes.compare()["warnings"]


def test_named_files_of_the_node_are_not_compared_and_those_of_packages_only_have_to_exist(nodes):
    names = ("a.log", "a.pid", "var/state", "own/a.pem", "written", "usr/module.so")
    files = [nodes.write(name, "1") for name in names]
    text = " ".join(map(str, [*files, "/etc/passwd", "#", nodes.write("former.pem")]))
    nodes.configure(f"config_paths = {nodes.write('shop.conf', text)}\nnode_paths = {nodes.top}/own")
    recent_writes.add(nodes.root, "db", [recent_writes.Write(f"{nodes.top}/written", "shop")])
    assert [row[2] for row in nodes.describe() if row[1] == "file"] == [f"{nodes.top}/shop.conf"]
    files[-1].write_text("2")
    assert nodes.compare() == {}
    files[-1].unlink()
    assert f"{files[-1]} is missing" in nodes.compare()["warnings"]


def test_path_that_only_the_process_of_another_user_shows_is_a_guess(nodes, monkeypatch):
    program = str(nodes.write("bin/shop"))
    patch_comparison(monkeypatch, "service_pids", lambda *_: [7])
    patch_comparison(monkeypatch, "command_line", lambda _pid: [program])
    for uid, advice in ((os.geteuid(), "hbmgr sync db"), (54321, "only if config_paths names it")):
        patch_comparison(monkeypatch, "text_of", lambda _path, uid=uid: f"\nUid:\t{uid}")
        nodes.write("bin/shop")
        nodes.describe()
        (nodes.top / "bin/shop").unlink()
        assert nodes.compare()["errors"].endswith(advice)


def test_mapped_library_counts_by_its_lasting_name_and_a_written_map_does_not(nodes):
    library = nodes.write("libshop.so.1.2.3", "code")
    (nodes.top / "libshop.so.1").symlink_to(library)
    with library.open() as code, nodes.write("table", "rows").open("r+") as table:
        code_map = mmap.mmap(code.fileno(), 0, access=mmap.ACCESS_READ)
        table_map = mmap.mmap(table.fileno(), 0)
    with code_map, table_map:
        found = UsedFiles((), lambda path: path.startswith(f"{nodes.top}/")).mapped_by([os.getpid()])
    assert found == [f"{nodes.top}/libshop.so.1"]


def test_log_directory_that_systemd_creates_is_not_compared(nodes, monkeypatch):
    folders = [Fact("directory", f"/var/log/{name}") for name in ("shop", "other")]
    patch_comparison(monkeypatch, "log_facts", lambda _uids: folders)
    patch_comparison(monkeypatch, "run", nodes.has_unit("[Service]\nLogsDirectory=shop/web\n"))
    nodes.held = [("unit", "shop.service")]
    assert {row[2] for row in nodes.describe() if row[2].startswith("/var/log/")} == {"/var/log/other"}


@pytest.mark.parametrize(
    ("own", "other", "is_error"),
    [
        (("tcp", 80, "::"), ("tcp", 80, "127.0.0.1"), True),
        (("tcp", 80, ADDRESS), ("tcp", 80, "::"), True),
        (("udp", 53, ADDRESS), ("udp", 53, "::"), True),
        (("udp", 53, ADDRESS), ("udp", 53, "127.0.0.53"), False),
        (("udp", 53, "::"), ("tcp", 53, "::"), False),
        (("tcp", 40000, "::"), ("tcp", 40000, "::"), False),
    ],
)
def test_taken_port_is_one_error_if_the_start_needs_it(nodes, own, other, is_error):
    name = Listener(*own).name
    nodes.listeners = {"own": Listener(*own)}
    nodes.describe()
    nodes.listeners = {"other": Listener(*other)}
    counts = {kind: text.count(f"port {name} is in use") for kind, text in nodes.compare().items()}
    assert counts == ({"errors": 1} if is_error else {})
    nodes.configure(f"accept_differences = {name}")
    assert nodes.compare() == {}


def test_port_that_the_service_shares_where_it_runs_need_not_be_free(nodes):
    nodes.listeners = dict.fromkeys(("own", "other"), Listener("udp", 5353, "::"))
    assert nodes.describe() == []


def test_drill_gets_only_the_ports_of_its_processes_sockets_and_containers(nodes, monkeypatch):
    published = {"80/tcp": [{"HostIp": "", "HostPort": "8080"}], "81/tcp": None}
    container = parse_entry({"Id": "1", "State": {"Running": True}, "NetworkSettings": {"Ports": published}})
    monkeypatch.setattr(ports.Containers, "existing", lambda _self: [container])
    shown = "ActiveState=active\nListen=[::]:631 (Stream)\nListen=/run/shop (Stream)\n"
    patch_comparison(monkeypatch, "run", lambda argv, *_: CommandResult(argv, 0, shown, ""))
    nodes.held = [("address", f"{ADDRESS} on eth0"), ("unit", "shop.socket")]
    nodes.listeners = {
        "own": Listener("tcp", 80, "::"),
        "own2": Listener("tcp", 81, "127.0.0.1"),
        "own3": Listener("udp", 53, "::"),
        "systemd": Listener("tcp", 631, "::"),
        "sshd": Listener("tcp", 22, "::"),
    }
    assert {row[1] for row in nodes.describe() if row[0] == "drill"} == {"80", "631", "8080"}


def test_kernel_lists_a_udp_server_and_not_its_client():
    with socket.socket(type=socket.SOCK_DGRAM) as server, socket.socket(type=socket.SOCK_DGRAM) as client:
        server.bind(("127.0.0.1", 0))
        client.connect(server.getsockname())
        found = [
            read_listeners().get(f"socket:[{os.fstat(each.fileno()).st_ino}]") for each in (server, client)
        ]
        assert found == [Listener("udp", server.getsockname()[1], "127.0.0.1"), None]


def test_data_under_the_name_of_the_node_are_a_finding_until_its_line_accepts_them(nodes):
    harmless = (
        "n1.pid",
        "n1.err",
        "n1-slow.log.2.gz",
        "log/n1/a",
        "n12/a",
        "backup/n1",
        "cur/1700000000.M1.n1:2,S",
    )
    for name in (*harmless, "rabbit@n1/queues/a"):
        nodes.write(f"n1/{name}", "1")
    nodes.held = [("mount point", f"{nodes.top}/n1")]
    ((_, text),) = nodes._round("n1", {"running": ["db"]}, "01")["local"]
    line = f"accept_differences = {nodes.top}/n1/rabbit@*"
    assert f"  {line}  " in text
    nodes.configure(line)
    assert nodes._round("n1", {"running": ["db"]}, "01")["local"] == []


def test_old_file_with_the_name_of_the_node_counts_only_while_it_is_open_for_writing(nodes):
    path = nodes.write("disk/N1.db", "1")
    os.utime(path, (1, 1))
    finder = NamedDataFinder("n1.example.com", [str(path.parent)], ())
    assert finder.find([os.getpid()], since=2) == []
    with path.open("a"):
        assert finder.find([os.getpid()], since=2) == [str(path)]


@pytest.mark.parametrize(
    ("option", "usage", "fixes"),
    [
        ("rw", {}, []),
        ("rw", {"f_bfree": 12, "f_bavail": 7}, ["df -h /srv"]),
        ("ro", {"f_bfree": 0, "f_bavail": 0}, []),
        ("rw", {"f_bfree": 5, "f_bavail": 5, "f_frsize": 1 << 40}, []),
        ("rw", {"f_files": 100, "f_ffree": 3, "f_favail": 3}, ["df -i /srv"]),
    ],
)
def test_data_disk_that_is_nearly_full_is_an_advisory_warning(monkeypatch, option, usage, fixes):
    roomy = {"f_blocks": 100, "f_bfree": 20, "f_bavail": 15, "f_frsize": 4096}
    no_inodes = dict.fromkeys(("f_files", "f_ffree", "f_favail"), 0)
    monkeypatch.setattr(os, "statvfs", lambda _path: SimpleNamespace(**(roomy | no_inodes | usage)))
    findings = space_findings(Mount(1, 0, "8:1", "/", "/srv", frozenset([option]), "ext4", "/dev/sda1"))
    assert [(finding.fix, finding.is_advisory) for finding in findings] == [(fix, True) for fix in fixes]


def test_full_disk_warns_before_a_move_and_is_mounted_on_only_one_node(tmp_path, monkeypatch):
    usage = SimpleNamespace(f_blocks=100, f_bfree=0, f_bavail=0, f_frsize=4096)
    monkeypatch.setattr(os, "statvfs", lambda _path: usage)
    mount = Mount(1, 0, "8:1", "/", "/srv", frozenset(["rw"]), "ext4", "/dev/sda1")
    (mounted,) = space_findings(mount)
    assert move_outcome._matters_after_move({"id": "needs-repair", "facts": {"kind": mounted.kind.value}})
    note = FullDiskNote(SimpleNamespace(runtime=tmp_path, svcname="db"), "fs#1")
    note.renew(mount)
    (noted,) = note.findings("/srv")
    finding = check_finding("db", "fs#1.space", noted.severity, noted.cause, noted.fix, kind=noted.kind.value)
    (entry,) = make_entries([finding._replace(node=node) for node in ("n1", "n2")], "n1")
    assert entry.remedies == [(noted.fix, ())]


def test_disk_that_was_full_at_its_last_unmount_has_the_commands_that_mount_it(tmp_path, monkeypatch):
    note = FullDiskNote(SimpleNamespace(runtime=tmp_path, svcname="db"), "fs#1")
    usage = SimpleNamespace(f_blocks=100, f_bfree=5, f_frsize=4096, f_files=0, f_ffree=0, f_favail=0)
    monkeypatch.setattr(os, "statvfs", lambda _path: usage)
    for available, fixes in ((0, ["hbmgr off db && hbmgr mount db"]), (5, [])):
        usage.f_bavail = available
        note.renew(Mount(1, 0, "8:1", "/", "/srv", frozenset(["rw"]), "ext4", "/dev/sda1"))
        assert [finding.fix for finding in note.findings("/srv")] == fixes
