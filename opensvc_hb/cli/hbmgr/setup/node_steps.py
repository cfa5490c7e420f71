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
from typing import Any, Callable, Dict, List, Mapping, Sequence

from opensvc_hb.agent.lock import LockHeldError, service_lock
from opensvc_hb.agent.service_file.names import cluster_nodes, is_service_name
from opensvc_hb.agent.sync import remote
from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.cli.hbmgr import drop_in
from opensvc_hb.cli.hbmgr.asking import question
from opensvc_hb.cli.hbmgr.setup import discovery
from opensvc_hb.cli.hbmgr.setup.joining import rows_of
from opensvc_hb.cli.hbmgr.setup.plan import Address, File, SeenDisk
from opensvc_hb.client import DaemonDown, is_locked
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.files import replace_file
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.links.machine import device_facts
from opensvc_hb.linux.limited import finished
from opensvc_hb.paths import Root, node_name
from opensvc_hb.printable import printable, readable, visible
from opensvc_hb.text_file import MAX_BYTES

ANSWERS_WITHIN_S = 120.0
EARLIER_STEP_S = 60.0  # how long a request waits for a step of an earlier command
ANSWER_BYTES_MAX = 32 << 20
UNIT = "opensvc-hb.service"


class SetupRefused(HbError):
    """A node cannot be set up as requested; nothing was changed, or all changes were undone."""

    exit_code = ExitCode.REFUSED


# Sends one request to a node, and returns the reply; raises SetupRefused with the node's name.
Ask = Callable[[Mapping[str, Any]], Dict[str, Any]]


