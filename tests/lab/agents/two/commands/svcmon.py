"""`om mon [--server URL] [--format compact] [--watch]` in a cluster of n1 and n2; it draws only once."""

from types import SimpleNamespace

from utilities.render.cluster import format_cluster

NODES = ["n1", "n2"]


def svcmon(node, options=None):
    instances = {path: {"resources": dict.fromkeys(rids, {})} for path, rids in node.items()}
    monitor = {"nodes": {"n1": {"services": {"status": instances}}}, "services": dict.fromkeys(node, {})}
    data = {"cluster": {"nodes": NODES}, "monitor": monitor}
    print(format_cluster(node=[] if options.format == "compact" else NODES, data=data))
    if options.interval:
        print(f"again in {options.interval} s")


def main(sections_by_path, **given):
    defaults = {"server": "", "format": None, "watch": False, "interval": 0, "stats": False}
    svcmon(sections_by_path, SimpleNamespace(**{**defaults, **given}))
