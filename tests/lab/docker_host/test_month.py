"""A self-hoster's month after `hbmgr add --docker`, with only docker's commands. Then come rarer faults.

The steps share one site. MONTH_STEPS="update cut_power" runs only these after the first two.
On a busy machine, MONTH_TIMEOUT=20 gives an isolated node more time than the default heartbeat timeout.
"""

import os
import re

import pytest

from tests.lab.docker_host.registry import HOST
from tests.lab.docker_host.whole_host import (
    DISK,
    SOCKET,
    STACKS_DIR,
    WholeHost,
    app,
    database_stack,
    recipe_line,
    web_stack,
)
from tests.lab.stacks.stack_files import EDGE
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, SERVICE, docker_site, wait_until_none
from tests.lab.watch import Outcome
from tests.waiting import poll

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

# It borrows the node's docker client. As it has no restart policy, docker alone would not start it again.
MANAGER = {"services": {"manager": app("manager", volumes=[SOCKET, "/:/node:ro"], restart="no")}}
AS_MANAGER = "docker exec manager-manager-1 chroot /node"
VPN = {
    "services": {
        "vpn": app("vpn", "/state", networks=["edge"], volumes=["/state"], cap_add=["NET_ADMIN"]),
        "loader": app(
            "loader",
            "/files",
            network_mode="service:vpn",
            volumes=["./files:/files"],
            environment={"PORT": "81"},
        ),
    },
    "networks": EDGE,
}


