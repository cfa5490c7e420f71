"""Debian's newest docker with containerd's store, on a host that also has a proxy, units and a backup job."""

import re

import pytest

from tests.lab.docker_host.whole_host import STACKS_DIR, WholeHost, database_stack, recipe_line, web_stack
from tests.lab.rack import Server
from tests.lab.server_site import Site
from tests.lab.stacks.stack_host import LIMIT_S, PACKAGES, SERVICE, wait_until_none
from tests.lab.watch import Outcome

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

# The lists of unstable expire after a week, and a package cache may have older ones.
NEWEST = """
apt-get update -qq; apt-get install -qq --no-install-recommends nginx; rm -f /etc/nginx/sites-enabled/default
grep -m1 ' trixie ' /etc/apt/sources.list |
    sed 's/trixie/sid/; s/^deb/deb [check-valid-until=no]/' >/etc/apt/sources.list.d/sid.list
echo 'APT::Default-Release "trixie";' >/etc/apt/apt.conf.d/release; apt-get update -qq
engine="docker.io/sid docker-cli/sid docker-compose/sid containerd/sid runc/sid"
apt-get install -qq --no-install-recommends $engine
"""
BACKUP = f"rsync -a --delete {STACKS_DIR}/ /var/backups/stacks/"
RUN_JOB = "cut -d ' ' -f 3- /etc/cron.d/backup | sh"
WIKI_UNIT = f"""\
[Unit]
PartOf=docker.service
After=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
WorkingDirectory={STACKS_DIR}/wiki
ExecStart=/usr/bin/docker compose up --detach
ExecStop=/usr/bin/docker compose down
[Install]
WantedBy=multi-user.target
"""
HOST_FILES = {
    "etc/cron.d/backup": f"@daily root {BACKUP}\n",
    "etc/systemd/system/wiki.service": WIKI_UNIT,
    "etc/nginx/conf.d/front.conf": "server { listen 8002; location / { proxy_pass http://127.0.0.1:80; } }",
    "etc/letsencrypt/cert.pem": "january",
    "etc/unrelated.conf": "only on n1",
}


class Story(WholeHost):
    """What happens to the site, in this order."""

    def set_daemon_json(self, node: Server, **more: object) -> None:
        super().set_daemon_json(node, features={"containerd-snapshotter": True}, **more)

    def prepare(self) -> None:
        self.set_up_with_proxy("--timeout 20")
        assert "snapshotter" in self.n1.run("docker info --format '{{.ServerVersion}} {{.DriverStatus}}'")
        self.n1.system.write(HOST_FILES)
        self.up("blog", database_stack("blog"), {"blog": ["blog:/files", "blog-db:/var/lib/db"]})
        self.up("wiki", web_stack("wiki"), {"wiki": ["wiki:/files"]})
        self.n1.run(
            "install -d -o daemon /srv/owned; systemctl enable --now wiki; systemctl restart nginx", LIMIT_S
        )
        mounts = ["/etc/docker/volumes:/files", "/etc/letsencrypt:/tls:ro", "/srv/owned/queue:/queue"]
        self.up("mail", web_stack("mail", volumes=mounts), {"mail": ["mail:/files"]})
        wait_until_none(self.missing_words)
        self.store("before-add")

    def add(self) -> None:
        """Enter takes both units. The line that `add` prints for the job ends its warning."""
        output = self.n1.run(recipe_line(f"hbmgr add {SERVICE}"), LIMIT_S, presses_enter=True)
        self.find_stacks_in_service()
        self.expect_data()
        self.n2.run(f"test ! -e {STACKS_DIR}; test $(stat --format %U /srv/owned) = daemon")
        self.expect_finding("/etc/cron.d/backup")
        self.n1.run("hbmgr status")
        line = re.search("Write (@daily.*) as its line", " ".join(output.split()))[1]
        self.n1.system.write({"etc/cron.d/backup": f"{line}\n", "etc/letsencrypt/cert.pem": "april"})
        self.expect_finding("/etc/letsencrypt/cert.pem")
        self.n1.run(
            f"hbmgr sync {SERVICE}; {RUN_JOB}; runuser -u nobody -- hbmgr status {SERVICE} --here", LIMIT_S
        )
        self.expect_green()
        assert "create /etc/docker/volumes" not in output, "data are no settings"
        self.n1.run(f"grep -m1 'stopped in' /var/log/opensvc/{SERVICE}.log | grep APP")  # before docker
        assert re.findall(r"(?m)^  files: (.*\w)", output) == ["/etc/hardware, /etc/unrelated.conf"]

    def cut_power(self) -> None:
        self.n1.run("docker kill --signal WINCH blog-blog-1")  # docker notes any signal as a person's stop
        self.n1.run(f"sync --file-system {STACKS_DIR}")
        self.take_over_after_power_cut()
        assert self.n1.run(f"{BACKUP} || true; {RUN_JOB}; find /var/backups/stacks -name compose.yaml")
        self.expect_data()
        assert self.n2.run(f"{RUN_JOB}; find /var/backups/stacks -name compose.yaml")
        assert self.n2.run("docker exec mail-mail-1 cat /tls/cert.pem") == "april"
        assert "before-add" in self.ask("wiki", port=8002)
        self.expect_green()

    def return_after_an_isolation(self) -> None:
        """The stack's new bridge gets the addresses for which the isolated node still has rules."""
        self.isolate()
        self.compose("blog", "down")
        self.compose("blog")
        self.switch()

    def remove(self) -> None:
        """The command is killed when no node has the service any more."""
        self.active.run(
            f"hbmgr remove {SERVICE} --yes & "
            f"while kill -0 $! && test -e /etc/opensvc/{SERVICE}.env; do sleep 0.05; done; kill -KILL $!",
            LIMIT_S,
        )
        self.active.run(f"hbmgr remove {SERVICE} --yes", LIMIT_S)
        self.address = f"192.0.2.{self.active.number}"
        self.client.wait_for(
            lambda: "before-add" in self.ask("wiki", port=8002), "nginx passes it on", LIMIT_S
        )


STEPS = {
    Story.prepare: Outcome.STAYS,
    Story.add: Outcome.STAYS,
    Story.cut_power: Outcome.MAY_MOVE,
    Story.return_after_an_isolation: Outcome.MAY_MOVE,
    Story.remove: Outcome.STAYS,
}


@pytest.mark.timeout(1200)
def test_what_lives_around_docker_moves_with_it(workdir, needs_root):
    with Site("docker-host", PACKAGES, NEWEST) as site:
        site.boot(workdir, ["data"])
        site.watch.play(Story(site), STEPS)
