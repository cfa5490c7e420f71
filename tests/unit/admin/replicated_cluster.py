"""Two nodes with a witness, on which `hbmgr add` makes a replicated disk."""

import shutil
from types import SimpleNamespace

from opensvc_hb.admin.kinds import replica_copy
from opensvc_hb.admin.services import add
from opensvc_hb.links.wire import keyring
from tests.unit.admin import data_cluster as data
from tests.unit.admin.fake_drbd import FakeDrbd

NETWORK = "n1 unicast eth5 {1} 5010 5\nn2 unicast eth0 {0} 5010 5\n"
WITNESS = "n1 etcd http://192.0.2.9:2379 /n1 5\nn2 etcd http://192.0.2.9:2379 /n2 5\n"
PRIVATE = NETWORK.format("10.0.0.1", "10.0.0.2")


def write_monitor(cluster, text):
    (cluster.roots["n1"].hb / "monitor").write_text(text)


def made_cluster(folder, patch):
    cluster = data.cluster.__wrapped__(folder, patch)
    drbd = cluster.drbd = FakeDrbd(cluster.roots, patch)
    connect = cluster.ask

    def on_node(name):
        def send(request):
            drbd.node = name
            return connect(name)(request)

        return send

    def empty_the_disk():
        shutil.rmtree(cluster.disk)
        cluster.disk.mkdir()

    cluster.ask = on_node
    drbd.on_mkfs = empty_the_disk
    for root in cluster.roots.values():
        (root.top / "etc/drbd.d").mkdir()
    write_monitor(cluster, PRIVATE + WITNESS)
    (cluster.roots["n1"].hb / "key").touch(0o600)
    (cluster.roots["n1"].hb / "key").write_text(keyring.render(keyring.generate()))
    patch.setattr(replica_copy, "time", SimpleNamespace(sleep=drbd.finish_copy))
    patch.setattr(add, "sync_to_peers", lambda *_: None)
    return cluster


def replicate(cluster, *words):
    room = words or ("--replicate", "/dev/sdb")
    return cluster.add("--script", cluster.script, "--mount", cluster.data, "--start", *room)[1]


def contents(cluster):
    return [machine.devices for machine in cluster.drbd.machines.values()]


def resource_files(cluster):
    return [path.read_text() for root in cluster.roots.values() for path in root.top.glob("etc/drbd.d/*")]
