"""A service's file systems start in a possible order, and their disks are watched."""

import pytest

from opensvc_hb.agent.adapters.declare import declare
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.late_writes import has_shared_disk
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.storage.last_disks import LastDisk, last_disk_file, write_last_disk
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.node.ownership import UsedDisk
from opensvc_hb.node.paths import Root
from opensvc_hb.node.tried_disks import TrialOutcome, write_comparison, write_outcome
from tests.unit.recorded_sysfs import OTHER_WWID, RecordedSysfs

DISK = "[fs#1]\ntype = ext4\ndev = /dev/sdx\nmnt = /var/data\n"
OWN = "accept_differences = fs#1\n"


def copy(src, dst, target="nodes"):
    return f"[sync#1]\nsrc = {src}\ndst = {dst}\ntarget = {target}\n"


def loader_with(folder, sections):
    root = Root(folder)
    root.etc.mkdir(parents=True)
    (root.etc / "db.env").write_text(f"[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n{sections}")
    return Loader(root, "n1")


def test_bind_mount_follows_the_disk_with_its_source_whatever_their_names(tmp_path):
    bind = "[fs#2]\ntype = bind\ndev = /var/data/more\nmnt = /srv/a\n"
    inner = "[fs#3]\ntype = ext4\ndev = /dev/sdy\nmnt = /srv/a/inner\n"
    service = loader_with(tmp_path, inner + bind + DISK).service("db")
    assert [member.rid for member in service.of_group("fs")] == ["fs#1", "fs#2", "fs#3"]


@pytest.mark.parametrize(
    ("of_disk", "of_application", "watched"),
    [
        ("", "", {"fs#1": 0, "app#1": 2}),
        ("monitor = false", "restart = 5", {"app#1": 5}),
        ("", "optional = true", {"fs#1": 0}),
        ("", "monitor = true", {"fs#1": 0, "app#1": 2}),
    ],
)
def test_needed_resource_is_monitored_unless_its_section_says_no(tmp_path, of_disk, of_application, watched):
    sections = f"[hb#0]\ntype = OpenHA\n{DISK}{of_disk}\n[app#1]\nunit = db\n{of_application}\n"
    monitoring = monitoring_of(loader_with(tmp_path, sections).service("db"))
    assert {each.rid: each.restart_count_max for each in monitoring.resources if each.moves} == watched
    assert monitoring.action.value == "switch"


@pytest.mark.parametrize(
    "section",
    ["[fs#1]\ntype = directory\npath = /run/db\n", "[ip#1]\ntype = provider\ncommand = /bin/true\n"],
)
def test_resource_that_has_no_status_is_not_monitored_by_default(tmp_path, section):
    service = loader_with(tmp_path, f"[hb#0]\ntype = OpenHA\n{section}[app#1]\nunit = db\n").service("db")
    assert [each.rid for each in monitoring_of(service).resources] == ["app#1"]


@pytest.mark.parametrize(
    ("lines", "is_refused"),
    [
        ("", True),
        ("accept_differences = /etc/motd fs#1\n", False),
        ("accept_differences = fs#2\n", True),
        ("accept_differences = *\n", True),
        ("accept_differences = fs#?\n", True),
        (copy("/var/data/", "/var/data"), True),
        (copy("/var/data/", "/var/backups"), True),
        (OWN + copy("/var/data/", "/var/data"), True),
        (OWN + copy("/var/data", "/var"), True),
        (OWN + copy("/etc/db /var/data/rows/*", "/var/data/rows"), True),
        (OWN + copy("/var/", "/var") + "options = --no-x\n", True),
        (OWN + copy("/var/", "/var"), False),
        (OWN + copy("/var/data/", "/var/backups"), False),
        (OWN + copy("/var/data/", "/var/data", "drpnodes"), False),
    ],
)
def test_node_starts_on_its_own_disk_if_the_file_names_the_section_and_no_copy_should_fill_it(
    tmp_path, monkeypatch, lines, is_refused
):
    """The note of the running node's disk exists already."""
    sysfs = RecordedSysfs(tmp_path, monkeypatch)
    sysfs.numbers["/dev/sdx"] = sysfs.numbers["/dev/mapper/mpatha"]
    loader = loader_with(tmp_path, lines + DISK)
    running_disk = UsedDisk("/dev/sdx", OTHER_WWID, "bbbb", "")
    write_last_disk(last_disk_file(str(loader.root.var), "db", "fs#1"), LastDisk(running_disk, "/dev/sdx"))
    (member,) = loader.service("db").of_group("fs")
    member.resource.sys_path = sysfs.top
    member.resource.context = member.resource.context._replace(
        run=lambda argv, _limit_s: CommandResult(tuple(argv), 0, "aaaa\n", "")
    )
    assert (member.resource.may_start() is not None) is is_refused


