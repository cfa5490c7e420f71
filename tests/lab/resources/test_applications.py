"""Typical server applications as services of two systemd nodes: each always runs on one node.

Who runs what is seen from outside, by the processes of each node: no other word is proof.
"""

import pytest

from tests import released
from tests.built_packages import put_debs
from tests.lab.docker_node import write_image
from tests.lab.installed_lab import CleanSystem
from tests.lab.lease.resets import expect_reset
from tests.lab.resources.application_site import (
    DEAF,
    FILES,
    GUARDIAN_LOG,
    LABEL,
    NOT_HERE,
    PACKAGES,
    QUADLET,
    UNITS,
    WORK,
    ApplicationSite,
)
from tests.lab.server_site import BASE_PACKAGES, MASK_UNITS, OUR_PACKAGES
from tests.lab.systemd_node import SystemdNode
from tests.lab.watch import Outcome

# Each test first installs a system, which takes minutes on a busy machine.
pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

PGSQL = "ocf = heartbeat:pgsql\npgctl = /usr/lib/postgresql/17/bin/pg_ctl\npgdata = /srv/pg\npgport = 5433"
APPLICATIONS = {
    "postgresql": ("[app#1]\nunit = postgresql@17-main", r"\S+/postgres -D /var/lib/postgresql/17/main"),
    "pgsql": (f"[app#1]\n{PGSQL}\nsocketdir = /run/postgresql", r"\S+/postgres -D /srv/pg"),
    "nginx": ("[app#1]\nunit = nginx", r"nginx: master process"),
    "slow": ("[app#1]\nunit = slow", r"/bin/bash /srv/slow"),
    "quadlet": ("[app#1]\nunit = quadlet", r"/bin/sh /bin/work quadlet"),
    "compose": ("[container#1]\ntype = compose\nfile = /srv/compose.yaml", r"/bin/sh /bin/work composed"),
    "docker": ("[container#1]\ntype = docker\nrun_image = work:1", r"/bin/sh /bin/work docked"),
    "mail": ("[container#1]\ntype = kvm\ntimeout = 20", r"\S+qemu-system\S+ -name guest=mail"),
}
DELEGATED = {
    **{name: (f"[app#1]\nunit = {name}", f"/bin/sh /bin/deaf {name}") for name in ("dockrun", "byunit")},
    "byvalue": ("[app#1]\nunit = byvalue\ncontainers = value", "/bin/sh /bin/deaf byvalue"),
    "nameless": ("[app#1]\nunit = nameless\nuntracked = docker", "/bin/sh /bin/work nameless"),
    "stack": ("[app#1]\nunit = stack", r"/bin/sh /bin/work db", r"/bin/sh /bin/deaf web"),
    "podrun": ("[app#1]\nunit = podrun", r"/bin/sh /bin/work podrun"),
    "timer": ("[app#1]\nunit = tick.timer", r"/bin/sh /srv/work tock"),
    "socket": ("[app#1]\nunit = gate.socket", r"/bin/sh /srv/work gate"),
    "path": ("[app#1]\nunit = there.path", r"/bin/sh /srv/work there"),
    "chain": ("[app#1]\nunit = chain-c", *(f"/bin/sh /srv/work chain-{each}" for each in "abc")),
    "bound": (
        "[app#1]\nunit = bound@1",
        *(f"/bin/sh /srv/work {each}$" for each in ("bound", "bind", "held")),
    ),
    "script": (
        "[app#1]\nscript = /srv/launch\nstart = 1\nstop = 1\nuntracked = systemd-run\n"
        "[app#2]\nunit = aid\nstart = 0",
        "/bin/sh /srv/work aid",
        "/bin/sh /srv/work run",
    ),
    "own": (
        "[app#1]\nscript = /srv/own\nstart = 1\nstop = 1\nuntracked = systemctl",
        "/bin/sh /srv/work own",
    ),
    "guest": (
        "stop_timeout = 15\n[container#1]\ntype = kvm\nname = mail\n"
        "[app#1]\nscript = /srv/guest\nstart = 1\nstop = 1",
        r"\S+qemu-system\S+ -name guest=mail",
    ),
}
"""What docker, podman and systemd begin on behalf of a unit or a script.

Where systemd does not report that, the file has the line that `hbmgr check` asks for.
"""


