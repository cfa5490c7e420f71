"""Two nodes with a running service, and the status that each of them shows."""

from opensvc_hb.core.model.config import Config, Link, LinkType, Policies, Service
from opensvc_hb.core.model.states import Verb
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.sim.cluster.world import World
from tests.verdict_builders import evidence_of

NODES = ("n1", "n2")
LINKS = (
    Link("n1", LinkType.NET, "eth0", "239.1.1.1", 5010, 5.0, 1),
    Link("n2", LinkType.NET, "eth0", "239.1.1.2", 5012, 5.0, 2),
    Link("n1", LinkType.DIO, "/dev/sdb", "0", 0, 5.0, 3),
    Link("n2", LinkType.DIO, "/dev/sdb", "10", 0, 5.0, 4),
)


def running(names=("db", "web")):
    services = {name: Service(name, name, NODES) for name in names}
    world = World(tuple(Config(node, NODES, LINKS, services, Policies(), b"12345678") for node in NODES))
    for node in NODES:
        world.boot(node)
    world.run(3)
    for name in names:
        world.command("n1", name, Verb.ON)
    world.run(4)
    return world


def status_on(world, node, evidence=None):
    counters = {link.id: LinkCounters(link.id, LinkRole.SENDER, last_at=world.now) for link in LINKS}
    evidence = evidence or evidence_of(world, node)
    return status_document(world.hosts[node].core, counters, DaemonProblems(), world.now, evidence)