def test_own_disk_of_a_node_is_refused_with_the_line_that_accepts_it(tmp_path, monkeypatch):
    sysfs = RecordedSysfs(tmp_path, monkeypatch)
    sysfs.numbers["/dev/sdx"] = sysfs.numbers["/dev/mapper/mpatha"]
    loader = loader_with(tmp_path, "accept_differences = /etc/motd\n" + DISK)

    def file_system(fs_uuid):
        (member,) = loader.service("db").of_group("fs")
        member.resource.sys_path = sysfs.top
        member.resource.context = member.resource.context._replace(
            run=lambda argv, _limit_s: CommandResult(tuple(argv), 0, fs_uuid, ""),
        )
        return member.resource

    for attachment in ("first boot", "second boot"):
        file_system("aaaa").note_used_disk(UsedDisk("/dev/sdx", "of n2", "bbbb", attachment))
    assert file_system("aaaa").may_start() is not None
    assert "accept_differences = /etc/motd fs#1  into [DEFAULT]" in file_system("cccc").may_start()


def test_busy_directory_does_not_displace_a_rare_write(tmp_path):
    rare = recent_writes.Write("/srv/rare/a", "db")
    busy = [recent_writes.Write(f"/srv/busy/{number}/a", "db") for number in range(300)]
    recent_writes.add(Root(tmp_path), "db", [rare, *busy])
    assert recent_writes.read(Root(tmp_path), "db") == [rare, *busy[-recent_writes.FILES_OF_A_FOLDER_MAX :]]


SITE_DRIVER = """
from opensvc_hb.agent.resource import Resource, Status

class Hook(Resource):
    group, type_name, types, sections, label = "fs", "fs.hook", ("hook",), ("fs",), "hook"

    def status(self):
        return Status.{}
"""


@pytest.mark.parametrize(("answer", "result"), [("NA", Status.UP), ("DOWN", Status.DOWN)])
def test_driver_of_a_site_is_monitored_and_may_answer_not_applicable(tmp_path, answer, result):
    loader = loader_with(tmp_path, "[hb#0]\ntype = OpenHA\n[fs#1]\ntype = hook\n")
    (loader.root.etc / "drivers/resource/fs").mkdir(parents=True)
    (loader.root.etc / "drivers/resource/fs/hook.py").write_text(SITE_DRIVER.format(answer))
    assert [probe.status for probe in service_report("db", background_status(loader, "db")).resources] == [
        result
    ]


@pytest.mark.parametrize(
    ("lines", "counts"),
    [("disable_on = n1", False), ("disable_on = n2", True), ("disable = true\nenable_on = nodes", True)],
)
def test_lists_of_nodes_decide_whether_a_disk_and_a_copy_count(tmp_path, lines, counts):
    config = loader_with(tmp_path, f"{DISK}{lines}\n{copy('/etc/db/', '/etc/db')}{lines}\n").read_config("db")
    assert has_shared_disk(config) is counts
    assert data_sections(config) == ["sync#1"] * counts


def untried(loader):
    return [finding.subject for finding in round_findings(loader, "db") if "no trial" in finding.line]


def declaration_of(loader):
    (declaration,) = declare(loader).services
    return declaration


@pytest.mark.parametrize(
    "lines",
    [
        OWN,
        "accept_differences = *\n",
        copy("/var/data/", "/var/backups"),
        copy("/var/data/", "/var/data"),
        "[drbd#1]\nres = other\n",
    ],
)
def test_no_line_of_the_file_ends_the_protection_of_a_disk(tmp_path, lines):
    declaration = declaration_of(loader_with(tmp_path, f"{lines}{DISK}[hb#0]\ntype = OpenHA\n"))
    assert (declaration.has_shared_disk, declaration.awaits_trial) == (True, True)
    assert declaration.shared_mounts == (("/dev/sdx", "/var/data"),)


def test_disk_is_a_nodes_own_while_the_file_names_the_one_that_was_found_to_differ(tmp_path):
    loader = loader_with(tmp_path, f"{OWN}{DISK}[hb#0]\ntype = OpenHA\n")
    write_comparison(loader.root.var, "db", {"fs#1 /dev/sdx": True})
    declaration = declaration_of(loader)
    assert (declaration.has_shared_disk, declaration.awaits_trial) == (False, False)
    assert declaration.shared_mounts == ()
    file = loader.root.etc / "db.env"
    text = file.read_text()
    for changed in (text.replace("sdx", "sdy"), text.replace(OWN, "")):
        file.write_text(changed)
        assert declaration_of(loader).has_shared_disk


def test_upgrade_reserves_no_disk_that_the_last_release_has_left_out_until_the_next_trial(tmp_path):
    """A node of that release would not take such a disk over."""
    other = "[fs#2]\ntype = ext4\ndev = /dev/sdy\nmnt = /var/more\n"
    loader = loader_with(tmp_path, f"{DISK}{other}{copy('/var/data/', '/mnt')}[hb#0]\ntype = OpenHA\n")
    (loader.root.var / "hb/tried-disks").mkdir(parents=True)
    (loader.root.var / "hb/tried-disks/db").write_text("reserved\n")
    assert [member.rid for member in loader.service("db").reservations] == ["fs#2pr"]
    assert declaration_of(loader).awaits_trial
    assert untried(loader) == ["fs#1"]
    write_outcome(loader.root, "db", TrialOutcome.RESERVED)
    assert [member.rid for member in loader.service("db").reservations] == ["fs#1pr", "fs#2pr"]
    assert not declaration_of(loader).awaits_trial
    assert untried(loader) == []
