"""The steps of a setup on one node: discover, validate files, write them, roll them back, check, start.

The command calls its own node directly, and the other one by ssh: there `hbmgr setup --told` reads one JSON
object, and answers with another. Both run the same code. The other node's answer is validated before use
(`parse_reply`), because it is shown on a terminal, and becomes lines and names of files here.

If the command ends or is interrupted, its ssh ends, and the other node interrupts the step. If that node does
not notice, because the network is cut, the next request about the same service waits for the step's end.
"""

from __future__ import annotations

import contextlib
import fcntl
import ipaddress
import json
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Callable, Mapping, Sequence

from opensvc_hb import __version__
from opensvc_hb.agent.config.names import cluster_nodes, is_service_name
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.support.lock import LockHeldError, service_lock
from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.cli.hbmgr import drop_in
from opensvc_hb.cli.hbmgr.provisioning import discovery
from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import Address, DiskInfo, File, FoundWatchdog
from opensvc_hb.cli.hbmgr.provisioning.joining import parse_rows
from opensvc_hb.client import DaemonDown, is_locked
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.process.programs import (
    STDOUT,
    Program,
)
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import DaemonRefused, query, query_daemon
from opensvc_hb.node.finding.edge import was_reload_applied
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.node.requirements import require_hash
from opensvc_hb.parsing.printable import escape_document, printable, sanitize
from opensvc_hb.parsing.text_file import MAX_BYTES

REPLY_TIMEOUT_S = 120.0
EARLIER_STEP_S = 60.0  # how long a request waits for an earlier command's step to finish
ANSWER_BYTES_MAX = 32 << 20
DAEMON_UNIT = "opensvc-hb.service"


class SetupRefused(HbError):
    """A node cannot be set up as requested; nothing was changed, or all changes were undone."""

    exit_code = ExitCode.REFUSED


# Sends one request to a node, and returns the reply; raises SetupRefused with the node's name.
Client = Callable[[Mapping[str, Any]], dict[str, Any]]


