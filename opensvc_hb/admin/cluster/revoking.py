"""`hbmgr setup --revoke NODE`: ends the logins that `logins.py` has made, when a node leaves.

With its last login, a node also loses its key, the user of the logins, and that user's rule for sudo. A purge
does the same in `debian/opensvc-hb.postrm`, when this code is gone. The ports that `setup` has opened for
the former node close too.
"""

import contextlib
import pwd
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.admin.cluster.logins import (
    ACCOUNTS_SUFFIX,
    KEYS_FILE,
    OWN_USER,
    accept_key,
    account_of,
    accounts_file,
    forget_login,
    remove_key,
    set_own_user,
)
from opensvc_hb.admin.cluster.requests import NODE_PATTERN
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.firewall import FirewallFacts, Purpose, own_firewall
from opensvc_hb.admin.host.network import addresses_here
from opensvc_hb.admin.nodes.request import setup_request
from opensvc_hb.admin.plan import On, Plan, Step, approve, mark_finished, run_plan
from opensvc_hb.admin.ports import closing_steps
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.names import cluster_nodes
from opensvc_hb.agent.support.remote import LOGIN_SUFFIX
from opensvc_hb.client import is_locked
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.links.cluster_files import valid_links
from opensvc_hb.linux.kernel_files import bytes_of, text_of
from opensvc_hb.node.atomic_file import remove_file
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class KnownLogins:
    """The reply to `list_logins`."""

    peers: tuple[str, ...]  # the nodes to or from which this node has a login
    needed: tuple[str, ...]  # the members of its cluster; none if its daemon cannot run
    addresses: tuple[str, ...] = ()  # its own, and those of its heartbeats
    firewall: FirewallFacts | None = None


@setup_request("login list")
def list_logins(root: Root, node: str) -> KnownLogins:
    is_member = (root.hb / "key").exists() or is_locked(str(root.lock))
    members = tuple(cluster_nodes(root)) if is_member else ()
    addresses = [entry.address for entry in addresses_here()]
    # A member's interface may be down just now.
    addresses += [link.address for link in valid_links(bytes_of(root.hb / "monitor")) if link.type.is_unicast]
    return KnownLogins(login_peers(root), members, tuple(addresses), own_firewall(root))


@setup_request("login revoke")
def remove_logins(root: Root, node: str, peers: tuple[str, ...]) -> None:
    for peer in peers:
        for user in _accepting_users(root, peer):
            accept_key(user, peer).answer(root, node)
    if set(login_peers(root)) <= set(peers):
        remove_key().answer(root, node)
        set_own_user(False).answer(root, node)
    for peer in peers:  # these files go last, so that a repeated command finds the rest
        forget_login(peer).answer(root, node)
        remove_file(accounts_file(root, peer))
    with contextlib.suppress(OSError):  # other logins remain
        root.logins.rmdir()


def login_peers(root: Root) -> tuple[str, ...]:
    suffixes = (LOGIN_SUFFIX, ACCOUNTS_SUFFIX)
    return tuple(sorted({path.stem for path in root.logins.glob("*") if path.suffix in suffixes}))


def _accepting_users(root: Root, peer: str) -> list[str]:
    """Return the users who may accept a node's key. Release 0.6.0 has not recorded them."""
    recorded = filter(account_of, text_of(accounts_file(root, peer)).splitlines())
    listed = (account.pw_name for account in pwd.getpwall() if _owns_keys(account))
    return sorted({*recorded, *listed})


def _owns_keys(account: pwd.struct_passwd) -> bool:
    try:
        return Path(account.pw_dir, KEYS_FILE).stat().st_uid == account.pw_uid
    except OSError:
        return False


def revoke_logins(session: Session, leaver: str) -> None:
    """Remove the logins between a former node and the cluster. At first the session has only this node."""
    if not NODE_PATTERN.fullmatch(leaver):
        raise WrongInvocation(
            f"setup --revoke: {leaver!r} is no node's name: give it as the file nodes had it"
        )
    own = _logins_of(session, session.node, leaver)
    if leaver == session.node:
        steps = [*_port_steps(leaver, own, ()), *_revoking_steps(leaver, own.peers, own)]
    else:
        steps = _leaver_steps(session, leaver) if leaver in own.peers else []
        others = sorted(set(own.needed) - {session.node})
        members = {**{node: _logins_of(session, node, leaver) for node in others}, session.node: own}
        for node, known in members.items():
            steps += _port_steps(node, known, list(members.values()))
            steps += _revoking_steps(node, (leaver,), known)
    if not steps:
        mark_finished(session, "setup", leaver)
        session.report(f"there is no login of {leaver}: nothing was changed")
    elif approve(session, steps, "Do that?", "nothing was removed"):
        run_plan(session, Plan(["setup", "--revoke", leaver], [leaver], steps))
        session.report(f"the logins of {leaver} are removed")


def _logins_of(session: Session, node: str, leaver: str) -> KnownLogins:
    known = session.nodes.send(node, list_logins())
    if leaver in known.needed:
        remedy = "remove the node first, as docs/4-operate/cluster.md describes"
        raise Refused(f"{leaver} is still a member in the files of {node}, and needs its logins: {remedy}")
    return known


def _leaver_steps(session: Session, leaver: str) -> list[Step]:
    """The former node may be dead, and that must not keep its key valid on the others."""
    try:
        known = session.nodes.send(leaver, list_logins())
    except Refused:
        remedy = f"if it still has the package, run there: hbmgr setup --revoke {leaver}"
        session.report(f"warning: {leaver} does not answer, so it keeps its own files; {remedy}")
        return []
    port_steps = [] if known.needed else _port_steps(leaver, known, ())  # it may be in another cluster now
    return [*port_steps, *_revoking_steps(leaver, (session.node, *cluster_nodes(session.root)), known)]


def _port_steps(node: str, known: KnownLogins, members: Sequence[KnownLogins]) -> list[Step]:
    """Close the ports of `setup` for each address that no member has. One that names none may have any."""
    if known.firewall is None or not all(member.addresses for member in members):
        return []
    kept = {address for member in members for address in member.addresses}
    of_setup = (each for each in known.firewall.own if each.purpose in (Purpose.HEARTBEATS, Purpose.SSH))
    return closing_steps(node, known.firewall, [each for each in of_setup if each.source not in kept])


def _revoking_steps(node: str, unwanted: Sequence[str], known: KnownLogins) -> list[Step]:
    peers = tuple(peer for peer in known.peers if peer in unwanted)
    if not peers:
        return []
    text = f"on {node}, remove the logins to and from {' and '.join(peers)}"
    if peers == known.peers:
        text += f", the node's ssh key, and any user {OWN_USER} with its rule for sudo"
    return [Step(text, On(node, remove_logins(peers)), is_final=True)]
