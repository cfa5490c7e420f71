"""`hbmgr web`: reads its options, gives up root's rights, and serves until it is ended.

`hbmgr web enable` and `disable` have systemd do that on all nodes, or end it.
"""

import argparse
import contextlib
import grp
import json
import os
import pwd
import re
import ssl
import sys
import time
from functools import partial
from pathlib import Path

from opensvc_hb.admin.cluster.web_page import PORT, WantedPage, disable_page, enable_page
from opensvc_hb.cli.hbmgr.arguments import Command, add_file, add_flag, add_value
from opensvc_hb.cli.hbmgr.asking import NoCluster
from opensvc_hb.cli.hbmgr.report.command import page_of_this_node
from opensvc_hb.cli.hbmgr.terminal import Terminal, add_plan_options
from opensvc_hb.cli.hbmgr.web.orders import Orders
from opensvc_hb.cli.hbmgr.web.page import failure_page, read_asset, status_page
from opensvc_hb.cli.hbmgr.web.server import Page, WebServer, is_loopback
from opensvc_hb.daemon.access.rights import BUTTONS_GROUP, WEB_USER, is_reader
from opensvc_hb.daemon.journal.histories import local_histories
from opensvc_hb.daemon.notifications.metrics import daemon_down_metrics, metrics_text
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError, WrongInvocation
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.node.daemon_queries import query_daemon, query_status
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.parsing import text_file

PASSWORD_LENGTH_MAX = 1000
JOURNAL_TAIL_BYTES = 4 << 20  # only this much of each journal's end is read, so that the page loads quickly
STATUS_CACHE_S = 2.0
REPORT_PERIOD_S = 30 * 86400.0
ALL_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104 - only compared
_ADDRESS_PATTERN = re.compile(r"(?:(?P<host>[^:\[\]]+|\[[0-9A-Fa-f:.]+\]):)?(?P<port>\d{1,5})")


def _run(options: argparse.Namespace, root: Root) -> ExitCode:
    for name, is_valid in _valid_options(options.what).items():
        if getattr(options, name) and not is_valid:
            command = f"hbmgr web {options.what or 'without enable'}"
            raise WrongInvocation(f"web: --{name.replace('_', '-')} does not go with {command}")
    if options.what is None:
        return serve(options, root)
    terminal = Terminal(options)

    def change() -> ExitCode:
        from opensvc_hb.admin.requests import cluster_members  # a server would keep all its modules

        if not (root.hb / "nodes").exists():
            raise NoCluster
        session = terminal.session(root, cluster_members(root))
        return enable_page(session, _wanted(options)) if options.what == "enable" else disable_page(session)

    return terminal.run(change)


def _valid_options(what: str | None) -> dict[str, bool]:
    of_page = ("listen", "password_file", "certificate", "certificate_key", "buttons")
    validity = dict.fromkeys(of_page, what != "disable")
    return {**validity, "new_password": what == "enable", "yes": bool(what), "dry_run": bool(what)}


def _wanted(options: argparse.Namespace) -> WantedPage:
    host, port = ("", PORT) if options.listen is None else parse_address(options.listen)
    if options.new_password and options.password_file:
        raise WrongInvocation("web enable: give --new-password or --password-file, not both")
    if options.certificate_key and not options.certificate:
        raise WrongInvocation("web --certificate-key: it goes with --certificate")
    password_file, certificate, certificate_key = (
        str(path.absolute()) if path else ""
        for path in (options.password_file, options.certificate, options.certificate_key)
    )
    return WantedPage(
        host=host,
        port=port,
        has_buttons=options.buttons,
        certificate=certificate,
        certificate_key=certificate_key,
        password_file=password_file,
        password=_read_password(options.password_file) if password_file else "",
        renews_password=options.new_password,
        shows_password=sys.stdout.isatty() and options.format != "json",
    )


def serve(options: argparse.Namespace, root: Root) -> ExitCode:
    """Serve the pages until a signal ends this process."""
    listen = f"127.0.0.1:{PORT}" if options.listen is None else options.listen
    address = parse_address(listen)
    password = _read_password(options.password_file) if options.password_file else ""
    if not password and not is_loopback(address[0]):
        raise WrongInvocation(
            f"web --listen {listen}: other machines reach this address, "
            "so a password is needed: --password-file FILE"
        )
    tls_context = _tls_context(options.certificate, options.certificate_key)
    if options.buttons and not password:
        raise WrongInvocation("web --buttons: a page that acts needs a password: --password-file FILE")
    if options.buttons and tls_context is None and not is_loopback(address[0]):
        raise WrongInvocation("web --buttons: the network could read the password: --certificate FILE")
    actions = Orders(root).actions if options.buttons else None
    may_read = partial(is_reader, path=root.log / "hb.journal")  # follows a reload, and outlasts the daemon
    try:
        server = WebServer(
            address, build_pages(root, options.buttons), password, tls_context, actions, may_read
        )
    except OSError as error:
        raise HbError(f"web --listen {listen}: {error.strerror or error}") from error
    if not is_loopback(address[0]):
        _announce(root, server.url(node_name() if address[0] in ALL_ADDRESSES else address[0]))
    _drop_root(options.buttons)
    print(server.url(address[0]), flush=True)
    if password and tls_context is None and not is_loopback(address[0]):
        print("the network can read the password: --certificate FILE turns TLS on", flush=True)
    with contextlib.suppress(KeyboardInterrupt), server:
        server.serve_forever()
    return ExitCode.DONE


