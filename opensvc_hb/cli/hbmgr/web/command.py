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
from typing import List, Optional, Sequence, Tuple

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, question
from opensvc_hb.cli.hbmgr.history.lines import away_text, cause_text, clock_text
from opensvc_hb.cli.hbmgr.history.origin import known_here
from opensvc_hb.cli.hbmgr.report.command import page_of_this_node
from opensvc_hb.cli.hbmgr.web.page import REFRESH_S, Line, failure_page, status_page
from opensvc_hb.cli.hbmgr.web.server import Page, WebServer, is_loopback
from opensvc_hb.core.history import Outage, last_outages
from opensvc_hb.daemon.control.rights import WEB_USER
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.paths import Root, node_name

PASSWORD_BYTES_MAX = 1000
REPORT_S = 300.0
REPORT_OF_S = 30 * 86400.0
MOVES, MOVES_READ = 5, 1000
TOGETHER_S = 60.0
NAMES = 5
_ADDRESS = re.compile(r"(?:(?P<host>[^:\[\]]+|\[[0-9A-Fa-f:.]+\]):)?(?P<port>\d{1,5})")


class CannotServe(HbError):
    """The server cannot start."""


def serve(options: argparse.Namespace, place: Root) -> ExitCode:
    """Serve the pages until a signal ends this process."""
    address = address_of(options.listen)
    password = _password(options.password_file) if options.password_file else ""
    if not password and not is_loopback(address[0]):
        raise WrongInvocation(
            f"web --listen {options.listen}: other machines reach this address, "
            "so a password is needed: --password-file FILE"
        )
    context = _tls(options.certificate, options.certificate_key)
    pages = {
        "/": Page(lambda: _status(place), REFRESH_S / 2),
        "/report": Page(lambda: _report(place), REPORT_S),
    }
    try:
        server = WebServer(address, pages, password, context)
    except OSError as error:
        raise CannotServe(f"web --listen {options.listen}: {error.strerror or error}") from error
    _become_ordinary()
    host = f"[{address[0]}]" if ":" in address[0] else address[0]
    print(f"http{'s' if context else ''}://{host}:{server.server_address[1]}/", flush=True)
    if password and context is None and not is_loopback(address[0]):
        print("the network can read the password: --certificate FILE turns TLS on", flush=True)
    with contextlib.suppress(KeyboardInterrupt), server:
        server.serve_forever()
    return ExitCode.DONE


def address_of(text: str) -> Tuple[str, int]:
    """Return the host and the port of `--listen`."""
    found = _ADDRESS.fullmatch(text)
    if found is None or int(found["port"]) > 65535:
        raise WrongInvocation(f"web --listen {text}: write ADDRESS:PORT, such as 127.0.0.1:8480")
    return (found["host"] or "127.0.0.1").strip("[]"), int(found["port"])


def _password(path: Path) -> str:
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


def _tls(certificate: Optional[Path], key: Optional[Path]) -> Optional[ssl.SSLContext]:
    if certificate is None:
        if key is not None:
            raise WrongInvocation("web --certificate-key: it goes with --certificate")
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password=lambda: "")
    except (OSError, ValueError) as error:  # SSLError is an OSError
        why = getattr(error, "strerror", None) or "no certificate with its key, both as PEM"
        raise ConfigurationError(str(certificate), 0, "", f"cannot be used: {why}") from error
    return context


def _become_ordinary() -> None:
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


def _now() -> str:
    return f"{datetime.now().astimezone():%Y-%m-%d %H:%M:%S %Z}"


def _status(place: Root) -> str:
    try:
        document = question(place, {"request": "status"})["status"]
    except HbError as error:
        return failure_page(node_name(), str(error), _now())
    moves = together(last_outages(known_here(place.log / "hb.journal"), MOVES_READ))
    return status_page(document, [_moved(each) for each in moves[:MOVES]], _now())


def together(outages: Sequence[Tuple[str, Outage]]) -> List[List[Tuple[str, Outage]]]:
    """Group services that made the same move at the same time, such as after a node died."""
    found: List[List[Tuple[str, Outage]]] = []
    for service, outage in outages:
        last = found[-1][-1][1] if found else outage
        is_near = last.begin.at_s - outage.begin.at_s <= TOGETHER_S
        if found and is_near and (last.source, last.target) == (outage.source, outage.target):
            found[-1].append((service, outage))
        else:
            found.append([(service, outage)])
    return found


def _moved(moves: Sequence[Tuple[str, Outage]]) -> Line:
    outage = max((outage for _, outage in moves), key=lambda each: each.away_s(time.time()))
    ways = " → ".join(dict.fromkeys(filter(None, (outage.source, outage.target))))
    names = ", ".join(service for service, _ in moves[:NAMES])
    more = f" and {len(moves) - NAMES} more" if len(moves) > NAMES else ""
    away = away_text(outage, time.time())
    cause = cause_text(outage)
    told = f"{clock_text(outage.begin)}  {cause or f'the journal of {outage.source} has the reason'}"
    is_failure = bool(cause) and not outage.cause.is_asked
    return Line(f"{ways}: {names}{more}", away and f"away {away}", is_failure, told)


def _report(place: Root) -> str:
    try:
        status = question(place, {"request": "status"})["status"]
        return page_of_this_node(place, status, REPORT_OF_S)
    except HbError as error:
        return failure_page(node_name(), str(error), _now())
