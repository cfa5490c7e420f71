"""A host's compose stacks are added by the recipe of docs/3-run/docker.md, and lose nothing that they store.

They share each switch and each fault, so this is one test.
"""

import json
import re

import pytest

from tests.documented import excerpt
from tests.lab.rack import Server
from tests.lab.stacks.stack_files import FOLDERS, FURTHER_FILES, STACKS, plain_stack
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, SERVICE, StackHost, docker_site, wait_until_none
from tests.lab.watch import Outcome

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

WIKI = {"wiki": ["wiki:/files", "wiki-db:/var/lib/db"]}


def recipe_line(beginning: str) -> str:
    """Return the first command of the manual's recipe that begins in this way."""
    page = excerpt("3-run/docker.md#several-stacks-in-one-service")
    return re.search(rf"(?m)^    n1# ({re.escape(beginning)}.*)", page)[1]


class Story(StackHost):
    """What happens to the site, step by step."""

    def type(self, node: Server, beginning: str) -> str:
        return node.run(recipe_line(beginning), LIMIT_S, presses_enter=True)

    def prepare(self) -> None:
        self.set_up()
        self.n1.system.write(FURTHER_FILES)
        self.n1.run("docker network create back")
        self.deploy(self.n1, STACKS, FOLDERS)
        wait_until_none(self.missing_words)
        self.store("before-add")

    def add(self) -> None:
        proposal = self.n1.run(
            "hbmgr add one --compose /opt/tables/compose.yaml --dry-run 2>&1 || true", LIMIT_S
        )
        for reason in ("shop shares the network back with tables", "backup shares the volume tables_db"):
            assert reason in proposal
        assert "does not move" not in self.type(self.n1, f"hbmgr add {SERVICE} --ip")
        self.find_stacks_in_service()
        self.expect_data_on(self.n1)
        self.expect_protected()
        assert "nothing to do" in self.type(self.n1, f"hbmgr add {SERVICE} --ip")

    def switch(self) -> None:
        self.store("before-switch")
        self.n1.run(f"hbmgr switch {SERVICE}", LIMIT_S)
        self.expect_data_on(self.n2)
        self.expect_nothing_on(self.n1)
        self.expect_protected()

    def prune_the_spare_node(self) -> None:
        """The verdict is not green without the images, and the printed command repairs that."""
        self.store("before-prune")
        self.n1.run("docker system prune --all --volumes --force; docker volume prune --all --force", LIMIT_S)
        repair = re.search(r"hbmgr sync [\w-]+", self.n1.status("hbmgr check 2>&1", LIMIT_S))[0]
        wait_until_none(lambda: self.n1.status("hbmgr health >/dev/null && hbmgr status"))
        self.n1.run(repair, LIMIT_S, presses_enter=True)
        self.expect_protected()
        self.n2.run(f"hbmgr switch {SERVICE}", LIMIT_S)
        self.expect_data_on(self.n1)

    def update(self) -> None:
        """A new image stands for the pull. Only the updated stack is interrupted."""
        self.store("before-update")
        others = {line for line in self.start_times(self.n1) if not line.startswith("/shop-")}
        self.n1.run(
            "/root/make-image shop 2 --change 'VOLUME /var/www/uploads'; docker rm $(docker create shop sh)"
        )
        self.n1.run("cd /opt/shop; docker compose up -d", LIMIT_S)
        self.type(self.n1, "hbmgr sync")
        self.expect_data_on(self.n1)
        self.expect_protected()
        assert others <= self.start_times(self.n1)

    def join(self) -> None:
        """The cluster names a new stack behind the proxy, with the command that lets it join."""
        self.deploy(self.n1, {"wiki": plain_stack("wiki")}, WIKI)
        wait_until_none(self.missing_words)
        self.store("before-join")
        command = recipe_line(f"hbmgr add {SERVICE} --compose")
        assert command in self.n1.status("hbmgr check", LIMIT_S)
        assert "now also has wiki" in self.type(self.n1, command)
        assert "nothing to do" in self.type(self.n1, command)
        self.expect_data_on(self.n1)
        self.expect_protected()

    def add_a_volume(self) -> None:
        """A switch just after the deployment names the new volume, and the printed command rescues it."""
        blog = plain_stack("blog")
        blog["services"]["blog"]["volumes"].append("cache:/cache")
        blog["volumes"]["cache"] = {}
        self.n1.run(f"echo '{json.dumps(blog)}' >/opt/blog/compose.yaml; cd /opt/blog; docker compose up -d")
        self.n1.run("docker exec blog-blog-1 sh -c 'echo kept >/cache/note'")
        assert "blog_cache" in self.n1.run(f"hbmgr switch {SERVICE} 2>&1", LIMIT_S)
        self.expect_data_on(self.n2)
        repair = re.search(r"(hbmgr off .*?)  on n1", self.n1.status("hbmgr check", LIMIT_S))[1]
        self.n1.run(repair, LIMIT_S)
        self.expect_data_on(self.n1)
        assert self.n1.run("docker exec blog-blog-1 cat /cache/note") == "kept\n"
        self.expect_protected()

    def kill_one_stack(self) -> None:
        others = {line for line in self.start_times(self.n1) if not line.startswith("/blog-")}
        self.n1.run("docker kill blog-blog-1 blog-db-1")
        self.expect_data_on(self.n1)
        self.expect_protected()
        before_restart = self.start_times(self.n1)
        self.n1.run(f"svcmgr -s {SERVICE} restart --cluster --rid container#blog", LIMIT_S)
        self.expect_data_on(self.n1)
        assert before_restart & self.start_times(self.n1) == others
        self.expect_protected()

    def cut_power(self) -> None:
        self.store("before-cut")
        self.n1.kill()
        self.expect_data_on(self.n2)
        assert "shop:/var/www/uploads release=2" in self.ask("shop")
        self.n2.run("! hbmgr health")
        self.n1.power_on()
        self.expect_protected()
        self.expect_nothing_on(self.n1)

    def isolate(self) -> None:
        """The isolated node stops all without a reset. One stack cannot start on n1, and all others do."""
        self.store("before-isolation")
        self.n2.run(
            "cp /opt/blog/compose.yaml /opt/blog/good.yaml; echo broken >/opt/blog/compose.yaml; sync"
        )
        blog_folders = self.folders.pop("blog")
        assert self.container_pids(self.n2)
        self.n2.set_isolated(True)
        wait_until_none(lambda: "" if ADDRESS in self.n1.status("ip address") else "n1 has not the address")
        self.expect_nothing_on(self.n2)
        assert "reset" not in self.n2.status("cat /var/log/opensvc/guardian.log")
        self.expect_data_on(self.n1)
        wait_until_none(lambda: "" if "container#blog" in self.n1.status("hbmgr status") else "no finding")
        self.n1.run(
            "mv /opt/blog/good.yaml /opt/blog/compose.yaml; cd /opt/blog; docker compose up -d", LIMIT_S
        )
        self.folders["blog"] = blog_folders
        self.n2.set_isolated(False)
        self.expect_data_on(self.n1)
        self.expect_protected()

    def leave(self) -> None:
        """The stack that has left runs on with its data, without the cluster, and can join again."""
        self.store("before-leave")
        others = {line for line in self.start_times(self.n1) if not line.startswith("/wiki-")}
        command = recipe_line(f"hbmgr remove {SERVICE} --compose")
        self.type(self.n1, command)
        assert self.start_times(self.n1) == others
        assert "nothing to do" in self.type(self.n1, command)
        assert "wiki" not in self.n1.run("cat /proc/1/mountinfo") + self.n2.run(
            f"cat /etc/opensvc/{SERVICE}.env"
        )
        self.n1.run("cd /opt/wiki; docker compose up -d --force-recreate", LIMIT_S)
        wait_until_none(self.missing_words)
        self.store("after-leave")
        self.n1.run(f"hbmgr add {SERVICE} --all-stacks --move-data --start --sync", LIMIT_S)
        self.expect_protected()
        assert others <= self.start_times(self.n1)

    def end_docker(self) -> None:
        """A stop of the engine is an order, and a switch needs no engine."""
        self.n1.run("systemctl start docker.socket; systemctl stop docker.service", LIMIT_S)
        self.n1.wait(f"hbmgr events {SERVICE}", "is stopped by hand (docker daemon")
        assert self.n1.run("hbmgr check >/dev/null; pgrep -c dockerd; true", LIMIT_S).strip() == "0"
        self.n1.run("systemctl stop docker.socket", LIMIT_S)
        self.n1.run(f"hbmgr switch {SERVICE}", LIMIT_S)
        self.expect_data_on(self.n2)
        self.n1.run("systemctl start docker.service", LIMIT_S)
        self.expect_nothing_on(self.n1)
        self.expect_protected()

    def remove(self) -> None:
        """The commands that `remove` prints bring the data back without the cluster."""
        self.store("before-remove")
        mounts = re.findall(r"(?m)^    (mount .*)", self.n2.run(f"hbmgr remove {SERVICE}", LIMIT_S))
        self.expect_nothing_on(self.n2)
        starts = [f"cd /opt/{name}; docker compose --progress quiet up -d" for name in (*STACKS, "wiki")]
        self.n2.run("\n".join([*mounts, *starts]), LIMIT_S)
        self.address = "192.0.2.2"


STEPS = {
    Story.prepare: Outcome.STAYS,
    Story.add: Outcome.STAYS,
    Story.switch: Outcome.MAY_MOVE,
    Story.prune_the_spare_node: Outcome.MAY_MOVE,
    Story.update: Outcome.STAYS,
    Story.join: Outcome.UNTOUCHED,
    Story.add_a_volume: Outcome.MAY_MOVE,
    Story.kill_one_stack: Outcome.STAYS,
    Story.cut_power: Outcome.MAY_MOVE,
    Story.isolate: Outcome.MAY_MOVE,
    Story.leave: Outcome.STAYS,
    Story.end_docker: Outcome.MAY_MOVE,
    Story.remove: Outcome.STAYS,
}


@pytest.mark.timeout(2400)
def test_stacks_of_one_host_keep_all_that_they_have_acknowledged(workdir, needs_root):
    """The verdict is green before each fault that is survived, and not green while a node is unfit."""
    with docker_site() as site:
        site.boot(workdir, ["data"])
        site.watch.play(Story(site), STEPS)