def answer(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Carry out one step on this node; a failure is returned in the answer's `error`."""
    try:
        if str(request["do"]).startswith("service "):
            from opensvc_hb.cli.hbmgr.add.node import STEPS

            return STEPS[request["do"]](place, node, request)
        if request["do"] in ("services", "pack", "unpack", "discard"):
            from opensvc_hb.cli.hbmgr.setup import services

            return dict(getattr(services, request["do"])(place, node, request))
        return _HANDS[str(request["do"])](place, node, request)
    except HbError as error:
        return {"error": str(error)}
    except OSError as error:
        return {"error": os_error_text(error)}


def told(place: Root, node: str) -> ExitCode:
    """Carry out the step that another node sends on standard input."""
    must_be_root()
    request = json.load(sys.stdin)
    subject = str(request.get("service"))
    signal.signal(signal.SIGIO, _interrupt_if_abandoned)  # sent when the reader of the output closes it
    fcntl.fcntl(1, fcntl.F_SETOWN, os.getpid())
    fcntl.fcntl(1, fcntl.F_SETFL, fcntl.fcntl(1, fcntl.F_GETFL) | os.O_ASYNC)
    _interrupt_if_abandoned()
    try:
        with service_lock(
            place, f"{subject if is_service_name(subject) else 'hb'}.step", EARLIER_STEP_S, str(request["do"])
        ):
            said = answer(place, node, request)
    except LockHeldError as error:
        said = {"error": f"{error.holder or 'a step'} of an earlier command still runs: wait, or end it"}
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    print(json.dumps(said))
    return ExitCode.DONE


def _interrupt_if_abandoned(*_signal: object) -> None:
    """Act as Ctrl-C does, once, if nobody would read the answer."""
    poll = select.poll()
    poll.register(1, 0)  # errors and hang-ups are always reported
    if poll.poll(0):
        signal.signal(signal.SIGIO, signal.SIG_IGN)
        raise KeyboardInterrupt


def must_be_root() -> None:
    """Raise SetupRefused unless the user is root; called before any question is asked."""
    if os.geteuid() != 0:
        raise SetupRefused("only root can do this")


def all_nodes(place: Root) -> Dict[str, Ask]:
    """Return for each node of the cluster the function that sends it a request, this node first."""
    must_be_root()
    own = node_name()
    others = [node for node in read_nodes(place.hb / "nodes") if node != own]
    return {own: here(place, own), **{node: there(node) for node in others}}


def here(place: Root, node: str) -> Ask:
    return lambda request: _must(node, answer(place, node, request))


def there(host: str) -> Ask:
    def ask(request: Mapping[str, Any]) -> Dict[str, Any]:
        argv = remote.ssh_argv(host, ("hbmgr", "setup", "--told"))
        limit_s = float(request.get("limit_s", ANSWERS_WITHIN_S))
        try:  # in a session of its own: a second Ctrl-C must not end the ssh that undoes a step
            done = finished(argv, limit_s, json.dumps(request), ANSWER_BYTES_MAX, start_new_session=True)
        except subprocess.TimeoutExpired as error:
            what = f"has not answered within {limit_s:g} s, so its step is interrupted"
            raise SetupRefused(f"{host}: {what}; is it busy? Run the command again") from error
        except OSError as error:
            raise SetupRefused(f"{host}: {error}") from error
        lines = [line for line in done.stdout.splitlines() if line.startswith("{")]
        if done.returncode == 0 and lines:
            return understood(host, str(request["do"]), lines[-1])
        why = remote.reason_of(done.stderr, done.stdout, done.returncode)
        if done.returncode != remote.SSH_FAILED:
            raise SetupRefused(f"{host}: {why}; this release of opensvc-hb must be installed there, too")
        remedy = next(text for sign, text in _REMEDIES if sign in done.stderr).format(host)
        raise SetupRefused(f"{host} cannot be reached ({why}): {remedy}; then run the command again")

    return ask


# The remedy for each error message of ssh.
_REMEDIES = (
    ("IDENTIFICATION HAS CHANGED", "if it was reinstalled, type ssh-keygen -R {0}, and log in once: ssh {0}"),
    ("Host key verification failed", "log in once, and accept its host key: ssh {0}"),
    ("Permission denied", "let root log in without a password: ssh-copy-id {0}"),
    ("Could not resolve", "correct the name, or write it into /etc/hosts"),
    ("", "start the node, or fix its network or its sshd, until ssh {0} works for root"),
)


def _must(node: str, said: Dict[str, Any]) -> Dict[str, Any]:
    if said.get("error"):
        raise SetupRefused(f"{node}: {said['error']}")
    return said


# The keys that a reply must have, by step.
_SAYS: Mapping[str, Mapping[str, type]] = {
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
_NODE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


def understood(host: str, asked: str, line: str) -> Dict[str, Any]:
    """Parse another node's answer; raises SetupRefused if it is not a valid answer of this command."""
    what = "no object"
    try:
        said = json.loads(line)
        if isinstance(said, dict):
            if said.get("error"):
                raise SetupRefused(f"{host}: {visible(str(said['error']))}")
            odd = [key for key, kind in _SAYS.get(asked, {}).items() if not isinstance(said[key], kind)]
            if not odd:
                return _seen(said) if asked == "look" else dict(readable(said))
            what = f"'{odd[0]}' is {said[odd[0]]!r}"
    except (ValueError, TypeError, LookupError, RecursionError) as error:
        what = f"it lacks {error}" if isinstance(error, KeyError) else str(error)
    raise SetupRefused(f"{host}: what it answers is not of hbmgr setup: {printable(what)}")


def _seen(said: Mapping[str, Any]) -> Dict[str, Any]:
    """Validate the facts that another node reports; raises ValueError, TypeError, LookupError."""
    if not _NODE.fullmatch(said["node"]):
        raise ValueError(f"{said['node']!r} is no node's name")
    addresses = [Address(*fields) for fields in said["addresses"]]
    for one in addresses:
        ipaddress.ip_interface(f"{one.address}/{one.prefix_length:d}")
        if printable(one.interface).split() != [one.interface]:
            raise ValueError(f"{one.interface!r} is no interface's name")
    disks = [
        SeenDisk(tuple(map(_plain, names)), size + 0, _plain(held)) for names, size, held in said["disks"]
    ]
    for file in (File(name, text, said["modes"][name]) for name, text in said["files"].items()):
        _must_be_beside(file)
    return {**said, "folder": _plain(said["folder"]), "addresses": addresses, "disks": disks}


def _plain(text: str) -> str:
    if printable(text, len(text)) != text:
        raise ValueError(f"{text!r} is no plain text")
    return text


def _must_be_beside(file: File) -> None:
    """Refuse a name outside the heartbeat's own directory and conf.d; raises ValueError."""
    name = file.name[len("conf.d/") :] if file.name.startswith("conf.d/") else file.name
    if _plain(name) in ("", ".", "..") or "/" in name:
        raise ValueError(f"{file.name!r} is no file of the heartbeat's directory")
    if not 0 <= file.mode <= 0o777:
        raise ValueError(f"{file.name}: {file.mode!r} is no mode")
    file.text.encode("latin-1")


# -- the steps ------------------------------------------------------------------------------


def _look(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    return {
        "node": node,
        "folder": str(place.hb),
        "addresses": discovery.addresses_here(),
        "disks": discovery.disks_here() if request["disks"] else [],
        "files": {file.name: file.text for file in _files_in(place)},
        "modes": {file.name: file.mode for file in _files_in(place)},
        "runs": is_locked(str(place.lock)),
        "can_start": drop_in.runs_here(place),
        "knows": _known_nodes(place, node),
    }


def _known_nodes(place: Root, node: str) -> List[str]:
    """Return the other nodes that are in `nodes`, have a line in `monitor`, and are known to the daemon."""
    senders = {row[0] for file in _files_in(place) if file.name == "monitor" for row in rows_of(file.text)}
    with contextlib.suppress(HbError):
        senders &= set(question(place, {"request": "status"})["status"]["peers"])
    return sorted(senders.intersection(cluster_nodes(place)) - {node})


def _files_in(place: Root) -> List[File]:
    """Return the files in the heartbeat's directory and conf.d; backup directories are skipped."""
    paths = [path for pattern in ("*", "conf.d/*.conf") for path in sorted(place.hb.glob(pattern))]
    return [
        File(
            str(path.relative_to(place.hb)), path.read_bytes().decode("latin-1"), path.stat().st_mode & 0o777
        )
        for path in paths
        if path.is_file() and path.stat().st_size <= MAX_BYTES
    ]


def _holds(_place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    facts = device_facts(request["disk"])
    return {
        "holds": discovery.holds(request["disk"]),
        "is_unused": not (isinstance(facts, str) or facts.in_use_by),
    }


def _try_disk(_place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    return {
        "is_there": discovery.try_disk(
            request["disk"], request["word"], request["writes"], request.get("at", 0)
        )
    }


def _judge(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Check the new files as the daemon would, together with the existing ones."""
    files = {file.name: file for file in (*_files_in(place), *_sent(request))}
    with tempfile.TemporaryDirectory(prefix="hbmgr-setup-") as folder:
        stage = Root(Path(folder))
        for file in files.values():
            path = stage.hb / file.name
            path.parent.mkdir(parents=True, exist_ok=True)
            # the files refer to each other by their final paths
            path.write_bytes(file.text.replace(f"{place.hb}/", f"{stage.hb}/").encode("latin-1"))
            path.chmod(file.mode)
        try:
            errors = _obstacles(place, stage, node)
        except HbError as error:
            errors = error.each_line()
        return {"errors": [line.replace(str(stage.hb), str(place.hb)) for line in errors]}


def _obstacles(place: Root, stage: Root, node: str) -> List[str]:
    from opensvc_hb.cli.hbmgr.check.heartbeat_disks import disk_obstacles
    from opensvc_hb.daemon.configuration.files import read_cluster_files
    from opensvc_hb.daemon.openha.beside import openha_beside, running_programs
    from opensvc_hb.fencing.agent_metadata import misconfigured
    from opensvc_hb.links.etcd_check import addresses_here, check_etcd

    files = read_cluster_files(stage, node)
    found = [alarm.line for alarm in openha_beside(place, running_programs(), is_locked(str(place.lock)))]
    found += disk_obstacles(stage, files, node)
    found += check_etcd(files.links, node, files.settings.etcd, addresses_here()).obstacles
    return found + [line for fence in files.settings.fences for line in misconfigured(fence)]


def _write(place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Write files that do not exist yet, or still have the text in the request's `before`."""
    files = _sent(request)
    known = {(file.name, file.text) for file in (*files, *_sent(request, "before"))}
    for file in _files_in(place):
        if (file.name, file.text) not in known and file.name in {name for name, _ in known}:
            what = "is there already, and says something else: move it away"
            raise ConfigurationError(str(place.hb / file.name), 0, "", what)
    _put(place, files)
    return {"written": [file.name for file in files]}


def _put(place: Root, files: Sequence[File]) -> None:
    for file in files:
        (place.hb / file.name).parent.mkdir(parents=True, exist_ok=True)
        replace_file(place.hb / file.name, file.text.encode("latin-1"), file.mode)


def _take_back(place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Undo a write in reverse order: `monitor`, which marks a node as set up, goes first."""
    has = {file.name: file.text for file in _files_in(place)}
    for file in reversed([file for file in _sent(request) if has.get(file.name) == file.text]):
        before = [old for old in _sent(request, "before") if old.name == file.name]
        _put(place, before)
        if not before:
            (place.hb / file.name).unlink()
    return {}


def _admit(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Replace files by those with a new node, and have the daemon read them; undo that if it refuses."""
    before = _files_in(place)
    try:
        _put(place, _sent(request))
        question(place, {"request": "reload"}, ANSWERS_WITHIN_S)
    except DaemonDown:
        pass  # the daemon reads the files when it starts
    except (HbError, OSError, KeyboardInterrupt) as error:
        if "the rest was read again" not in str(error):  # an error in a service's file keeps nothing back
            _take_back(place, node, {**request, "before": before})
            raise
    return {}


def _check(place: Root, node: str, _request: Mapping[str, Any]) -> Dict[str, Any]:
    done = finished(
        [sys.executable, "-m", "opensvc_hb.cli.hbmgr", "check"],
        ANSWERS_WITHIN_S,
        env={**os.environ, "OSVC_ROOT": str(place.top), "OSVC_NODENAME": node},
        stderr=subprocess.STDOUT,
    )
    return {"text": done.stdout, "is_right": done.returncode == 0}


def _start(place: Root, _node: str, _request: Mapping[str, Any]) -> Dict[str, Any]:
    """Start and enable the daemon's unit, if this node runs systemd."""
    if not drop_in.runs_here(place):
        return {"started": False}
    argv = ["systemctl", "enable", "--now", UNIT]
    done = finished(argv, ANSWERS_WITHIN_S)
    if done.returncode != 0:
        raise SetupRefused(f"{' '.join(argv)}: {remote.reason_of(done.stderr, done.stdout, done.returncode)}")
    return {"started": True}


def _sent(request: Mapping[str, Any], key: str = "files") -> List[File]:
    files = [File(*fields) for fields in request.get(key, ())]
    try:
        for file in files:
            _must_be_beside(file)
    except ValueError as error:
        raise SetupRefused(str(error)) from None
    return files


_HANDS: Mapping[str, Callable[[Root, str, Mapping[str, Any]], Dict[str, Any]]] = {
    "look": _look,
    "holds": _holds,
    "try disk": _try_disk,
    "judge": _judge,
    "write": _write,
    "take back": _take_back,
    "admit": _admit,
    "check": _check,
    "start": _start,
}
