"""Two nodes with systemd that run many services of one kind, each with an address, and are left alone."""

from dataclasses import dataclass

from tests.bench.faults.setups import CIB_PATH, Ours, PacemakerSetup, Setup, corosync_conf
from tests.bench.faults.site import CABLES, HEARTBEAT_DISK, READY_LIMIT_S, USERS_CABLE, Site, wait, write
from tests.bench.pacemaker import CIB, OPTION, Pacemaker

PROGRAM = "/usr/local/bin/nap"
UNIT = f"[Service]\nExecStart={PROGRAM} infinity\n"
_SCRIPT = f"""\
#!/bin/sh
daemon="start-stop-daemon --quiet --pidfile /run/${{0##*/}}.pid --exec {PROGRAM}"
case $1 in
start) $daemon --start --oknodo --background --make-pidfile -- infinity ;;
stop) $daemon --stop --oknodo --remove-pidfile --retry 5 ;;
status) read -r pid </run/${{0##*/}}.pid && kill -0 "$pid" || exit 3 ;;
esac
"""
# The root of a node is an overlay, on which docker cannot keep its own overlays.
_START_DOCKER = f"""
mkdir -p /var/lib/docker; mount -t tmpfs docker /var/lib/docker; systemctl start docker
tar --create --dereference --mtime=@0 {PROGRAM} $(ldd {PROGRAM} | grep -o '/[^ ]*') | docker import - nap:1
"""
START_LIMIT_S = 600.0  # Pacemaker starts few resources at a time
_SERVICE = """\
[DEFAULT]
service_type = PRD
nodes = n1 n2
[hb#0]
type = OpenHA
[ip#1]
ipname = {address}
ipdev = {cable}
{section}
"""


@dataclass(frozen=True)
class Kind:
    """One kind of service; `{name}` stands for the service's name."""

    case: str  # its name in the table
    section: str  # in our file
    agent: str  # Pacemaker's attributes of the resource
    parameters: tuple[tuple[str, str], ...] = ()  # for that resource agent
    preparation: str = "true"


KINDS = {
    "unit": Kind("units", "[app#1]\nunit = {name}", 'class="systemd" type="{name}"'),
    "script": Kind(
        "start scripts",
        "[app#1]\nscript = /etc/init.d/{name}\nstart = 1\nstop = 1\ncheck = 1",
        'class="lsb" type="{name}"',
    ),
    "container": Kind(
        "containers",
        f"[container#1]\ntype = docker\ncontainer_name = {{name}}\nimage = nap:1\nrun_args = --network=host\n"
        f"command = {PROGRAM} infinity",
        'class="ocf" provider="heartbeat" type="docker"',
        (("image", "nap:1"), ("run_opts", "--network=host"), ("run_cmd", f"{PROGRAM} infinity")),
        _START_DOCKER,
    ),
}


def begin(site: Site, setup: Setup, kind: Kind, count: int) -> None:
    """Return when n1 runs all services."""
    addresses = {f"s{number}": site.address_on(100 + number, USERS_CABLE) for number in range(count)}
    for node in site.nodes:
        for name in addresses:
            if kind is KINDS["script"]:
                write(node.system, f"/etc/init.d/{name}", _SCRIPT, 0o755)
            elif kind is KINDS["unit"]:
                write(node.system, f"/etc/systemd/system/{name}.service", UNIT)
    site.run_on_both(f"cp /usr/bin/sleep {PROGRAM}; systemctl daemon-reload; {kind.preparation}")
    if isinstance(setup, Ours):
        _begin_ours(site, setup.timeout_s, kind, addresses)
    else:
        _begin_pacemaker(site, kind, addresses)
    wait(lambda: running_count(site) == count, f"{setup.column} runs all services on n1", START_LIMIT_S)


def running_count(site: Site) -> int:
    return int(site.n1.status("pgrep --count --exact nap"))


def _begin_ours(site: Site, timeout_s: float, kind: Kind, addresses: dict[str, str]) -> None:
    links = f"n1 dio {HEARTBEAT_DISK} 0 {timeout_s:g}\nn2 dio {HEARTBEAT_DISK} 64 {timeout_s:g}\n"
    for number in (1, 2):
        for cable in CABLES:
            links += f"n{number} unicast {cable} {site.address_on(3 - number, cable)} 5010 {timeout_s:g}\n"
    site.n1.run("hbmgr keygen")
    key = site.n1.run("cat /etc/opensvc/hb/key")
    for node in site.nodes:
        write(node.system, "/etc/opensvc/hb/key", key, 0o600)
        write(node.system, "/etc/opensvc/hb/nodes", "n1\nn2\n")
        write(node.system, "/etc/opensvc/hb/monitor", links)
        for name, address in addresses.items():
            text = _SERVICE.format(address=address, cable=USERS_CABLE, section=kind.section.format(name=name))
            write(node.system, f"/etc/opensvc/{name}.env", text)
    site.run_on_both("systemctl restart opensvc-hb")
    site.n1.run("until hbmgr on --all; do sleep 2; done", READY_LIMIT_S)
    # n2 may have been the first to finish its probes.
    site.n1.run("until hbmgr switch --all --to n1; do sleep 2; done", READY_LIMIT_S)


def _begin_pacemaker(site: Site, kind: Kind, addresses: dict[str, str]) -> None:
    """Without a fence device and a ping, so that only the checks of the services count."""
    groups = ""
    constraints = ""
    for name, address in addresses.items():
        ip_agent = 'class="ocf" provider="heartbeat" type="IPaddr2"'
        ip = _primitive(
            f"ip-{name}", ip_agent, (("ip", address), ("cidr_netmask", "24"), ("nic", USERS_CABLE))
        )
        program = _primitive(name, kind.agent.format(name=name), kind.parameters)
        groups += f'<group id="group-{name}">{ip}{program}</group>'
        constraints += f'<rsc_location id="at-{name}" rsc="group-{name}" node="n1" score="INFINITY"/>'
    options = "".join(OPTION.format(name=name, value=value) for name, value in Pacemaker.options.items())
    cib = CIB.format(options=options, resources=groups).replace("pacemaker-3.0", "pacemaker-3.9")
    cib = cib.replace("<constraints/>", f"<constraints>{constraints}</constraints>")
    for node in site.nodes:
        write(node.system, "/etc/corosync/corosync.conf", corosync_conf(site))
        write(node.system, CIB_PATH, cib, 0o600)
    site.run_on_both(f"chown hacluster:haclient {CIB_PATH}; systemctl start corosync pacemaker")


def _primitive(name: str, agent: str, parameters: tuple[tuple[str, str], ...]) -> str:
    pairs = "".join(f'<nvpair id="{name}-{key}" name="{key}" value="{value}"/>' for key, value in parameters)
    monitor = (
        f'<op id="{name}-monitor" name="monitor" interval="{PacemakerSetup.period_s:g}s" timeout="60s"/>'
    )
    attributes = f'<instance_attributes id="{name}-parameters">{pairs}</instance_attributes>'
    return f'<primitive id="{name}" {agent}>{attributes}<operations>{monitor}</operations></primitive>'


def processor_s(site: Site) -> float:
    """Return the processor time of all that has run on n1, systemd and docker included."""
    with open(f"/proc/{site.n1.pid}/root/sys/fs/cgroup/cpu.stat") as file:
        return int(file.readline().split()[1]) / 1e6