class Month(WholeHost):
    """What happens to the site. Each step ends with a running service and both nodes up."""

    def prepare(self) -> None:
        timeout = f"--timeout {os.environ['MONTH_TIMEOUT']}" if "MONTH_TIMEOUT" in os.environ else ""
        self.set_up_with_proxy(timeout)
        self.registry.publish("blog", 1)
        self.up("blog", database_stack("blog", "blog"), {"blog": ["blog:/files", "blog-db:/var/lib/db"]})
        self.up("manager", MANAGER, {})
        wait_until_none(self.missing_words)
        self.store("before-add")

    def add(self) -> None:
        """A container on the spare node stops the command. Then Enter accepts each proposal."""
        self.n2.run("tar -C /usr -c bin/busybox | docker import - own >/dev/null")
        self.n2.run("docker run --detach --init --network none --name printer own /bin/busybox sleep 999")
        refusal = self.n1.run(f"! hbmgr add {SERVICE} --docker --disk {DISK} --mkfs --yes 2>&1", LIMIT_S)
        assert "n2: it runs containers of its own (printer)" in refusal
        self.n2.run("docker rm --force printer")
        output = self.n1.run(recipe_line(f"hbmgr add {SERVICE}"), LIMIT_S, presses_enter=True)
        assert "The other nodes cannot run docker any more" in output
        assert "warning" not in output
        self.find_stacks_in_service()
        self.expect_data()
        self.expect_green()
        assert "nothing to do" in self.n1.run(f"hbmgr add {SERVICE} --docker", LIMIT_S)

    def use_the_spare_node(self) -> None:
        self.spare.run("! docker ps; systemctl restart containerd docker.socket docker; ! docker ps")
        self.spare.run("dpkg-reconfigure containerd docker.io", LIMIT_S)
        self.expect_nothing_on(self.spare)

    # -- the month --------------------------------------------------------------------------------

    def update(self) -> None:
        self.registry.publish("blog", 2)
        self.compose("blog", "pull")
        self.compose("blog")
        self.releases["blog"] = 2

    def deploy_more(self) -> None:
        """A new stack with a sidecar; a new volume and a profile in an old one."""
        self.up("vpn", VPN, {"vpn": ["vpn:/state"], "vpn:81": ["loader:/files"]})
        blog = database_stack("blog", "blog")
        search = app("search", "/index", networks=["edge"], volumes=["index:/index"], profiles=["search"])
        blog["services"]["search"] = search
        blog["volumes"]["index"] = {}
        self.write("blog", blog)
        self.compose("blog", "--profile search up --detach")
        self.expect_folders({"search": ["search:/index"]})
        self.expect_data()
        self.expect_green()

    def cut_power(self) -> None:
        self.active.run(f"sync --file-system {STACKS_DIR}")  # the kernel does that within half a minute
        self.store("before-cut")
        self.take_over_after_power_cut()
        self.expect_data()
        self.expect_green()

    def let_containers_deploy(self) -> None:
        """Through the socket, an updater replaces a container, and a manager starts a new stack."""
        self.registry.publish("blog", 3)
        compose = f"{AS_MANAGER} docker compose --progress quiet --project-directory {STACKS_DIR}"
        self.active.run(f"{compose}/blog up --detach --pull always blog", LIMIT_S)
        self.releases["blog"] = 3
        self.write("wiki", web_stack("wiki"))
        self.active.run(f"{compose}/wiki up --detach", LIMIT_S)
        self.expect_folders({"wiki": ["wiki:/files"]})
        self.expect_data()

    def pull_from_git(self) -> None:
        """The new compose file reads a file beside the stacks."""
        self.active.run(f"echo ZONE=north >{STACKS_DIR}/common.env")
        self.up("notes", web_stack("notes", env_file="../common.env"), {"notes": ["notes:/files"]})
        self.expect_data()

    def lose_the_network(self) -> None:
        self.store("before-isolation")
        self.isolate()

    def back_up_and_prune(self) -> None:
        """A stack that a backup has stopped stays so, also after a switch, and is no finding."""
        self.store("before-backup")
        self.active.run("docker system prune --all --force", LIMIT_S)
        self.compose("blog", "--profile search stop")
        stopped = {host: self.folders.pop(host) for host in ("blog", "search") if host in self.folders}
        releases, self.releases = self.releases, {}
        self.active.run("hbmgr check", LIMIT_S)
        self.switch()
        self.expect_green()
        assert "blog" not in self.active.run("docker ps")
        self.compose("blog", "--profile search start")
        self.folders.update(stopped)
        self.releases = releases
        self.expect_data()

    # -- faults of the engine and of containers ---------------------------------------------------

    def restart_docker(self) -> None:
        self.active.run("systemctl restart docker", LIMIT_S)
        self.compose("manager")  # as without the cluster, it needs that for lack of a policy
        self.expect_data()
        start_times = self.start_times(self.active)
        self.active.run("systemctl kill --kill-whom main --signal KILL docker")

        def is_each_restarted() -> bool:
            count = len(self.active.status("docker ps --quiet", LIMIT_S).split())
            return count == len(start_times) and not self.start_times(self.active) & start_times

        assert poll(is_each_restarted, LIMIT_S, pause_s=2.0)
        self.expect_data()
        self.expect_green()
        self.expect_nothing_on(self.spare)

    def break_docker(self) -> None:
        """Dockerd dies, and cannot start again. Its containers run on until the service leaves."""
        self.store("before-break")
        self.active.run(
            "echo broken >/etc/docker/daemon.json; systemctl kill --kill-whom main --signal KILL docker"
        )
        self.expect_move()
        self.expect_nothing_on(self.spare)
        self.set_daemon_json(self.spare)
        self.spare.run(f"hbmgr retry {SERVICE}", LIMIT_S)
        self.expect_green()

    def use_live_restore(self) -> None:
        """The setting is found on one node only. Containers that outlive docker's stop still end."""
        self.set_daemon_json(self.active, **{"live-restore": True})
        self.active.run("systemctl reload docker")
        self.expect_finding("/etc/docker/daemon.json", f"hbmgr sync {SERVICE}")
        self.active.run(f"hbmgr sync {SERVICE} --yes", LIMIT_S)
        self.store("before-live-restore")
        self.switch()
        start_times = self.start_times(self.active)
        self.active.run("systemctl restart docker", LIMIT_S)
        self.expect_green()
        assert self.start_times(self.active) == start_times
        self.set_daemon_json(self.active, **{"live-restore": False})
        self.active.run(f"systemctl reload docker; hbmgr sync {SERVICE} --yes", LIMIT_S)

    def freeze_our_daemon(self) -> None:
        """If dockerd and our daemon both hang, the guardian ends the containers."""
        self.store("before-freeze")
        self.active.run("systemctl kill --kill-whom main --signal STOP docker")
        self.active.run("kill -STOP $(systemctl show --value --property MainPID opensvc-hb)")
        wait_until_none(lambda: "" if ADDRESS in self.spare.status("ip address") else "no takeover")
        self.expect_nothing_on(self.active)
        assert not self.active.resets()
        self.take_over_after_power_cut()  # a daemon that goes on would report its stall for a long time
        self.expect_data()
        self.expect_green()

    def let_containers_fail(self) -> None:
        check = {"test": ["CMD", "test", "-e", "/missing"], "interval": "2s", "retries": 1}
        services = {"sick": app("sick", healthcheck=check), "loop": app("loop", command=["test", ""])}
        self.up("bad", {"services": services}, {})
        self.expect_finding("bad-sick-1 is unhealthy", "bad-loop-1 keeps exiting")
        self.down("bad")
        self.expect_green()
        self.expect_data()

    def need_things_outside(self) -> None:
        """Each is found. After a move in spite of that, no container begins with an empty folder."""
        self.active.run("mkdir -p /srv/photos /srv/albums; mknod /dev/stick c 1 3")
        stack = web_stack("photos", volumes=["/srv/photos:/files", "albums:/albums"])
        stack["volumes"] = {"albums": {"driver_opts": {"type": "none", "o": "bind", "device": "/srv/albums"}}}
        own_address = f"192.0.2.{self.active.name[1:]}"
        stack["services"]["radio"] = app("radio", devices=["/dev/stick"], ports=[f"{own_address}:82:80"])
        self.up("photos", stack, {"photos": ["photos:/files"]})
        self.expect_finding("/srv/photos", "/srv/albums", "hbmgr move-data", "/dev/stick", own_address)
        self.store("outside")
        folders = self.folders.pop("photos")
        self.active.run("docker rm --force photos-radio-1")
        self.active.run(f"hbmgr switch {SERVICE} || true", LIMIT_S)
        self.expect_move()
        self.expect_finding("photos-photos-1 is not started, because this node lacks")
        self.active.run("test ! -e /srv/photos; test ! -L /srv/photos")
        self.switch()
        self.active.run(f"hbmgr move-data {SERVICE} /srv/photos /srv/albums --yes", LIMIT_S)
        self.folders["photos"] = folders
        self.expect_data()
        self.active.run("hbmgr check", LIMIT_S)

    def cut_power_at_a_pull(self) -> None:
        """First just after a pull, then during one. Either the image is whole, or the status says so."""
        for release, is_during in ((1, False), (2, True)):
            self.registry.publish("shop", release, holds_last_layer=is_during)
            pull = f"docker pull {HOST}/shop"
            if is_during:
                self.active.run(f"{pull} >/root/pull 2>&1 &")
                self.active.wait("cat /root/pull", "Pull complete")
            else:
                self.active.run(pull, LIMIT_S)
            self.active.run(f"cd {STACKS_DIR}; date >note; sync note")  # the journal commits empty files
            self.take_over_after_power_cut()
            self.registry.release_layers()
            self.active.run(pull, LIMIT_S)
            read_release = f"docker run --rm --network none {HOST}/shop cat /release"
            if self.active.status(read_release) != str(release):
                status = self.expect_finding("is damaged")
                self.active.run(f"{re.search(r'(docker rmi .*?) and pull', status)[1]}; {pull}", LIMIT_S)
                assert self.active.status(read_release) == str(release)
            self.expect_data()
            self.expect_green()

    # -- many stacks, and the way back ------------------------------------------------------------

    def grow(self) -> None:
        self.deploy_many_stacks()

    def compare_starts(self) -> None:
        """An isolation and a power cut with all stacks. `bench.py docker` judges the times."""
        print("MEASURED after an isolation:", self.time_isolation())
        print("MEASURED after a power cut:", self.time_power_cut())

    def remove(self) -> None:
        self.store("before-remove")
        self.active.run(recipe_line(f"hbmgr remove {SERVICE}"), LIMIT_S, presses_enter=True)
        self.address = f"192.0.2.{self.active.number}"
        wait_until_none(self.missing_words)
        assert f"{SERVICE}-disk" not in self.active.run("findmnt")
        assert "manager-manager-1" in self.active.run("docker ps")
        self.active.shut_down()
        self.active.power_on()
        wait_until_none(self.missing_words)
        self.spare.run("systemctl start docker; docker ps", LIMIT_S)


