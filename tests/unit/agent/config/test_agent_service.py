"""From a service's file to its resources: scoping, sets, implicit syncs, and refusals."""

import pytest

from opensvc_hb.agent.config.names import (
    NoSuchServiceError,
    list_services,
    parse_command_name,
    service_file,
)
from opensvc_hb.agent.service.model import NotAllowedHereError, NotManagedHereError
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from tests.unit.agent_site import BASE, Site


def test_service_is_defined_by_its_file_without_needing_a_symlink(site):
    site.service("b", BASE)
    site.service("a", BASE, ".conf")
    for name in ("node.conf", "auth.conf", "svc.backup", ".hidden.env"):
        (site.root.etc / name).write_text("")
    assert list_services(site.root) == ["a", "b"]
    assert service_file(site.root, "a").name == "a.conf"


def test_unknown_service_and_service_with_two_config_files_are_refused(site):
    with pytest.raises(NoSuchServiceError, match=r"^nosuch: service does not exist$"):
        site.loader.service("nosuch")
    with pytest.raises(NoSuchServiceError):
        site.loader.service("../etc/passwd")
    site.service("svc", BASE)
    site.service("svc", BASE, ".conf")
    with pytest.raises(ConfigurationError, match=r"svc\.conf exists too"):
        site.loader.service("svc")


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("/usr/bin/svcmgr", None),
        ("/etc/opensvc/web", ("web", False)),
        ("web.example.com.cluster", ("web.example.com", True)),
    ],
)
def test_symlink_name_selects_service_and_cluster_suffix_implies_cluster_option(command, expected):
    called = parse_command_name(command)
    assert (called and (called.svcname, called.cluster)) == expected


def test_service_whose_node_list_lacks_this_node_is_not_managed(site):
    for text in (BASE.replace("n1 n2", "n3 n4"), BASE.replace("n1 n2", "")):
        site.service("svc", text)
        with pytest.raises(NotManagedHereError, match=r"^service svc not managed here$"):
            site.loader.service("svc")


def test_non_production_service_is_refused_on_production_node(site):
    (site.root.etc / "node.conf").write_text("[node]\nhost_mode = PRD\n")
    site.service("svc", BASE)
    text = r"^service svc type DEV is not allowed to run on this node \(host mode PRD\)$"
    with pytest.raises(NotAllowedHereError, match=text):
        site.loader.service("svc")
    site.service("svc", BASE.replace("DEV", "PRD"))
    assert site.loader.service("svc").service_type == "PRD"


SCOPED = """[DEFAULT]
service_type = DEV
nodes = n1 n2
drpnodes = n3
[fs#1]
type = fake
file = FILE:def
file@n2 = FILE:ontwo
file@drpnodes = FILE:ondrp
always_on = nodes
[fs#2]
type = fake
file@nodes = FILE:onnodes
file@drpnodes = FILE:ondrp2
disable_on = n2
optional_on = drpnodes
[fs#3]
type = fake
file = FILE:f3
monitor_on = nodes
disable@n1 = true
[hb#0]
type = OpenHA
"""


@pytest.mark.parametrize(
    ("node", "expected"),
    [
        ("n1", {"fs#1": ("def", "S"), "fs#2": ("onnodes", "M"), "fs#3": ("f3", "MD"), "hb#0": ("", "")}),
        ("n2", {"fs#1": ("ontwo", "S"), "fs#2": ("onnodes", "MD"), "fs#3": ("f3", "M"), "hb#0": ("", "")}),
        ("n3", {"fs#1": ("ondrp", "M"), "fs#2": ("ondrp2", "O"), "fs#3": ("f3", "")}),
    ],
)
def test_per_node_keywords_apply_only_on_their_nodes(tmp_path, node, expected):
    site = Site(tmp_path, node)
    site.service("svc", SCOPED)
    found = {}
    for member in site.loader.service("svc").members:
        if member.group != "sync":
            marks = zip("MDOS", (member.monitor, member.disable, member.optional, member.standby))
            file = member.resource.options.get("file")
            found[member.rid] = (file.name if file else "", "".join(mark for mark, there in marks if there))
    assert found == expected


def test_implicit_sync_resources_are_added_for_peer_and_disaster_recovery_nodes(site):
    site.service("one", BASE.replace("n1 n2", "n1"))
    site.service("two", BASE)
    site.service("drp", BASE + "drpnodes = n3\n")
    rids = {name: [m.rid for m in site.loader.service(name).members] for name in ("one", "two", "drp")}
    assert rids == {"one": [], "two": ["sync#i0"], "drp": ["sync#i0", "sync#i1"]}
    labels = [member.resource.label for member in site.loader.service("drp").members]
    assert labels == ["rsync svc config to drpnodes, nodes", "rsync system files to drpnodes"]


