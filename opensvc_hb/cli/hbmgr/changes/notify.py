"""`hbmgr notify`: set the targets of the cluster's messages, show or remove them, or send a test.

Each action imports what only it needs, so that `show` answers at once.
"""

import argparse
import sys

from opensvc_hb.cli.hbmgr import questions
from opensvc_hb.cli.hbmgr.arguments import Command, add_value
from opensvc_hb.cli.hbmgr.asking import NoCluster, print_result
from opensvc_hb.cli.hbmgr.terminal import Terminal, add_plan_options
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.linux import apprise
from opensvc_hb.node.notify_url import URL_CHARS_MAX, read_url, targets_of
from opensvc_hb.node.paths import Root, node_name


def _run(options: argparse.Namespace, root: Root) -> ExitCode:
    if options.url and options.what != "set":
        raise WrongInvocation(f"notify {options.what}: takes no URL; to try a new one: hbmgr notify set")
    if options.what == "test":
        return _send_tests(options, root)
    if options.what == "show":
        return _show_targets(options, root)
    from opensvc_hb.admin.cluster.messages import remove_url, set_url
    from opensvc_hb.admin.requests import cluster_members

    terminal = Terminal(options)

    def change() -> None:
        if not (root.hb / "nodes").exists():
            raise NoCluster
        session = terminal.session(root, cluster_members(root))
        if options.what == "off":
            remove_url(session)
        else:
            set_url(session, (" ".join(options.url) if options.url else _ask_for_url()).strip())

    return terminal.run(change)


def _ask_for_url() -> str:
    if sys.stdin.isatty():
        return questions.prompt_secret("URL for the messages (docs/4-operate/monitoring.md; it is not shown)")
    return sys.stdin.buffer.read(2 * URL_CHARS_MAX).decode("utf-8-sig", "surrogateescape")


def _show_targets(options: argparse.Namespace, root: Root) -> ExitCode:
    url = read_url(root)
    targets = [] if url is None else [apprise.shown(target) for target in targets_of(url)]
    program = read_settings(root.hb, root.shares_machine).notify
    lines = [f"target {number}: {target}\n" for number, target in enumerate(targets, 1)]
    if program is not None:
        lines.append(f"program of hb.conf: {program}\n")
    document = {"targets": targets, "program": None if program is None else str(program)}
    print_result(options, document, "".join(lines) or "No target is set: hbmgr notify set\n")
    return ExitCode.DONE


def _send_tests(options: argparse.Namespace, root: Root) -> ExitCode:
    from opensvc_hb.admin.cluster.messages import send_test

    if options.dry_run:
        raise WrongInvocation("notify test: has no dry run, because it changes nothing")
    settings = read_settings(root.hb, root.shares_machine)
    url = read_url(root)
    if settings.notify is None and url is None:
        raise HbError(f"no URL is set, and {root.hb}/hb.conf names no command: hbmgr notify set")
    lines = []
    if settings.notify is not None:
        _test_command(str(settings.notify), settings.notify_user)
        lines.append(
            f"{settings.notify} accepted a test: see whether it arrives. If notify has an alarm: hbmgr reload"
        )
    if url is not None:
        send_test(url).answer(root, node_name())
        lines.append("A test was sent to each target: see whether it arrives.")
    text = "\n".join(lines)
    print_result(options, {"ok": True, "text": text}, f"{text}\n")
    return ExitCode.DONE


def _test_command(command: str, user: str) -> None:
    """Give the `notify` command an alarm and then its summary, as the daemon does."""
    from opensvc_hb.core.model.journal_entry import JournalRecord
    from opensvc_hb.core.model.states import ActionVerb
    from opensvc_hb.daemon.journal.format import format_wall_time
    from opensvc_hb.daemon.notifications.events import ALARM, make_event, summary_of
    from opensvc_hb.daemon.notifications.queue import LIMIT_S
    from opensvc_hb.runner.protocol.messages import Request
    from opensvc_hb.runner.worker.notifications import run_notify_command

    test_record = JournalRecord(0.0, format_wall_time(), node_name(), "", ALARM, "", "", "")
    alarm = make_event(ALARM, test_record, "", "this is a test, sent by hbmgr notify test")
    alarm.update(alarm="notify-test", severity="warning", id=f"test-{test_record.wall}", attempt=1, dropped=0)
    for event in (alarm, {**summary_of([alarm]), "id": f"{alarm['id']}-summary"}):
        request = Request("", "", 0, ActionVerb.NOTIFY, LIMIT_S, user=user, command=command, event=event)
        problem = run_notify_command(request, shows_output=True)
        if problem:
            raise HbError(f"{command}: {problem}")


def _add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("what", choices=("set", "show", "test", "off"))
    add_value(
        parser, "url", "URL", "of ntfy, Telegram, Slack, Teams or mail; without it, set asks", nargs="*"
    )
    add_plan_options(parser)


COMMANDS = {"notify": Command(_run, _add_options)}