DAEMON = "$(systemctl show --property MainPID --value opensvc-hb)"


@pytest.fixture
def site(workdir, needs_root, request):
    with ApplicationSite(request.param) as site:
        site.boot(workdir)
        yield site


@pytest.mark.timeout(3000)
@pytest.mark.parametrize("site", [DELEGATED], indirect=True, ids=["delegated"])
def test_process_spawned_by_external_process_manager_moves_with_its_service(site, source_of):
    n1, n2 = site.nodes
    site.install_tree(source_of(released.LAST))
    site.start_all()
    site.install_tree(released.TOP)
    site.all_run_on(n1, "upgrade")
    site.switch_all(n1)
    site.all_run_on(n2, "switch")
    # They were started at the same time: none may have taken the container of another one for its own.
    for name in ("nameless", "dockrun", "podrun", "byvalue"):
        others = set(n2.run("docker ps --format '{{.ID}} {{.Command}}' --no-trunc").splitlines())
        n2.run(f"hbmgr switch {name}", 200.0)
        left = set(n2.run("docker ps --format '{{.ID}} {{.Command}}' --no-trunc").splitlines())
        assert left == {line for line in others if name not in line}
        n1.run(f"hbmgr switch {name}", 200.0)
        site.all_run_on(n2, f"{name} is back")  # a unit is active before its container runs
    expect_reset()  # the guardian cannot see untracked work
    n2.run("systemd-run --unit reset sh /srv/reset")
    n2.set_isolated(True)
    site.all_run_on(n1, "all paths of n2 cut")
    print(n2.status(f"grep reset {GUARDIAN_LOG}; systemctl stop reset"))
    n2.status("systemctl reset-failed run")  # as a reset would: systemd-run refuses the name of a failed unit
    site.end_isolation(n2)
    # Without a real reset, a service whose stop was late needs an operator.
    n2.run("hbmgr retry nameless,script,own", 200.0)
    n1.run(f"kill -9 {DAEMON}")
    site.all_run_on(n1, "daemon killed")
    site.switch_all(n1)
    site.all_run_on(n2, "switch behind that")
    n2.kill()
    site.all_run_on(n1, "power cut of n2")


@pytest.mark.timeout(3000)
@pytest.mark.parametrize("site", [APPLICATIONS], indirect=True, ids=["applications"])
def test_each_application_runs_on_only_one_node_through_switches_crashes_and_reboots(site):
    n1, n2 = site.nodes
    site.start_all()
    site.switch_all(n1)
    site.all_run_on(n2, "switch")

    n2.set_isolated(True)
    site.all_run_on(n1, "all paths of n2 cut")
    site.end_isolation(n2)

    for node in (n2, n1):
        node.run("dpkg --install /today/*.deb", 300.0)
        site.all_run_on(n1, f"upgrade on {node.name}")

    with site.watch.expecting(Outcome.UNTOUCHED):
        n1.run(f"kill -9 {DAEMON}")
        site.all_run_on(n1, "daemon killed")
    all_of_it = f"{DAEMON} $(pgrep -f '^/usr/bin/python3 -m opensvc_hb.runner')"
    n1.run(f"hbmgr switch slow & sleep 3; kill -9 {all_of_it}; wait")
    n1.wait("hbmgr status --all", "n2  alive")
    site.switch_all(n1)
    site.all_run_on(n2, "killed as it switches")

    n2.kill()
    site.all_run_on(n1, "power cut of n2")
    n2.power_on()
    site.all_run_on(n1, "boot of n2")

    n1.shut_down()
    site.all_run_on(n2, "halt of n1")


@pytest.fixture
def system(workdir, needs_root):
    """The files of a single node with today's packages."""
    system = CleanSystem(workdir / "n1", "trixie", BASE_PACKAGES + PACKAGES, LABEL)
    put_debs(system.root / "today")
    write_image(system.root / "srv/image.tar", {"work": WORK, "deaf": DEAF})
    system.run(f"dpkg --install {OUR_PACKAGES}; systemctl mask {NOT_HERE}{MASK_UNITS}")
    return system


