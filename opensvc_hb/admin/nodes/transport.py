"""Carries a request to a node. This node answers directly, and another one by ssh.

There `hbmgr setup --told` answers each line with a JSON object. Both nodes run the same code. A login and the
start of Python take longer than most requests, so one session carries many of them.
If the command ends or is interrupted, its ssh ends, and the other node interrupts its work. If that node does
not notice, because the network is cut, the next request about the same service waits for that work.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Container, Mapping
from typing import Any, cast

from opensvc_hb import __version__
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.login import Login
from opensvc_hb.admin.nodes.request import Reply, Request
from opensvc_hb.agent.support import remote
from opensvc_hb.client import sudo_user
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.kept_program import KeptProgram
from opensvc_hb.node.json_records import read_record
from opensvc_hb.parsing.printable import printable, sanitize

_ANSWERING = ("hbmgr", "setup", "--told")
SESSION_IDLE_MAX_S = 20.0  # after a longer pause the node may have rebooted, which ssh would not know yet

# Sends one request to a node, and returns the reply as a JSON object; raises Refused with the node's name.
Client = Callable[[Request[Any]], Mapping[str, Any]]


def ssh_client(host: str) -> Client:
    return client_of(Login(host))


def client_of(login: Login) -> Client:
    return _SshClient(login, login.host)


class _SshClient:
    """The way to another node."""

    def __init__(self, login: Login, node: str) -> None:
        self.login = login
        self._node = node  # the name that it must have; in `setup`, ssh may know it as USER@ADDRESS
        self._has_same_release = False  # an older release answers only at the end of its input
        self._session: KeptProgram | None = None
        self._answered_at = 0.0

    def __call__(self, request: Request[Any]) -> Mapping[str, Any]:
        host = self.login.host
        message = request.as_message()
        if request.kind.needs_same_release:  # `setup` may know a node only by its address
            message["addressee"] = self._node
            message["caller"] = sudo_user()
        result = self._send(json.dumps(message), request.kind.limit_s)
        self._answered_at = boottime()
        json_lines = [line for line in result.stdout.splitlines() if line.startswith("{")]
        if result.status == 0 and json_lines:
            reply = parse_reply(host, request, json_lines[-1])
            self._has_same_release = reply.get("version") == __version__
            return reply
        if result.status == ExitCode.USAGE:  # it lacks `setup`
            raise _other_release(host, None)
        reason = remote.reason_of(result.stderr, result.stdout, result.status)
        raise Refused(f"{host}: {reason}; this release of opensvc-hb must be installed there, too")

    def _send(self, line: str, limit_s: float) -> CommandResult:
        if not self._has_same_release:
            return self.login.run(_ANSWERING, line, limit_s)
        is_stale = boottime() > self._answered_at + SESSION_IDLE_MAX_S
        if self._session is None or is_stale or not self._session.is_running:
            self._session = self.login.start(_ANSWERING)
        return self.login.query(self._session, line, limit_s)


def parse_reply(host: str, request: Request[Any], line: str) -> Mapping[str, Any]:
    """Parse another node's answer; raises Refused if it is an error, or no valid answer."""
    try:
        reply = read_record(cast(Any, Mapping[str, Any]), json.loads(line))
        if request.kind.needs_same_release and reply.get("version") != __version__:
            raise _other_release(host, reply.get("version"))
        if reply.get("error"):
            raise Refused(f"{host}: {sanitize(str(reply['error']))}")
        return request.kind.screen(reply)
    except (ValueError, RecursionError) as error:
        raise Refused(f"{host}: what it answers is not of hbmgr setup: {printable(str(error))}") from None


def _other_release(host: str, version: object) -> Refused:
    release = "an old release" if version is None else f"opensvc-hb {printable(str(version))}"
    return Refused(f"{host} has {release}, and this node has {__version__}: upgrade the older one")


class Nodes:
    """The nodes of one command, this node first. `connect` reaches any other host."""

    def __init__(self, clients: Mapping[str, Client], connect: Callable[[str], Client] = ssh_client) -> None:
        self._clients = dict(clients)
        self._connect = connect

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(self._clients)

    def only(self, names: Container[str]) -> Nodes:
        return Nodes({name: client for name, client in self._clients.items() if name in names}, self._connect)

    def add(self, name: str, host: str) -> None:
        """Add a node that ssh knows as `host`."""
        client = self._connect(host)
        self._clients[name] = _SshClient(client.login, name) if isinstance(client, _SshClient) else client

    def send(self, node: str, request: Request[Reply]) -> Reply:
        """Have a node answer a request; raises Refused."""
        client = self._clients.get(node) or self._connect(node)
        document = client(request)
        try:
            return request.read_reply(document)
        except ValueError as error:
            problem = f"its answer to '{request.kind.verb}' cannot be read ({printable(str(error))})"
            raise Refused(f"{node}: {problem}: install the same release on all nodes") from None

    def send_to_all(self, request: Request[Reply]) -> dict[str, Reply]:
        return {node: self.send(node, request) for node in self._clients}

    def try_all(self, request: Request[Reply]) -> tuple[dict[str, Reply], dict[str, HbError]]:
        """Return the replies of the nodes that answer, and the failure of each other node."""
        replies = {}
        failures = {}
        for node in self._clients:
            try:
                replies[node] = self.send(node, request)
            except HbError as error:
                failures[node] = error
        return replies, failures