def _announce(root: Root, url: str) -> None:
    """Leave this page's address for the daemon, so that the other nodes' pages can link to it."""
    with contextlib.suppress(OSError):  # without the rights of root; the links then assume equal ports
        root.page_url.parent.mkdir(exist_ok=True)
        root.page_url.write_text(url, encoding="utf-8")


def build_pages(root: Root, has_buttons: bool = False) -> dict[str, Page]:
    """Return all that the server has, by path."""
    # Read once, because an upgrade replaces these files.
    style = read_asset("page.css")
    js_text = read_asset("page.js")
    buttons_text = read_asset("buttons.js")
    return {
        "/": Page(lambda: _status_html(root, has_buttons), STATUS_CACHE_S),
        "/page.css": Page(lambda: style, 0.0, "text/css"),
        "/page.js": Page(lambda: js_text, 0.0, "text/javascript"),
        "/buttons.js": Page(lambda: buttons_text, 0.0, "text/javascript"),
        "/report": Page(lambda: page_of_this_node(root, query_status(root), REPORT_PERIOD_S), STATUS_CACHE_S),
        "/status.json": Page(lambda: json.dumps(query_status(root)), STATUS_CACHE_S, "application/json"),
        "/metrics": Page(lambda: _metrics_text(root), STATUS_CACHE_S, "text/plain; version=0.0.4"),
    }


def parse_address(text: str) -> tuple[str, int]:
    match = _ADDRESS_PATTERN.fullmatch(text)
    if match is None or int(match["port"]) > 65535:
        raise WrongInvocation(f"web --listen {text}: write ADDRESS:PORT, such as 127.0.0.1:8480")
    return (match["host"] or "127.0.0.1").strip("[]"), int(match["port"])


def _read_password(path: Path) -> str:
    """Read a password from the first line of a file, which must be readable by its owner only."""
    try:
        with path.open("rb") as file:
            file_mode = os.fstat(file.fileno()).st_mode
            file_bytes = file.read(4 * PASSWORD_LENGTH_MAX + 8)  # a UTF-8 character has up to four bytes
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from error
    if file_mode & 0o077:
        raise ConfigurationError(str(path), 0, "", f"others may read the password: chmod 600 {path}")
    password = text_file.decode(file_bytes, str(path)).partition("\n")[0].rstrip()
    if not password or len(password) > PASSWORD_LENGTH_MAX:
        raise ConfigurationError(str(path), 1, "", "the password is missing, or too long")
    if re.search("[\udc80-\udcff]", password):
        raise ConfigurationError(str(path), 1, "", "the password is not UTF-8: save the file as UTF-8")
    return password


def _tls_context(certificate: Path | None, key: Path | None) -> ssl.SSLContext | None:
    if certificate is None:
        if key is not None:
            raise WrongInvocation("web --certificate-key: it goes with --certificate")
        return None
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls_context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        tls_context.load_cert_chain(certificate, key, password=lambda: "")
    except (OSError, ValueError) as error:  # SSLError is an OSError
        reason = getattr(error, "strerror", None) or "no certificate with its key, both as PEM"
        raise ConfigurationError(str(certificate), 0, "", f"cannot be used: {reason}") from error
    return tls_context


def _drop_root(has_buttons: bool) -> None:
    """Drop root privileges. The daemon sees by the groups that remain whether this page may give orders."""
    if os.geteuid() != 0:
        return
    try:
        user = pwd.getpwnam(WEB_USER)
    except KeyError:
        raise HbError(f"web: the user {WEB_USER} is missing: useradd --system {WEB_USER}") from None
    try:
        os.setgroups([grp.getgrnam(BUTTONS_GROUP).gr_gid] if has_buttons else [])
    except KeyError:
        remedy = f"groupadd --system {BUTTONS_GROUP} && hbmgr reload"
        raise HbError(f"web: the group {BUTTONS_GROUP} is missing: {remedy}") from None
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)


def _status_html(root: Root, has_buttons: bool) -> str:
    try:
        status = query_status(root)
        resource_statuses = query_daemon(root, {"request": "statuses"}).get("services", {})
    except HbError as error:
        nodes: list[str] = []
        with contextlib.suppress(HbError, OSError):
            nodes += read_nodes(root.hb / "nodes")
        return failure_page(node_name(), nodes, str(error), time.time())
    histories = local_histories(root.log / "hb.journal", JOURNAL_TAIL_BYTES)
    return status_page(status, resource_statuses, histories, time.time(), has_buttons)


def _metrics_text(root: Root) -> str:
    try:
        return metrics_text(query_status(root), time.time())
    except HbError:
        return daemon_down_metrics()


def _add_options(parser: argparse.ArgumentParser) -> None:
    what_help = "on all nodes, with TLS and a password; without this word, serve here until Ctrl-C"
    parser.add_argument("what", nargs="?", choices=("enable", "disable"), help=what_help)
    add_flag(parser, "--buttons", "let the page switch, retry, dismiss, and set maintenance mode")
    add_flag(parser, "--new-password", "with enable: replace the password")
    add_value(parser, "--listen", "ADDRESS:PORT", "(127.0.0.1:8480; with enable, all addresses)")
    add_file(parser, "--password-file", "needed for an address that others reach")
    add_file(parser, "--certificate", "PEM; the page is served by TLS")
    add_file(parser, "--certificate-key", "if it has a file of its own")
    add_plan_options(parser)


COMMANDS = {"web": Command(_run, _add_options)}
