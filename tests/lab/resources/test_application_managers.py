"""What the real systemd, docker and compose do with a service, next to the nodes' own project and units."""

import pytest

from tests.lab.resources.application_site import FILES, ApplicationSite

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

ONESHOT = "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
UNITS = {
    "shop": f"""{ONESHOT}User=app
Group=docker
WorkingDirectory=/opt/stacks/shop
EnvironmentFile=/etc/default/shop
ExecStart=/bin/true ; /usr/bin/docker compose up -d""",
    "game": """[Service]
ExecStart=/usr/bin/docker run --rm --network none -v /srv:/srv --name %N work:1 /bin/sh /srv/saver
TimeoutStopSec=1""",
    "db": f"{ONESHOT}ExecStart=/usr/bin/su - app -c 'setsid /srv/work db &'\nExecStop=/bin/false",
    "report": "[Unit]\nRequires=game.service\n[Service]\nExecStart=/srv/work report",
}
SHOP = """services:
  db: {image: 'work:1', network_mode: none, restart: always, command: /bin/work shop-db}
  web:
    image: work:1
    network_mode: none
    restart: always
    volumes: ['/srv:/srv']
    command: [sh, -c, '[ -e /srv/tried ] && exec /bin/work shop-web; : >/srv/tried; exit 1']
"""
SAVER = """trap 'echo signal >>/srv/game.log; asked=1' TERM
: >/srv/game.log
until [ "$asked" ]; do sleep 1 & wait $!; done
for second in 1 2 3 4 5; do sleep 1 & wait $!; done
echo saved >>/srv/game.log
"""
PROXY = "services: {proxy: {image: 'work:1', network_mode: none, restart: always, command: /bin/work proxy}}"
SITE_FILES = {
    **FILES,
    **{f"etc/systemd/system/{name}.service": f"{text}\n" for name, text in UNITS.items()},
    "etc/default/shop": 'COMPOSE_FILE = "in use/shop.yml"\n',
    "opt/stacks/compose.yaml": PROXY,
    "opt/stacks/shop/NOT_MOUNTED": "",
    "srv/shop/in use/shop.yml": SHOP,
    "srv/saver": SAVER,
}
SERVICES = {
    "shop": (
        "[fs#1]\ntype = bind\ndev = /srv/shop\nmnt = /opt/stacks/shop\n[app#1]\nunit = shop",
        "/bin/sh /bin/work shop-db",
        "/bin/sh /bin/work shop-web",
    ),
    "game": ("[app#1]\nunit = game", "/bin/sh /srv/saver"),
    "db": ("[app#1]\nunit = db\nuntracked = su", "/bin/sh /srv/work db"),
}
STATE_OF = "docker inspect -f '{{.State.Status}} {{.State.StartedAt}} {{.HostConfig.RestartPolicy.Name}}'"


@pytest.fixture
def site(workdir, needs_root):
    """Both nodes, each with a compose project of its own."""
    with ApplicationSite(SERVICES, SITE_FILES) as site:
        site.boot(workdir)
        site.run_on_both("docker import /srv/image.tar work:1; cd /opt/stacks; docker compose up -d")
        yield site


@pytest.mark.timeout(1500)
def test_services_start_and_stop_as_under_their_own_managers_and_spare_the_bystanders(site):
    n1, n2 = site.nodes
    proxies = [node.run(f"{STATE_OF} stacks-proxy-1") for node in site.nodes]
    site.start_all()

    database = n1.run(f"{STATE_OF} inuse-db-1")
    assert database.endswith(" no\n")
    n1.run("docker kill inuse-web-1")
    n1.wait("cat /var/log/opensvc/shop.log", "app#1 restarted")
    assert n1.run(f"{STATE_OF} inuse-db-1") == database

    assert "node_units = report.service" in n1.status("systemctl start report; hbmgr check 2>&1")
    n2.run("systemctl revert game")
    n2.wait("systemctl show --property DropInPaths game", "opensvc-hb")

    n1.run("hbmgr switch shop; hbmgr switch game", 200.0)
    assert n1.run("cat /srv/game.log").split() == ["signal", "saved"]

    assert "may still run" in n1.run("! hbmgr switch db 2>&1")
    n1.run("systemctl reset-failed; systemctl restart opensvc-hb")
    n1.wait("hbmgr status | grep '^db '", "STOP_FAILED")
    (database_pid,) = n1.run("pgrep -f '^/bin/sh /srv/work db' --parent 1").split()
    n1.run(f"kill -TERM -{database_pid}")
    n1.wait("pgrep -f '^/bin/sh /srv/work db' || echo ended", "ended")
    n1.run("hbmgr retry db")

    assert [node.run(f"{STATE_OF} stacks-proxy-1") for node in site.nodes] == proxies