def run_step(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Carry out one step on this node; a failure is returned in the answer's `error`."""
    try:
        if str(request["do"]).startswith("service sync "):
            from opensvc_hb.cli.hbmgr.provisioning.syncing.steps import run_sync_step

            return run_sync_step(root, node, request)
        if str(request["do"]).startswith("service "):
            from opensvc_hb.cli.hbmgr.provisioning.service_steps import run_service_step

            return run_service_step(root, node, request)
        if request["do"] in ("services", "pack", "unpack", "discard"):
            from opensvc_hb.cli.hbmgr.provisioning import service_files

            return dict(getattr(service_files, request["do"])(root, node, request))
        return _HANDLERS[str(request["do"])](root, node, request)
    except HbError as error:
        return {"error": str(error)}
    except OSError as error:
        return {"error": os_error_text(error)}


def run_remote_step(root: Root, node: str) -> ExitCode:
    """Carry out the step that another node sends on standard input."""
    must_be_root()
    request = json.load(sys.stdin)
    service_name = str(request.get("service"))
    signal.signal(signal.SIGIO, _interrupt_if_abandoned)  # SIGIO arrives if the caller closes our stdout
    fcntl.fcntl(1, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(1, fcntl.F_SETFL, fcntl.fcntl(1, fcntl.F_GETFL) | os.O_ASYNC)
    _interrupt_if_abandoned()
    lock_name = f"{service_name if is_service_name(service_name) else 'hb'}.step"
    try:
        with service_lock(root, lock_name, EARLIER_STEP_S, str(request["do"])):
            reply = run_step(root, node, request)
    except LockHeldError as error:
        reply = {"error": f"{error.holder or 'a step'} of an earlier command still runs: wait, or end it"}
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    print(json.dumps({**reply, "version": __version__}))
    return ExitCode.DONE


def _interrupt_if_abandoned(*_signal: object) -> None:
    """Act as Ctrl-C does, once, if nobody would read the answer."""
    poller = select.poll()
    poller.register(1, 0)  # watch stdout; poll reports errors and hang-ups even with an empty mask
    if poller.poll(0):
        signal.signal(signal.SIGIO, signal.SIG_IGN)
        raise KeyboardInterrupt


def must_be_root() -> None:
    """Raise SetupRefused unless the user is root; called before any question is asked."""
    if os.geteuid() != 0:
        raise SetupRefused("only root can do this")


def node_clients(root: Root) -> dict[str, Client]:
    """Return for each node of the cluster the function that sends it a request, this node first."""
    must_be_root()
    own_node = node_name()
    peer_nodes = [node for node in read_nodes(root.hb / "nodes") if node != own_node]
    return {own_node: local_client(root, own_node), **{node: ssh_client(node) for node in peer_nodes}}


def local_client(root: Root, node: str) -> Client:
    return lambda request: _raise_on_error(node, run_step(root, node, request))


def ssh_client(host: str) -> Client:
    def send_request(request: Mapping[str, Any]) -> dict[str, Any]:
        argv = remote.ssh_argv(host, ("hbmgr", "setup", "--told"))
        limit_s = float(request.get("limit_s", REPLY_TIMEOUT_S))
        # ssh gets its own session, so that a second Ctrl-C cannot kill a rollback.
        ssh = Program(
            argv, has_own_session=True, input_text=json.dumps(request), output_bytes_max=ANSWER_BYTES_MAX
        )
        try:
            ssh_result = ssh.run(limit_s)
        except subprocess.TimeoutExpired as error:
            problem = f"has not answered within {limit_s:g} s, so its step is interrupted"
            raise SetupRefused(f"{host}: {problem}; is it busy? Run the command again") from error
        except OSError as error:
            raise SetupRefused(f"{host}: {error}") from error
        json_lines = [line for line in ssh_result.stdout.splitlines() if line.startswith("{")]
        if ssh_result.status == 0 and json_lines:
            # The steps about services change with each release, and an older one would skip parts of them.
            if request["do"].startswith("service ") and f'"version": "{__version__}"' not in json_lines[-1]:
                _require_same_version(host)
                raise SetupRefused(f"{host} has an older release of opensvc-hb: upgrade it first")
            return parse_reply(host, str(request["do"]), json_lines[-1])
        reason = remote.reason_of(ssh_result.stderr, ssh_result.stdout, ssh_result.status)
        if ssh_result.status != remote.SSH_FAILED:
            _require_same_version(host)
            raise SetupRefused(f"{host}: {reason}; this release of opensvc-hb must be installed there, too")
        remedy = next(text for symptom, text in _SSH_REMEDIES if symptom in ssh_result.stderr).format(host)
        raise SetupRefused(f"{host} cannot be reached ({reason}): {remedy}; then run the command again")

    return send_request


def _require_same_version(host: str) -> None:
    """Raise SetupRefused if a node reports another version than this one's."""
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        version_output = Program(remote.ssh_argv(host, ("hbmgr", "--version"))).run(REPLY_TIMEOUT_S).stdout
        version_match = re.search(r"^hbmgr ([\w.+]+)$", version_output, re.MULTILINE)
        if version_match and version_match[1] != __version__:
            problem = f"{host} has opensvc-hb {version_match[1]}, and this node has {__version__}"
            raise SetupRefused(f"{problem}: upgrade the older one")


# The remedy for each error message of ssh.
_SSH_REMEDIES = (
    ("IDENTIFICATION HAS CHANGED", "if it was reinstalled, run ssh-keygen -R {0}, and log in once: ssh {0}"),
    ("Host key verification failed", "log in once, and accept its host key: ssh {0}"),
    ("Permission denied", "let root log in without a password: ssh-copy-id {0}"),
    ("Could not resolve", "correct the name, or write it into /etc/hosts"),
    ("", "start the node, or fix its network or its sshd, until ssh {0} works for root"),
)


def _raise_on_error(node: str, reply: dict[str, Any]) -> dict[str, Any]:
    if reply.get("error"):
        raise SetupRefused(f"{node}: {reply['error']}")
    return reply


# The keys that a reply must have, by step.
_REPLY_KEYS: Mapping[str, Mapping[str, type]] = {
    "look": {"node": str, "folder": str, "addresses": list, "disks": list, "files": dict, "modes": dict},
    "holds": {"holds": str},
    "try disk": {"is_there": bool},
    "judge": {"errors": list},
    "write": {"written": list},
    "services": {"all": list, "meant": list, "entries": list},
    "pack": {"archive": str},
    "check": {"text": str, "is_right": bool},
    "start": {"started": bool},
}
_NODE_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


def parse_reply(host: str, step: str, line: str) -> dict[str, Any]:
    """Parse another node's answer; raises SetupRefused if it is not a valid answer of this command."""
    problem = "no object"
    try:
        reply = json.loads(line)
        if isinstance(reply, dict):
            if reply.get("error"):
                raise SetupRefused(f"{host}: {sanitize(str(reply['error']))}")
            bad = [key for key, cls in _REPLY_KEYS.get(step, {}).items() if not isinstance(reply[key], cls)]
            if not bad:
                return _validated_facts(reply) if step == "look" else dict(escape_document(reply))
            problem = f"'{bad[0]}' is {reply[bad[0]]!r}"
    except (ValueError, TypeError, LookupError, RecursionError) as error:
        problem = f"it lacks {error}" if isinstance(error, KeyError) else str(error)
    raise SetupRefused(f"{host}: what it answers is not of hbmgr setup: {printable(problem)}")


def _validated_facts(reply: Mapping[str, Any]) -> dict[str, Any]:
    """Validate the facts that another node reports; raises ValueError, TypeError, LookupError."""
    if not _NODE_PATTERN.fullmatch(reply["node"]):
        raise ValueError(f"{reply['node']!r} is no node's name")
    addresses = [Address(*fields) for fields in reply["addresses"]]
    for address in addresses:
        ipaddress.ip_interface(f"{address.address}/{address.prefix_length:d}")
        if printable(address.interface).split() != [address.interface]:
            raise ValueError(f"{address.interface!r} is no interface's name")
    disks = [
        DiskInfo(tuple(map(_printable_text, names)), size_bytes + 0, _printable_text(content))
        for names, size_bytes, content in reply["disks"]
    ]
    for file in (File(name, text, reply["modes"][name]) for name, text in reply["files"].items()):
        _require_safe_name(file)
    watchdog = None
    if reply.get("watchdog"):
        identity, needed_timeout_s = reply["watchdog"]
        watchdog = FoundWatchdog(_printable_text(identity), needed_timeout_s + 0)
    folder = _printable_text(reply["folder"])
    return {**reply, "folder": folder, "addresses": addresses, "disks": disks, "watchdog": watchdog}


def _printable_text(text: str) -> str:
    if printable(text, len(text)) != text:
        raise ValueError(f"{text!r} is no plain text")
    return text


def _require_safe_name(file: File) -> None:
    """Refuse a name outside the heartbeat's own directory and conf.d; raises ValueError."""
    name = file.name.removeprefix("conf.d/")
    if _printable_text(name) in ("", ".", "..") or "/" in name:
        raise ValueError(f"{file.name!r} is no file of the heartbeat's directory")
    if not 0 <= file.mode <= 0o777:
        raise ValueError(f"{file.name}: {file.mode!r} is no mode")
    file.text.encode("latin-1")


# -- the steps ------------------------------------------------------------------------------


def _discover_node(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    require_hash()
    return {
        "node": node,
        "folder": str(root.hb),
        "addresses": discovery.addresses_here(),
        "disks": discovery.local_disks() if request["disks"] else [],
        "files": {file.name: file.text for file in _hb_files(root)},
        "modes": {file.name: file.mode for file in _hb_files(root)},
        "runs": is_locked(str(root.lock)),
        "can_start": drop_in.has_systemd(root),
        "knows": _known_nodes(root, node),
        "watchdog": discovery.free_watchdog(root),
        "is_virtual": discovery.is_virtual_machine(root),
        "has_agent": choose_agent(root).active is not None,
    }


def _known_nodes(root: Root, node: str) -> list[str]:
    """Return the other nodes that are in `nodes`, have a line in `monitor`, and are known to the daemon."""
    senders = set()
    for file in _hb_files(root):
        if file.name == "monitor":
            for row in parse_rows(file.text):
                senders.add(row[0])
    with contextlib.suppress(HbError):
        senders &= set(query(root, {"request": "status"})["status"]["peers"])
    return sorted(senders.intersection(cluster_nodes(root)) - {node})


def _hb_files(root: Root) -> list[File]:
    """Return the files in the heartbeat's directory and conf.d; backup directories are skipped."""
    paths = []
    for pattern in ("*", "conf.d/*.conf"):
        paths.extend(sorted(root.hb.glob(pattern)))
    return [
        File(str(path.relative_to(root.hb)), path.read_bytes().decode("latin-1"), path.stat().st_mode & 0o777)
        for path in paths
        if path.is_file() and path.stat().st_size <= MAX_BYTES
    ]


def _disk_content(_root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    disk_facts = device_facts(request["disk"])
    is_unused = not (isinstance(disk_facts, str) or disk_facts.in_use_by)
    return {"holds": discovery.disk_content(request["disk"]), "is_unused": is_unused}


def _probe_disk(_root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    has_marker = discovery.probe_disk(
        request["disk"], request["word"], request["writes"], request.get("at", 0)
    )
    return {"is_there": has_marker}


def _validate_files(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Check the new files as the daemon would, together with the existing ones."""
    files = {file.name: file for file in (*_hb_files(root), *_request_files(request))}
    with tempfile.TemporaryDirectory(prefix="hbmgr-setup-") as temp_dir:
        staging_root = Root(Path(temp_dir))
        for file in files.values():
            path = staging_root.hb / file.name
            path.parent.mkdir(parents=True, exist_ok=True)
            # The files name each other by their final paths, so point those at the staging directory.
            path.write_bytes(file.text.replace(f"{root.hb}/", f"{staging_root.hb}/").encode("latin-1"))
            path.chmod(file.mode)
        try:
            errors, warnings = _setup_objections(root, staging_root, node)
        except HbError as error:
            errors, warnings = error.each_line(), []
        return {
            key: [line.replace(str(staging_root.hb), str(root.hb)) for line in lines]
            for key, lines in (("errors", errors), ("warnings", warnings))
        }


def _setup_objections(root: Root, staging_root: Root, node: str) -> tuple[list[str], list[str]]:
    """Return the lines that refuse a setup, and those that only warn."""
    from opensvc_hb.cli.hbmgr.provisioning.heartbeat_disks import disk_obstacles
    from opensvc_hb.daemon.configuration.files import read_cluster_files
    from opensvc_hb.daemon.openha.beside import openha_warnings, running_daemons
    from opensvc_hb.fencing.agent_metadata import config_errors
    from opensvc_hb.links.etcd.check import check_etcd, local_addresses

    files = read_cluster_files(staging_root, node)
    obstacles = [alarm.line for alarm in openha_warnings(root, running_daemons(), is_locked(str(root.lock)))]
    obstacles += disk_obstacles(staging_root, files, node)
    etcd_findings = check_etcd(files.links, node, files.settings.etcd, local_addresses())
    obstacles += [finding.line for finding in etcd_findings if finding.prevents]
    obstacles += [line for fence in files.settings.fences for line in config_errors(fence)]
    return obstacles, [finding.line for finding in etcd_findings if finding.is_advisory]


def _write_new_files(root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Write files that do not exist yet, or still have the text in the request's `before`."""
    files = _request_files(request)
    allowed_files = {(file.name, file.text) for file in (*files, *_request_files(request, "before"))}
    for file in _hb_files(root):
        if (file.name, file.text) not in allowed_files and file.name in {name for name, _ in allowed_files}:
            problem = "is there already, and says something else: move it away"
            raise ConfigurationError(str(root.hb / file.name), 0, "", problem)
    _write_files(root, files)
    return {"written": [file.name for file in files]}


def _write_files(root: Root, files: Sequence[File]) -> None:
    for file in files:
        (root.hb / file.name).parent.mkdir(parents=True, exist_ok=True)
        replace_file(root.hb / file.name, file.text.encode("latin-1"), file.mode)


def _restore_files(root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Undo a write in reverse order: `monitor`, which marks a node as set up, goes first."""
    cur_texts = {file.name: file.text for file in _hb_files(root)}
    for file in reversed([file for file in _request_files(request) if cur_texts.get(file.name) == file.text]):
        previous_files = [prior for prior in _request_files(request, "before") if prior.name == file.name]
        _write_files(root, previous_files)
        if not previous_files:
            (root.hb / file.name).unlink()
    return {}


def _admit_node(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Replace files by those with a new node, and have the daemon read them; undo that if it refuses."""
    previous_files = _hb_files(root)
    try:
        _write_files(root, _request_files(request))
        answer = query_daemon(root, {"request": "reload"}, REPLY_TIMEOUT_S)
        if not was_reload_applied(answer):  # keep the files if only a service's file is invalid
            raise DaemonRefused(answer)
    except DaemonDown:
        pass  # the daemon reads the files when it starts
    except (HbError, OSError, KeyboardInterrupt):
        _restore_files(root, node, {**request, "before": previous_files})
        raise
    return {}


def _run_check(root: Root, node: str, _request: Mapping[str, Any]) -> dict[str, Any]:
    check = Program(
        [sys.executable, "-m", "opensvc_hb.cli.hbmgr", "check", "--quiet"],
        environment={**os.environ, "OSVC_ROOT": str(root.top), "OSVC_NODENAME": node},
        stderr=STDOUT,
    )
    check_result = check.run(REPLY_TIMEOUT_S)
    return {"text": check_result.stdout, "is_right": check_result.status == 0}


def _start(root: Root, _node: str, _request: Mapping[str, Any]) -> dict[str, Any]:
    """Start and enable the daemon's unit, if this node runs systemd."""
    if not drop_in.has_systemd(root):
        return {"started": False}
    argv = ["systemctl", "enable", "--now", DAEMON_UNIT]
    result = Program(argv).run(REPLY_TIMEOUT_S)
    if result.status != 0:
        raise SetupRefused(
            f"{' '.join(argv)}: {remote.reason_of(result.stderr, result.stdout, result.status)}"
        )
    return {"started": True}


def _request_files(request: Mapping[str, Any], key: str = "files") -> list[File]:
    files = [File(*fields) for fields in request.get(key, ())]
    try:
        for file in files:
            _require_safe_name(file)
    except ValueError as error:
        raise SetupRefused(str(error)) from None
    return files


_HANDLERS: Mapping[str, Callable[[Root, str, Mapping[str, Any]], dict[str, Any]]] = {
    "look": _discover_node,
    "holds": _disk_content,
    "try disk": _probe_disk,
    "judge": _validate_files,
    "write": _write_new_files,
    "take back": _restore_files,
    "admit": _admit_node,
    "check": _run_check,
    "start": _start,
}
