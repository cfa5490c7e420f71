"""hbmgr keygen: the cluster's key, and the steps of its rotation."""

import argparse
from pathlib import Path

from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.client import DaemonDown
from opensvc_hb.errors import ExitCode
from opensvc_hb.links.wire import keyring as keys
from opensvc_hb.node.daemon_queries import query_status
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus


def make_key(options: argparse.Namespace, root: Root) -> ExitCode:
    """Make a key, or take the next step of its rotation."""
    path = root.hb / "key"
    if options.rotate:
        old_keyring = keys.read(path)
        if not options.force:
            _refuse_if_node_lags(root, path, old_keyring)
        keyring = keys.rotate(old_keyring)
        keys.write(path, keyring, replace=True)
        result_text = f"{path}: {keyring.rotation.value}: copy it to every node, and run hbmgr reload on each"
        if keyring.rotation is not keys.RotationStage.ONE_KEY:
            result_text += "; after that, the next step: hbmgr keygen --rotate"
    else:
        keyring = keys.generate()
        keys.write(path, keyring)
        result_text = f"{path}: written, mode 0600: copy this one file to every node"
    document = {"ok": True, "path": str(path), "key_ids": list(keyring.key_ids), "text": result_text}
    print_result(options, document, f"{result_text}\n")
    return ExitCode.DONE


def _refuse_if_node_lags(root: Root, path: Path, keyring: keys.Keyring) -> None:
    """Refuse a step of a rotation if a node is known to have missed the previous one."""
    try:
        status = query_status(root)
    except DaemonDown:
        return  # no daemon runs, so no heartbeat uses the key now
    refusal = rotation_refusal(status, path, list(keyring.key_ids))
    if refusal:
        raise Refused(refusal)


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_flag(parser, "--rotate", "add a new key, then use it, then drop the old")
    add_flag(parser, "--force", "rotate although a node may have missed a step")


COMMANDS = {"keygen": Command(make_key, _add_options, uses_formats=True)}


# -- whether the rotation may take its next step ---------------------------------------------------
# A node that missed a step could no longer exchange heartbeats with the others.


def rotation_refusal(status: NodeStatus, path: Path, key_ids: list[int]) -> str:
    """Return why the next step must wait, with the remedy; "" if no node is known to lag."""
    if status["key_ids"] != key_ids:
        return f"the daemon of {status['node']} does not use {path} yet: hbmgr reload, then again"
    for name, peer in status["peers"].items():
        if peer["liveness"] != "alive":
            return (
                f"{name} is {peer['liveness']}: it would miss this step, and not be understood when it is "
                "back: wait for it; or --force, and copy the key there before its daemon starts"
            )
    lagging = [name for name, peer in status["peers"].items() if peer["opens_key_ids"] not in (None, key_ids)]
    if lagging:
        return (
            f"{', '.join(sorted(lagging))} has not taken the last step: copy {path} there, "
            "hbmgr reload there, then again; after --force the nodes would not understand each other"
        )
    return ""
