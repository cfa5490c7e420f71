"""`hbmgr web`: reads its options, gives up root's rights, and serves until it is ended."""

from __future__ import annotations

import argparse
import contextlib
import os
import pwd
import re
import ssl
import time
from codecs import BOM_UTF8
from datetime import datetime
from pathlib import Path
from typing import Optional, Sequence

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, query
from opensvc_hb.cli.hbmgr.history.lines import away_text, cause_text, clock_text
from opensvc_hb.cli.hbmgr.history.origin import local_histories
from opensvc_hb.cli.hbmgr.report.command import page_of_this_node
from opensvc_hb.cli.hbmgr.web.page import REFRESH_S, Row, failure_page, status_page
from opensvc_hb.cli.hbmgr.web.server import Page, WebServer, is_loopback
from opensvc_hb.core.reporting.history import Outage, last_outages
from opensvc_hb.daemon.access.rights import WEB_USER
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.node.paths import Root, node_name

PASSWORD_BYTES_MAX = 1000
REPORT_CACHE_S = 300.0
REPORT_PERIOD_S = 30 * 86400.0
MOVES_SHOWN, MOVES_READ = 5, 1000
SAME_MOVE_WITHIN_S = 60.0
NAMES_SHOWN = 5
_ADDRESS = re.compile(r"(?:(?P<host>[^:\[\]]+|\[[0-9A-Fa-f:.]+\]):)?(?P<port>\d{1,5})")


class CannotServe(HbError):
    """The server cannot start."""


def serve(options: argparse.Namespace, root: Root) -> ExitCode:
    """Serve the pages until a signal ends this process."""
    address = parse_address(options.listen)
    password = _read_password(options.password_file) if options.password_file else ""
    if not password and not is_loopback(address[0]):
        raise WrongInvocation(
            f"web --listen {options.listen}: other machines reach this address, "
            "so a password is needed: --password-file FILE"
        )
    context = _tls_context(options.certificate, options.certificate_key)
    pages = {
        "/": Page(lambda: _status_html(root), REFRESH_S / 2),
        "/report": Page(lambda: _report_html(root), REPORT_CACHE_S),
    }
    try:
        server = WebServer(address, pages, password, context)
    except OSError as error:
        raise CannotServe(f"web --listen {options.listen}: {error.strerror or error}") from error
    _drop_root()
    host = f"[{address[0]}]" if ":" in address[0] else address[0]
    print(f"http{'s' if context else ''}://{host}:{server.server_address[1]}/", flush=True)
    if password and context is None and not is_loopback(address[0]):
        print("the network can read the password: --certificate FILE turns TLS on", flush=True)
    with contextlib.suppress(KeyboardInterrupt), server:
        server.serve_forever()
    return ExitCode.DONE


def parse_address(text: str) -> tuple[str, int]:
    """Return the host and the port of `--listen`."""
    match = _ADDRESS.fullmatch(text)
    if match is None or int(match["port"]) > 65535:
        raise WrongInvocation(f"web --listen {text}: write ADDRESS:PORT, such as 127.0.0.1:8480")
    return (match["host"] or "127.0.0.1").strip("[]"), int(match["port"])


def _read_password(path: Path) -> str:
    """Read a password from the first line of a file, which must be readable by its owner only."""
    try:
        with path.open("rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            line = file.read(PASSWORD_BYTES_MAX + 1).split(b"\n")[0].removeprefix(BOM_UTF8).rstrip(b"\r")
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from error
    if mode & 0o077:
        raise ConfigurationError(str(path), 0, "", f"others may read the password: chmod 600 {path}")
    if not line or len(line) > PASSWORD_BYTES_MAX:
        raise ConfigurationError(str(path), 1, "", "the password is missing, or too long")
    try:
        return line.decode()
    except UnicodeDecodeError:
        raise ConfigurationError(
            str(path), 1, "", "the password is not UTF-8: save the file as UTF-8"
        ) from None


def _tls_context(certificate: Optional[Path], key: Optional[Path]) -> Optional[ssl.SSLContext]:
    if certificate is None:
        if key is not None:
            raise WrongInvocation("web --certificate-key: it goes with --certificate")
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password=lambda: "")
    except (OSError, ValueError) as error:  # SSLError is an OSError
        reason = getattr(error, "strerror", None) or "no certificate with its key, both as PEM"
        raise ConfigurationError(str(certificate), 0, "", f"cannot be used: {reason}") from error
    return context


def _drop_root() -> None:
    """Drop root privileges, which the pages do not need."""
    if os.geteuid() != 0:
        return
    try:
        user = pwd.getpwnam(WEB_USER)
    except KeyError:
        raise CannotServe(f"web: the user {WEB_USER} is missing: useradd --system {WEB_USER}") from None
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)


def _now_text() -> str:
    return f"{datetime.now().astimezone():%Y-%m-%d %H:%M:%S %Z}"


def _status_html(root: Root) -> str:
    try:
        document = query(root, {"request": "status"})["status"]
    except HbError as error:
        return failure_page(node_name(), str(error), _now_text())
    moves = group_moves(last_outages(local_histories(root.log / "hb.journal"), MOVES_READ))
    return status_page(document, [_move_row(item) for item in moves[:MOVES_SHOWN]], _now_text())


def group_moves(outages: Sequence[tuple[str, Outage]]) -> list[list[tuple[str, Outage]]]:
    """Group services that made the same move at the same time, such as after a node died."""
    groups: list[list[tuple[str, Outage]]] = []
    for service, outage in outages:
        last = groups[-1][-1][1] if groups else outage
        is_near = last.begin.at_s - outage.begin.at_s <= SAME_MOVE_WITHIN_S
        if groups and is_near and (last.source, last.target) == (outage.source, outage.target):
            groups[-1].append((service, outage))
        else:
            groups.append([(service, outage)])
    return groups


def _move_row(moves: Sequence[tuple[str, Outage]]) -> Row:
    outage = max((outage for _, outage in moves), key=lambda item: item.away_s(time.time()))
    route = " → ".join(dict.fromkeys(filter(None, (outage.source, outage.target))))
    names = ", ".join(service for service, _ in moves[:NAMES_SHOWN])
    more = f" and {len(moves) - NAMES_SHOWN} more" if len(moves) > NAMES_SHOWN else ""
    away = away_text(outage, time.time())
    cause = cause_text(outage)
    details = f"{clock_text(outage.begin)}  {cause or f'the journal of {outage.source} has the reason'}"
    is_failure = bool(cause) and not outage.cause.is_planned
    return Row(f"{route}: {names}{more}", away and f"away {away}", is_failure, details)


def _report_html(root: Root) -> str:
    try:
        status = query(root, {"request": "status"})["status"]
        return page_of_this_node(root, status, REPORT_PERIOD_S)
    except HbError as error:
        return failure_page(node_name(), str(error), _now_text())