def test_each_config_error_names_file_line_section_and_keyword(site):
    errors, _ = site.complaints(
        "[DEFAULT]\nservice_type = XXX\nnodes = n1 n2\nfoo = bar\ndisable = maybe\n"
        "[fs#1]\ntype = fake\nnosuch = 1\n[fs#one]\ntype = fake\n[fs#2]\ntype = fakee\nfile = a\n"
        "[vmdg#1]\nvgname = a\n[fs#3]\nfile = a\n[hb#0]\nname = x\n[foo#1]\n[fs#4]\ntype = fake\nfile = a\n"
        "always_on@n1 = n1\n[app#1]\nscript = /x\nstart = soon\n[subset#fs:a]\nparallel = perhaps\n",
    )
    drivers = site.loader.finder.all()
    types = ", ".join(
        sorted({name for driver in drivers if "fs" in driver.sections for name in driver.types})
    )
    assert "f2fs, fake" in types
    assert errors == [
        "svc.env:2: DEFAULT.service_type: 'XXX' is not allowed"
        " (one of PRD, PPRD, REC, INT, DEV, TST, TMP, DRP, FOR, PRA)",
        "svc.env:4: DEFAULT.foo: unknown keyword",
        "svc.env:5: DEFAULT.disable: 'maybe' is not a boolean (1 yes true on, 0 no false off)",
        "svc.env:6: fs#1.file: file must be set in section fs#1",
        "svc.env:8: fs#1.nosuch: unknown keyword",
        "svc.env:9: fs#one.file: file must be set in section fs#one",
        f"svc.env:12: fs#2.type: no driver for type 'fakee' (have {types})",
        "svc.env:14: vmdg#1: has no driver here: install the OpenSVC agent, which has one and then runs "
        "the service",
        "svc.env:16: fs#3.dev: dev must be set in section fs#3",
        "svc.env:16: fs#3.mnt: mnt must be set in section fs#3",
        "svc.env:17: fs#3.file: unknown keyword",
        "svc.env:18: hb#0.type: type must be set in section hb#0 (one of openha)",
        "svc.env:20: foo#1: no driver for foo",
        "svc.env:24: fs#4.always_on@n1: always_on cannot be scoped",
        "svc.env:27: app#1.start: 'soon' is not an integer",
        "svc.env:29: subset#fs:a.parallel: 'perhaps' is not a boolean (1 yes true on, 0 no false off)",
    ]
    with pytest.raises(ConfigurationErrors) as refused:
        site.loader.service("svc")
    known = [error for error in errors if "unknown keyword" not in error]
    assert len(refused.value.errors) == len(known)


def test_service_file_is_validated_for_each_of_its_nodes(site):
    errors, _ = site.complaints(BASE + "[fs#1]\ntype = fake\nfile@n1 = /a\n")
    assert errors == ["svc.env:4: fs#1.file: file must be set in section fs#1 (on n2)"]


def test_known_keyword_that_has_no_effect_is_accepted_with_notice(site):
    errors, notices = site.complaints(
        BASE + "flex_min_nodes = 1\n[fs#1]\ntype = fake\nfile = /a\nfile@n9 = /b\nfile = /c\n"
    )
    assert errors == []
    assert notices == [
        "svc.env:4: DEFAULT.flex_min_nodes: accepted, without effect",
        "svc.env:8: fs#1.file@n9: 'n9' is no node of this service: never holds",
        "svc.env:9: fs#1.file: stands twice (also on line 7): this one, the last, holds",
    ]


def test_scsi_reservation_keyword_without_disk_resource_gives_notice(site):
    message = "svc.env:4: DEFAULT.scsireserv: no resource of this service is on disks: nothing is reserved"
    assert site.complaints(BASE + "scsireserv = true\n") == ([], [message])
    assert site.complaints(BASE + "scsireserv = false\n") == ([], [])
    assert site.complaints(BASE + "scsireserv = true\n[vg#1]\nvgname = web\n") == ([], [])
    assert "vg#1pr" in [member.rid for member in site.loader.service("svc").members]


def test_unparsable_resource_type_gives_error_without_traceback(site):
    errors, _ = site.complaints(BASE + '[fs#1]\ntype = "ext4\ndev = /dev/a\nmnt = /a\n')
    assert len(errors) == 1
    assert "fs#1.type: '\"ext4': a quote is missing" in errors[0]


def test_resource_tagged_to_run_inside_guest_vm_is_refused(site):
    errors, _ = site.complaints(BASE + "[fs#1]\ntype = fake\nfile = /a\ntags = encap\n")
    assert errors == ["svc.env:4: fs#1.tags: guests (encap) are not available"]


def test_service_type_keyword_is_required_only_in_files_with_env_suffix(site):
    errors, _ = site.complaints("[DEFAULT]\nnodes = n1\n")
    assert errors[0].startswith("svc.env:1: DEFAULT.service_type: must be set, one of PRD")
    (site.root.etc / "svc.env").unlink()
    assert site.complaints("[DEFAULT]\nnodes = n1\n", ".conf")[0] == []
    assert site.loader.service("svc").service_type == "TST"
    assert site.complaints("[DEFAULT]\nnodes = n1\nenv = UAT\n", ".conf")[0] == []
    assert site.loader.service("svc").service_type == "UAT"


def test_resource_inherits_keywords_of_default_section(site):
    site.service("svc", BASE + "monitor = true\nfile = FILE:a\n[fs#1]\ntype = fake\n")
    member = site.loader.service("svc").of_group("fs")[0]
    assert (member.monitor, member.resource.options["file"].name) == (True, "a")


def test_driver_import_failure_is_reported_with_file_and_cause(site):
    path = site.root.etc / "drivers/resource/fs/broken.py"
    path.write_text("import nosuchmodule\n")
    errors, _ = site.complaints(BASE + "[fs#1]\ntype = broken\n")
    assert errors == [
        "svc.env:5: fs#1.type: driver drivers/resource/fs/broken.py cannot be loaded: "
        "No module named 'nosuchmodule' (drivers/resource/fs/broken.py:1)"
    ]
