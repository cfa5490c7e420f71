"""`hbmgr notify set` and `off`: all nodes get the URL for the cluster's messages, or lose it.

Each node sends a test before any node stores the URL, because any node may be the last one alive. A later
node gets the file from `hbmgr setup`, with the cluster's other files.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from dataclasses import dataclass

from opensvc_hb.admin.cluster.files import SECRET_MODE
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.plan import On, Plan, Step, approve, as_work, mark_finished, run_plan
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.names import cluster_nodes
from opensvc_hb.daemon.incidents.wording import cluster_label
from opensvc_hb.errors import HbError, WrongInvocation
from opensvc_hb.linux import apprise
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.notify_url import EXAMPLE, is_url, read_url, targets_of, url_path
from opensvc_hb.node.paths import Root

_SUBJECT = "URL"  # of the stored plan
_MAIL_EXAMPLE = "mailtos://USER:PASSWORD@example.com?to=ops@example.com"
_APT = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "--yes", "-o", "DPkg::Lock::Timeout=120")


def set_url(session: Session, url: str) -> None:
    url = ",".join(targets_of(url))
    if not is_url(url):
        examples = f"{EXAMPLE} or {_MAIL_EXAMPLE}"
        raise WrongInvocation(f"notify set: give a URL without spaces for each target, such as {examples}")
    facts = session.nodes.send_to_all(describe_messages(url))
    steps = []
    for node, found in facts.items():
        if found.has_apprise:
            _warn_of_version(session, node, url, found)
            continue
        if not found.can_install:
            raise Refused(f"{node} lacks Apprise, which sends the messages; run there: {found.install_line}")
        steps.append(Step(f"install the package apprise on {node}", as_work(_install, node, url)))
    lacking = [node for node, found in facts.items() if not found.is_equal]
    if not steps and not lacking:
        mark_finished(session, "notify", _SUBJECT)
        session.report("All nodes have this URL already. To send a test: hbmgr notify test")
        return
    question = "Do this?" if steps else None
    steps += [Step(f"send a test from {node}", On(node, send_test(url))) for node in facts]
    steps += [Step(f"store the URL on {node}", On(node, store_url(url)), is_final=True) for node in lacking]
    if approve(session, steps, question):
        run_plan(session, Plan(["notify", "set"], [_SUBJECT], steps))
        session.report(
            "See whether a test has arrived from each node. "
            "From now on you get one message for an incident, and one for its end."
        )


def _install(session: Session, node: str, url: str) -> None:
    session.nodes.send(node, install_apprise())
    _warn_of_version(session, node, url, session.nodes.send(node, describe_messages(url)))


def _warn_of_version(session: Session, node: str, url: str, found: MessageFacts) -> None:
    version = ".".join(map(str, found.apprise_version)) or "an unknown version"
    if any(map(apprise.is_teams, targets_of(url))) and found.apprise_version < apprise.TEAMS_VERSION:
        text = "Apprise before 1.9.5 refuses the addresses that Teams gives out today"
        session.report(f"warning: {text}, and {node} has {version}: see docs/4-operate/monitoring.md")


def remove_url(session: Session) -> None:
    facts = session.nodes.send_to_all(describe_messages())
    nodes = [node for node, found in facts.items() if not found.is_equal]
    steps = [Step(f"remove the URL on {node}", On(node, store_url()), is_final=True) for node in nodes]
    if not steps:
        mark_finished(session, "notify", _SUBJECT)
        session.report("No node has a URL: nothing to do")
    elif approve(session, steps, None):
        run_plan(session, Plan(["notify", "off"], [_SUBJECT], steps))
        session.report("The cluster sends no more messages to a URL.")


@dataclass(frozen=True)
class MessageFacts:
    """The reply to `describe_messages`."""

    is_equal: bool
    has_apprise: bool
    can_install: bool
    install_line: str
    apprise_version: tuple[int, ...] = ()  # () unless it matters for the URL


@request("notify look")
def describe_messages(root: Root, node: str, url: str | None = None) -> MessageFacts:
    """Tell whether a node has this URL, and could send to it."""
    is_equal = False
    with contextlib.suppress(HbError):  # a damaged file is replaced
        is_equal = read_url(root) == url
    can_install = not root.shares_machine and shutil.which("apt-get") is not None
    has_apprise = apprise.is_installed(os.environ)
    needs_version = any(map(apprise.is_teams, targets_of(url or "")))
    version = apprise.installed_version(os.environ) if needs_version else ()
    return MessageFacts(is_equal, has_apprise, can_install, install_command(apprise.PROGRAM), version)


@request("notify install")
def install_apprise(root: Root, node: str) -> None:
    install = (*_APT, "install", "--no-install-recommends", "--no-remove", apprise.PROGRAM)
    try:
        run_ok(*install)
    except StepFailed:  # a new server has no lists of packages, or old ones
        run_ok(*_APT, "update")
        run_ok(*install)


@request("notify test")
def send_test(root: Root, node: str, url: str) -> None:
    title = f"{cluster_label({node, *cluster_nodes(root)})} TEST from {node}"
    body = f"{node} can send the cluster's alarms to you. You need not act."
    problems = []
    for target in targets_of(url):
        outcome = apprise.send(target, apprise.Message(title, body, apprise.Tone.INFO), os.environ)
        if outcome.failure:
            extent = "has not reached all recipients" if outcome.is_sent else "was not sent"
            problems.append(f"the test {extent}: {outcome.failure}. {apprise.remedy_for(target)}")
    if problems:
        raise StepFailed(f"{'; '.join(problems)}; see docs/4-operate/monitoring.md")


@request("notify store")
def store_url(root: Root, node: str, url: str | None = None) -> None:
    """Write the URL's file, or remove it. The daemon notices that by itself."""
    if url is None:
        remove_file(url_path(root))
    else:
        replace_file(url_path(root), f"{url}\n".encode(), SECRET_MODE)
