"""validate config: resources that stand in each other's way, and what is probably not meant."""

from pathlib import Path

import pytest

from opensvc_hb.agent.adapters.declaration import Declarations
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.adapters.node import NodeAdapter
from tests.unit.agent_site import BASE, HEARTBEAT, Site

TUTORIAL = Path(__file__).parents[3] / "data/tutorial"


def fs(number, mnt, dev="none", kind="tmpfs", more=""):
    return f"[fs#{number}]\ntype = {kind}\ndev = {dev}\nmnt = {mnt}\n{more}"


def test_autostart_node_keyword_with_enabled_heartbeat_is_an_error(site):
    text = BASE + "autostart_node = n1\n"
    assert site.complaints(text) == ([], [])
    assert site.complaints(text + HEARTBEAT + "disable = true\n") == ([], [])
    assert site.complaints(text + HEARTBEAT)[0] == [
        "svc.env:4: DEFAULT.autostart_node: remove it: hb#0 hands the service to the heartbeat, "
        "which decides where it starts"
    ]
    assert site.complaints(BASE + "autostart_node = n9\n") == (
        [],
        ["svc.env:4: DEFAULT.autostart_node: 'n9' is no node of this service: nothing starts there"],
    )


def test_service_with_conflicting_keywords_fails_validation_but_can_still_be_stopped(site):
    site.service("svc", BASE + "autostart_node = n1\n" + HEARTBEAT)
    judged = site.loader.check_file("svc")
    assert judged.errors
    assert judged.service is not None
    assert site.loader.service("svc").name == "svc"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (
            fs(1, "/srv") + fs(2, "/srv/"),
            "svc.env:11: fs#2.mnt: '/srv' is the mount point of fs#1 already (line 7)",
        ),
        (
            fs(1, "/a", "/dev/vg/x", "ext4") + fs(2, "/b", "/dev/vg/x", "ext4"),
            "svc.env:10: fs#2.dev: '/dev/vg/x' is the device of fs#1 already (line 6)",
        ),
        (
            "[ip#1]\nipname = web\nipdev = lo\n[ip#2]\nipname = web\nipdev = eth0\n",
            "svc.env:8: ip#2.ipname: 'web' is the address of ip#1 already (line 5)",
        ),
        (
            "[loop#1]\nfile = /a\n[disk#1]\ntype = loop\nfile = /a\n",
            "svc.env:8: disk#1.file: '/a' is the file of loop#1 already (line 5)",
        ),
        (
            "[vg#1]\nvgname = web\n[vg#2]\nvgname = web\n",
            "svc.env:7: vg#2.vgname: 'web' is the volume group of vg#1 already (line 5)",
        ),
    ],
)
def test_two_resources_with_same_mount_point_or_address_are_an_error(site, text, error):
    assert site.complaints(BASE + text) == ([error], [])


def test_two_resources_may_share_pseudo_file_system_subvolume_or_nfs_export(site):
    bind = fs(3, "/c", "/data", "bind") + fs(4, "/d", "/data", "bind")
    variants = fs(5, "/e", more="disable@n1 = true\n") + fs(6, "/e", more="disable@n2 = true\n")
    assert site.complaints(BASE + fs(1, "/a") + fs(2, "/b") + bind + variants) == ([], [])


def test_mount_order_that_would_hide_inner_file_system_is_an_error(site):
    inner, outer = fs(1, "/srv/web/data"), fs(2, "/srv/web")
    assert site.complaints(BASE + inner + outer) == ([], [])
    later = BASE + inner + fs(2, "/srv/web", more="subset = z\n")
    assert site.complaints(later)[0] == [
        "svc.env:7: fs#1.mnt: '/srv/web/data' lies on /srv/web, which fs#2 mounts later, over it: "
        "subset 'z' comes after ''"
    ]
    together = BASE + fs(1, "/srv/web/data", more="subset = a\n") + fs(2, "/srv/web", more="subset = a\n")
    assert site.complaints(together) == ([], [])
    assert site.complaints(together + "[subset#fs:a]\nparallel = true\n")[0] == [
        "svc.env:7: fs#1.mnt: '/srv/web/data' lies on /srv/web, which fs#2 mounts at the same time: "
        "the subset 'a' cannot be parallel"
    ]