STEPS = {
    Month.prepare: Outcome.STAYS,
    Month.add: Outcome.STAYS,
    Month.use_the_spare_node: Outcome.UNTOUCHED,
    Month.update: Outcome.STAYS,
    Month.deploy_more: Outcome.STAYS,
    Month.cut_power: Outcome.MAY_MOVE,
    Month.let_containers_deploy: Outcome.STAYS,
    Month.pull_from_git: Outcome.UNTOUCHED,
    Month.lose_the_network: Outcome.MAY_MOVE,
    Month.back_up_and_prune: Outcome.MAY_MOVE,
    Month.restart_docker: Outcome.STAYS,
    Month.break_docker: Outcome.MAY_MOVE,
    Month.use_live_restore: Outcome.MAY_MOVE,
    Month.freeze_our_daemon: Outcome.MAY_MOVE,
    Month.let_containers_fail: Outcome.UNTOUCHED,
    Month.need_things_outside: Outcome.MAY_MOVE,
    Month.cut_power_at_a_pull: Outcome.MAY_MOVE,
    Month.grow: Outcome.STAYS,
    Month.compare_starts: Outcome.MAY_MOVE,
    Month.remove: Outcome.STAYS,
}


@pytest.mark.timeout(2400)
def test_client_finds_all_data_and_the_newest_releases(workdir, needs_root):
    names = [step.__name__ for step in STEPS]
    chosen = {*names[:2], *(os.environ.get("MONTH_STEPS", "").split() or names)}
    assert chosen <= set(names)
    with docker_site() as site:
        site.boot(workdir, ["data"])
        site.watch.play(Month(site), {step: STEPS[step] for step in STEPS if step.__name__ in chosen})
