"""With 30 stacks in one service, a check ends with a result, and an isolated node is not reset."""

import pytest

from tests.lab.stacks.stack_files import PROXY, plain_stack, server, stack_files
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, SERVICE, StackHost, docker_site, wait_until_none
from tests.lab.watch import Outcome

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

PLAIN_SCRIPT = """
for folder in /opt/app*; do
    (cd $folder; docker compose up -d) &
done
wait
"""


def small_stack(name: str) -> dict[str, object]:
    application = server(name, "/files", networks=["edge"], volumes=["files:/files"])
    return {
        "services": {name: application},
        "volumes": {"files": {}},
        "networks": {"edge": {"external": True}},
    }


class ManyStacks(StackHost):
    """A proxy and its applications; each third one has a database and a network of its own."""

    def prepare(self) -> None:
        self.set_up()
        self.deploy(self.n1, {"proxy": PROXY}, {})
        names = [f"app{number}" for number in range(1, 30)]
        stacks = {name: (small_stack if index % 3 else plain_stack)(name) for index, name in enumerate(names)}
        self.n1.system.write(stack_files(stacks))
        self.n1.run(f"({PLAIN_SCRIPT}) 2>/dev/null", LIMIT_S)
        self.folders = {name: [f"{name}:/files"] for name in names}
        self.words = {name: [] for name in names}
        options = f"--ip {ADDRESS} --disk /dev/disk/by-id/scsi-data --mkfs --move-data --start --sync"
        self.n1.run(f"hbmgr add {SERVICE} --all-stacks {options} >/dev/null", LIMIT_S)
        self.find_stacks_in_service()
        self.expect_data_on(self.n1)
        self.store("first")

    def check(self) -> None:
        assert "all is well" in self.n1.run("hbmgr check", LIMIT_S)

    def isolate(self) -> None:
        self.n1.set_isolated(True)
        wait_until_none(lambda: "" if ADDRESS in self.n2.status("ip address") else "n2 has not the address")
        assert f"/srv/{SERVICE}-disk" not in self.n1.run("cat /proc/1/mountinfo")
        guardian_log = self.n1.status("cat /var/log/opensvc/guardian.log")
        print(guardian_log, self.n1.status(f"hbmgr events {SERVICE} | grep 'stop done' | tail -n 1"))
        assert "reset" not in guardian_log
        self.expect_data_on(self.n2)
        self.expect_nothing_on(self.n1)


STEPS = {
    ManyStacks.prepare: Outcome.STAYS,
    ManyStacks.check: Outcome.UNTOUCHED,
    ManyStacks.isolate: Outcome.MAY_MOVE,
}


@pytest.mark.timeout(1200)
def test_checks_end_and_an_isolated_node_is_not_reset(workdir, needs_root):
    with docker_site() as site:
        site.boot(workdir, ["data"])
        site.watch.play(ManyStacks(site), STEPS)
