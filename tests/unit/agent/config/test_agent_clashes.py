"""A copy of a service's file runs nothing, and a refused start names both files."""

import pytest

from opensvc_hb.agent.adapters.declare import conflict_text
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.config.names import list_services, misnamed_files
from opensvc_hb.core.model.config import Config, Service
from opensvc_hb.core.model.states import Avail
from opensvc_hb.daemon.configuration import reloading
from tests.unit.agent_site import BASE, HEARTBEAT, write_script

APP = "[app#1]\nscript = /srv/launcher\nstart = 1\n"
FS = "[fs#1]\ntype = ext4\ndev = /dev/mapper/{0}\nmnt = /srv/{0}\n"


def declared(site):
    """Return whether each service may be started anew, and the messages."""
    found = EmbeddedAgent(site.root, site.node, site.loader).declare()
    return {one.svcname: not one.obstacle for one in found.services}, found.errors


def keep_ran(site, *svcnames):
    """Do what the daemon does at each look at the files, once these services have run."""
    site.root.var.mkdir(parents=True, exist_ok=True)
    found = EmbeddedAgent(site.root, site.node, site.loader).declare()
    services = [Service(o.name, o.svcname, o.nodes, obstacle=o.obstacle, file=o.file) for o in found.services]
    config = Config("n1", ("n1", "n2"), (), {service.name: service for service in services})
    names = {service.name for service in services if service.svcname in svcnames}
    reloading.save_run_history(site.root, config, lambda name: name in names)


@pytest.mark.parametrize("copy", ["web.old", "backup-web"])
@pytest.mark.parametrize(
    "text", [BASE + HEARTBEAT + FS.format("a"), BASE + HEARTBEAT + APP, BASE + HEARTBEAT + "name = web\n"]
)
def test_two_new_services_declaring_the_same_resources_are_both_refused(site, copy, text):
    site.service("web", text)
    site.service(copy, text)
    services, (line,) = declared(site)
    assert services.get("web") is False
    assert not any(services.values())
    for name in ("web", copy):
        assert f"{site.root.etc}/{name}.env:" in line


@pytest.mark.parametrize("copy", ["web.old", "backup-web"])
@pytest.mark.parametrize(
    "text", [BASE + HEARTBEAT + FS.format("a"), BASE + HEARTBEAT + APP, BASE + HEARTBEAT + "name = shop\n"]
)
def test_running_service_continues_when_its_file_is_copied_under_another_name(site, copy, text):
    site.service("web", text)
    keep_ran(site, "web")
    site.service(copy, text)
    services, (line,) = declared(site)
    assert services == ({"web": True} if "shop" in text else {"web": True, copy: False})
    assert line.startswith(f"{site.root.etc}/{copy}.env:")
    assert f"web goes on as ever; {copy} is not started again" in line
    assert conflict_text(site.loader, site.loader.service("web")) == ""


def test_copied_service_file_does_not_report_original_service_as_its_own_instance(site):
    launcher = write_script(site.top / "launcher", "#!/bin/sh\n")
    text = BASE + HEARTBEAT + APP.replace("/srv/launcher", str(launcher)) + "check = 1\n"
    site.service("web", text)
    keep_ran(site, "web")
    site.service("web-old", text)
    agent = EmbeddedAgent(site.root, site.node, site.loader)
    assert agent.verify("web").avail is Avail.UP
    assert agent.verify("web-old").avail is Avail.DOWN


def test_service_edited_to_use_a_resource_of_another_service_is_refused(site):
    for changed, other in (("a", "b"), ("b", "a")):
        for name in ("a", "b"):
            site.service(name, BASE + HEARTBEAT + FS.format(name))
        keep_ran(site, "a", "b")
        site.service(changed, BASE + HEARTBEAT + FS.format(other))
        assert declared(site)[0] == {changed: False, other: True}
        keep_ran(site, "a", "b")
        site.service(other, BASE + "comment = on\n" + HEARTBEAT + FS.format(other))
        keep_ran(site, "a", "b")
        assert declared(site)[0] == {changed: False, other: True}


def test_each_copied_service_file_conflicts_with_the_running_original(site):
    site.service("web", BASE + HEARTBEAT + FS.format("a"))
    keep_ran(site, "web")
    site.service("a-repair", BASE + FS.format("a"))
    site.service("z-copy", BASE + HEARTBEAT + FS.format("a"))
    services, lines = declared(site)
    assert services == {"web": True, "z-copy": False}
    assert len(lines) == 2


def test_services_sharing_only_a_start_script_do_not_conflict(site):
    for name in ("a", "b"):
        site.service(name, BASE + HEARTBEAT + FS.format(name) + APP)
    assert declared(site) == ({"a": True, "b": True}, ())


