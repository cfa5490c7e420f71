"""What belongs to a service moves with it, and nothing else is touched: on real systemd and docker."""

import shutil

import pytest

from tests.lab.resources.application_site import FILES, GUARDIAN_LOG, ApplicationSite

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

DOCKER = "[Unit]\nRequires=docker.service\nAfter=docker.service\n"
WORK = "[Service]\nExecStart=/srv/work {}\n"
COMPOSE = (
    DOCKER + "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
    "ExecStart=/usr/bin/docker compose -p {0} -f /opt/{0}.yaml up -d\n"
)
STACK = "services: {{app: {{image: 'work:1', command: /bin/{1} {0}, restart: always}}}}\n"
UNITS = {
    "keeper.service": WORK.format("keeper") + "[Install]\nWantedBy=multi-user.target\n",
    "web.service": DOCKER
    + "[Service]\nExecStart=/usr/bin/docker run --rm --name web --link redis work:1 /bin/work web",
    "app.service": "[Unit]\nRequires=workers.target keeper.service common.service\n"
    "RequiresMountsFor=/mnt/nas\n[Service]\nExecStart=/srv/slow\nTimeoutStopSec=4\n",
    "workers.target": "[Unit]\nRequires=queue.service\n",
    "queue.service": WORK.format("queue") + "Restart=always\nRestartSec=1\n",
    "aside.service": WORK.format("aside") + "[Install]\nRequiredBy=app.service\n",
    "common.service": WORK.format("common"),
    "late.service": WORK.format("late"),
    "shop.service": COMPOSE.format("shop"),
    "wiki.service": COMPOSE.format("wiki"),
}
SERVICES = {
    "web": ("[app#1]\nunit = web", "/bin/sh /bin/work web"),
    "app": ("[app#1]\nunit = app", *(f"/bin/sh /srv/work {each}" for each in ("queue", "aside", "common"))),
    "shop": ("[app#1]\nunit = shop", "/bin/sh /bin/deaf shop"),
    "wiki": ("[app#1]\nunit = wiki", "/bin/sh /bin/work wiki"),
    "poll": ("[app#1]\ntype = simple\nstart = /srv/work poll", "/bin/sh /srv/work poll"),
}
MORE = {
    **{f"etc/systemd/system/{name}": text for name, text in UNITS.items()},
    "opt/shop.yaml": STACK.format("shop", "deaf"),
    "opt/wiki.yaml": STACK.format("wiki", "work"),
    "etc/fstab": "nas /mnt/nas ramfs noauto 0 0\n",
    "etc/opensvc/hb/conf.d/quick.conf": "[hb]\nstatus_interval = 5\n",
}
PREPARE = """
docker load --input /srv/work.tar; systemctl enable aside; systemctl enable --now keeper
docker run -d --restart=always --name redis work:1 /bin/work redis
"""
BYSTANDERS = """
docker inspect -f '{{.State.Pid}} {{.HostConfig.RestartPolicy.Name}}' redis
systemctl show --value -p MainPID,DropInPaths keeper
"""
POLICY = "docker inspect -f '{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}' shop-app-1"


@pytest.fixture
def site(workdir, needs_root):
    """Both nodes, off."""
    with ApplicationSite(SERVICES, {**FILES, **MORE}) as site:
        site.boot(workdir)
        yield site


@pytest.mark.timeout(3000)
def test_systemd_units_and_containers_not_in_service_file_are_untouched_by_failover(site):
    n1, n2 = site.nodes
    # Each import makes an image with an ID of its own, and `hbmgr check` would warn of that difference.
    n1.run("docker import /srv/image.tar work:1 && docker save --output /srv/work.tar work:1")
    shutil.copy(n1.system.root / "srv/work.tar", n2.system.root / "srv")
    for node in site.nodes:
        node.run(PREPARE)
    before = [node.run(BYSTANDERS) for node in site.nodes]
    site.start_all()
    n1.wait("hbmgr check", "all is well")
    site.switch_all(n1)
    site.all_run_on(n2, "switch")

    n1.run("docker start wiki-app-1")
    n1.wait("hbmgr status --all", "runs on this node, and")
    n1.run("docker stop wiki-app-1")
    n1.wait("hbmgr status", "all is well")
    assert all(overlap.startswith("wiki:") for overlap in site.watch.take_overlaps())

    wiki = n2.run("docker ps -q --filter name=wiki")
    n2.run(
        "kill -9 $(docker inspect -f '{{.State.Pid}}' shop-app-1) $(systemctl show --value -p MainPID queue)"
    )
    n2.wait("hbmgr events shop", "restart 1/2")
    site.all_run_on(n2, "two programs killed")
    assert n2.run("docker ps -q --filter name=wiki") == wiki

    n2.run(
        "hbmgr hold shop; docker compose -p shop -f /opt/shop.yaml up -d -t 1 --force-recreate; hbmgr on shop"
    )
    n2.wait(POLICY, "running no")
    n2.run("systemctl add-wants app.service late; systemctl start late")
    n2.wait("systemctl show -p DropInPaths late", "zz-opensvc-hb.conf")
    n2.set_isolated(True)
    site.all_run_on(n1, "all paths of n2 cut")
    assert "reset" not in n2.run(f"cat {GUARDIAN_LOG}").replace("reset: ", "")
    assert n2.status("pgrep -f '^/bin/sh /srv/work late'") == ""
    assert [node.run(BYSTANDERS) for node in site.nodes] == before