def test_image_file_on_file_system_that_is_mounted_later_is_an_error(site):
    text = BASE + "[loop#1]\nfile = /srv/web/image\n" + fs(1, "/srv/web")
    assert site.complaints(text)[0] == [
        "svc.env:5: loop#1.file: '/srv/web/image' lies on /srv/web, which fs#1 mounts after loop#1 needs it"
    ]
    image = BASE + fs(1, "/aaa", "/srv/web/image", "ext4") + fs(2, "/srv/web")
    assert site.complaints(image) == ([], [])
    assert site.complaints(image.replace("/aaa", "/srv/web/inner")) == ([], [])


def test_subset_section_that_no_resource_belongs_to_gives_notice(site):
    member = fs(1, "/a", more="subset = x\n")
    disk = "[disk#1]\ntype = loop\nfile = /f\nsubset = x\n"
    for name in ("fs:x", "disk.loop:x", "disk:x"):
        assert site.complaints(BASE + member + disk + f"[subset#{name}]\nparallel = yes\n") == ([], [])
    assert site.complaints(BASE + member + "[subset#fs:y]\nparallel = yes\n") == (
        [],
        ["svc.env:9: subset#fs:y: no resource is in this subset: it has no effect"],
    )
    site.service("svc", BASE + disk + disk.replace("disk#1", "disk#2").replace("/f", "/g"))
    assert site.loader.service("svc").parallel_sets == frozenset()
    site.service("later", BASE + disk + "[subset#disk:x]\nparallel = yes\n")
    assert site.loader.service("later").parallel_sets == {"disk.loop:x"}


def test_resource_conflicts_are_checked_with_values_of_each_node(site):
    text = BASE + fs(1, "/a", more="mnt@n2 = /b\n") + fs(2, "/b")
    assert site.complaints(text)[0] == [
        "svc.env:12: fs#2.mnt: '/b' is the mount point of fs#1 already (line 8) (on n2)"
    ]


@pytest.mark.parametrize("name", ["registry.opensvc.com", "busybox.opensvc.com"])
def test_tutorial_service_files_pass_validation(tmp_path, name):
    site = Site(tmp_path, "deb1.opensvc.com")
    text = (TUTORIAL / f"{name}.env").read_text()
    path = site.root.etc / f"{name}.env"
    path.write_text(text)
    assert site.loader.validate(name) == ([], [])
    handed_over = text.replace("autostart_node = deb1.opensvc.com\n", "") + "\n[hb#0]\ntype = OpenHA\n"
    path.write_text(handed_over)
    assert site.loader.validate(name) == ([], [])
    path.write_text(text + "\n[hb#0]\ntype = OpenHA\n")
    assert [error.where for error in site.loader.validate(name)[0]] == ["DEFAULT.autostart_node"]


def test_all_errors_in_service_file_are_reported_together(site):
    text = BASE + "foo = 1\nautostart_node = n1\n" + HEARTBEAT + fs(1, "/a", more="bar = 1\n")
    errors, _ = site.complaints(text + fs(2, "/b") + fs(3, "/b"))
    assert [error.split(" ")[1] for error in errors] == [
        "DEFAULT.foo:",
        "DEFAULT.autostart_node:",
        "fs#1.bar:",
        "fs#3.mnt:",
    ]


def test_error_in_one_file_counts_for_no_service_with_a_similar_name(site):
    """The units of a removed service are given back, and those of an unreadable one stay protected."""
    site.service("web2", "this is no INI file\n")
    adapter = NodeAdapter(site.root, site.node, site.loader)
    declarations = adapter.declare()
    assert {finding.subject for finding in declarations.findings} == {"web2"}
    assert not adapter.are_units_known(declarations, "web2")
    assert all(adapter.are_units_known(declarations, name) for name in ("web", "etc", "web22"))


def test_disabled_heartbeat_section_stays_disabled_despite_other_errors_in_file(site):
    text = BASE + HEARTBEAT + "disable = true\n" + fs(1, "/a") + fs(2, "/a")
    site.service("svc", text)
    adapter = EmbeddedAgent(site.root, site.node, site.loader)
    assert adapter.declare() == Declarations((), (), ("svc",))
    site.service("svc", text + "monitor = perhaps\n")
    assert ["is not a boolean" in error for error in adapter.declare().errors] == [True]


def test_service_with_invalid_file_is_passed_to_daemon_with_its_errors(site):
    site.service("svc", BASE + "autostart_node = n1\n" + HEARTBEAT + fs(1, "/a"))
    declared = EmbeddedAgent(site.root, site.node, site.loader).declare()
    assert [service.svcname for service in declared.services] == ["svc"]
    assert len(declared.services[0].holds) == 1
    assert ["autostart_node" in error for error in declared.errors] == [True]