def test_quadlet_unit_starts_at_the_first_try_after_a_kill_during_its_stop(system):
    settings = "etc/containers/containers.conf.d/lab.conf"
    files = {
        settings: FILES[settings],
        "etc/containers/systemd/quadlet.container": QUADLET.replace("/bin/work", "/bin/deaf"),
        "etc/containers/systemd/other.container": QUADLET,
        # The guardian's second kill ends podman's cleanup.
        "etc/systemd/system/quadlet.service.d/no-cleanup.conf": "[Service]\nExecStopPost=\n",
        "etc/opensvc/quadlet.conf": "[DEFAULT]\nnodes = n1\n[app#1]\nunit = quadlet\n",
    }
    system.write(files)
    with SystemdNode(system, "n1") as node:
        node.run("podman import /srv/image.tar work:1; systemctl start other")
        other = node.run("podman ps --quiet")
        node.run("svcmgr -s quadlet start; systemctl stop --no-block quadlet")
        node.wait("podman inspect --format '{{.State.Status}}' systemd-quadlet", "stopping")
        node.status("systemctl kill --signal KILL quadlet")
        node.wait("systemctl is-active quadlet", "failed")
        node.run("svcmgr -s quadlet start")
        running = node.run("podman ps --quiet")
        assert len(running.split()) == 2
        assert other in running
        assert node.run("svcmgr -s quadlet start >&2; podman ps --quiet") == running


# What the guardian leaves behind if no stop has reached systemd, and the daemon's probe after that.
VERIFY_AFTER_KILL = """
import sys
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.linux.managers.unit_groups import withdraw
from opensvc_hb.linux.tracking.started_flag import set_terminated
from opensvc_hb.node.paths import root

withdraw(str(root().run), sys.argv[1:])
set_terminated(root(), "idle")
print(EmbeddedAgent(root(), "n1").verify("idle").avail.name)
"""


def test_killed_service_is_down_although_its_timer_socket_path_and_oneshot_had_no_process(system):
    units = {
        "idle.timer": "[Timer]\nOnActiveSec=1d\n",
        "idle.socket": "[Socket]\nListenStream=127.0.0.1:7777\n",
        "idle.path": "[Path]\nPathExists=/srv/absent\n",
        "once.service": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStop=/bin/mkdir /srv/stopped\n",
    }
    unit_files = {**units, "idle.service": UNITS["aid.service"]}
    system.write({f"etc/systemd/system/{name}": text for name, text in unit_files.items()})
    sections = "".join(f"[app#{number}]\nunit = {unit}\n" for number, unit in enumerate(units))
    service = f"[DEFAULT]\nnodes = n1\n{sections}"
    system.write({"etc/opensvc/idle.conf": service, "srv/verify.py": VERIFY_AFTER_KILL})
    names = " ".join(units)
    with SystemdNode(system, "n1") as node:
        node.run("svcmgr -s idle start")
        assert node.run("python3 /srv/verify.py").strip() == "UP", "a start has permitted the units again"
        assert node.run(f"python3 /srv/verify.py {names}").strip() == "DOWN"
        assert node.status(f"systemctl is-active {names}").split() == ["inactive"] * 4
        assert not (system.root / "srv/stopped").exists(), "another node may have the service"
        node.run("svcmgr -s idle start; svcmgr -s idle stop")
        assert (system.root / "srv/stopped").exists()


def test_private_docker_engine_finds_its_container_whatever_store_the_node_uses(system):
    container = "type = docker\nrun_image = work:1\nrun_command = /bin/work\nrun_args = --pull never\n"
    choose = """echo '{"features": {"containerd-snapshotter": %s}}' >/etc/docker/daemon.json"""
    with SystemdNode(system, "n1") as node:
        for name, first_store, second_store in (("new", "true", "false"), ("old", "false", "true")):
            text = f"[DEFAULT]\nnodes = n1\ndocker_data_dir = /srv/{name}\n[container#1]\n{container}"
            (system.root / f"etc/opensvc/{name}.conf").write_text(text)
            svcmgr = f"svcmgr -s {name}"
            run_once = f"{svcmgr} start >&2; {svcmgr} docker ps --quiet; {svcmgr} stop >&2"
            node.run(f"{choose % first_store}; {svcmgr} docker import /srv/image.tar work:1")
            [container_id] = node.run(run_once).split()
            assert node.run(f"{choose % second_store}; {run_once}").split() == [container_id]