def test_resource_conflict_between_cluster_service_and_manual_service_blocks_only_manual_one(site):
    site.service("web", BASE + HEARTBEAT + FS.format("a"))
    site.service("repair", BASE + FS.format("a"))
    services, (line,) = declared(site)
    assert services == {"web": True}
    assert "repair is not started again" in line
    assert "repair is not started again" in conflict_text(site.loader, site.loader.service("repair"))
    assert conflict_text(site.loader, site.loader.service("web")) == ""


def test_disabled_resources_and_those_of_other_nodes_cause_no_conflict(site):
    site.service("web", BASE + HEARTBEAT + FS.format("a"))
    site.service("web.old", BASE + "disable = true\n" + HEARTBEAT + FS.format("a"))
    site.service("there", BASE.replace("n1 n2", "n2 n3") + HEARTBEAT + FS.format("a"))
    assert declared(site) == ({"web": True}, ())


def test_misnamed_service_file_or_dangling_link_is_reported(site):
    for name in ("web.env", "web.env.txt", "web.ENV", "we b.env", "node.conf", ".web.env.swp", "notes.txt"):
        (site.root.etc / name).write_text(BASE)
    (site.root.etc / "sec.env").write_text(BASE + HEARTBEAT + FS.format("b"))
    (site.root.etc / "db.conf").symlink_to("/nowhere")
    (site.root.etc / "a\nb\x1b[31m.env").write_text("")
    assert list_services(site.root) == ["db", "web"]
    errors = {error.path.rpartition("/")[2]: error.what for error in misnamed_files(site.root)}
    assert set(errors) == {"web.env.txt", "web.ENV", "we b.env", "db.conf", "sec.env", r"a b\x1b[31m.env"}
    assert errors["sec.env"] == "is no service: 'sec' is the name of a file of the agents: rename it"
    assert errors["db.conf"].startswith("is a link that leads nowhere (/nowhere)")


def test_service_keeps_its_original_file_when_both_env_and_conf_file_exist(site):
    for own, other in ((".env", ".conf"), (".conf", ".env")):
        name = f"web{own[1:]}"
        (site.root.etc / f"{name}{own}").write_text(BASE + HEARTBEAT + FS.format(own))
        keep_ran(site, name)
        (site.root.etc / f"{name}{other}").write_text(BASE + HEARTBEAT + FS.format("b"))
        keep_ran(site, name)
        services, lines = declared(site)
        assert services[name] is True
        assert f"{other}: {name} has run from {name}{own}, and goes on with it: keep one" in "".join(lines)
        assert site.loader.file(name).path.endswith(own)
    for suffix in (".env", ".conf"):
        (site.root.etc / f"new{suffix}").write_text(BASE + HEARTBEAT + FS.format("n"))
    assert "new" not in declared(site)[0]


def test_invalid_start_timeout_blocks_start_but_keeps_service_managed(site):
    site.service("web", BASE + "start_timeout = 10s\n" + HEARTBEAT + FS.format("a"))
    services, (line,) = declared(site)
    assert services == {"web": False}
    assert "start_timeout" in line


COMPOSE = "[container#1]\ntype = compose\nfile = /srv/{0}.yaml\nproject = {0}\n"
PODMAN = "[container#1]\ntype = podman\nimage = work\nname = {}\n"
MACHINE = "[container#1]\ntype = kvm\nname = {}\n"


@pytest.mark.parametrize(
    ("one", "other", "role"),
    [
        (COMPOSE, COMPOSE, "compose project"),
        (COMPOSE, APP + "containers = compose:{}\n", "compose project"),
        (PODMAN, APP + "containers = {}\n", "container"),
        (MACHINE, MACHINE, "virtual machine"),
    ],
)
def test_two_services_using_same_compose_project_container_or_vm_conflict(site, one, other, role):
    """After one switch it would run on both nodes. A service with another one is no conflict."""
    site.service("shop", BASE + HEARTBEAT + one.format("shop"))
    site.service("wiki", BASE + HEARTBEAT + one.format("wiki"))
    keep_ran(site, "shop", "wiki")
    site.service("webshop", BASE + HEARTBEAT + other.format("shop"))
    services, (line,) = declared(site)
    assert services == {"shop": True, "wiki": True, "webshop": False}
    assert f"'shop' is the {role} of shop, too" in line
    assert conflict_text(site.loader, site.loader.service("webshop")) == line


def test_a_mount_point_in_the_file_system_of_another_service_is_a_conflict(site):
    """A switch of the outer service would take the inner one's data away. A longer name is no conflict."""
    for name in ("web", "web2"):
        site.service(name, BASE + HEARTBEAT + FS.format(name))
    keep_ran(site, "web", "web2")
    site.service("db", BASE + HEARTBEAT + FS.format("web/db"))
    services, (line,) = declared(site)
    assert services == {"web": True, "web2": True, "db": False}
    assert "fs#1.mnt: '/srv/web/db' lies in /srv/web, which web unmounts when it stops" in line
