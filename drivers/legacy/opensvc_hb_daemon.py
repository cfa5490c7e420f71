"""Asks the heartbeat daemon for our driver in an OpenSVC agent, and shows its answer as [hb#N].

Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import errno
import json
import os
import socket
import subprocess

SOCKET = os.environ.get("OPENSVC_HB_SOCKET") or "/run/opensvc/hb.sock"
STARTED = os.path.dirname(SOCKET) + "/%s.started"
"""The daemon's flag of a service that runs here: see `linux/tracking/started_flag.py`."""
IDLE = ("STOPPED", "FROZEN_STOP")
PROTOCOL = 1
NO_SUCH_SERVICE = 3
STARTS_UP = 8
"""The code with which the daemon answers while it starts."""

ANSWER_S = 0.5
"""How long a status waits for the daemon."""
ORDER_S = 7 * 86400.0
"""How long an order waits: for the end of the actions that it causes, which have limits of their own."""
BELIEVED_S = 1.0
"""How long the daemon's answer is cached."""
SILENT_S = 30.0
"""A daemon that did not answer in time is not asked again for so long: it costs half a second once."""

NOT_RUNNING = "the heartbeat daemon is not running"
OPENHA_NOT_RUNNING = "open-ha daemons are not running"
"""Scripts from OpenHA's time search the status for this line. Only a node with its folders has them."""
OPENHA_FOLDERS = ("/etc/openha", "/usr/local/cluster")
UNDETERMINED = "unable to determine cluster service state"
# A daemon of 0.9.0 sends no status. It runs from the package's upgrade until its restart.
STATUS_BY_STATE = {"STARTED": "up", "STOPPED": "down"}


class DaemonError(Exception):
    """The daemon cannot be asked, or refuses; the text is for people."""


class DaemonDown(DaemonError):
    """The daemon does not run."""


class DaemonSlow(DaemonError):
    """The daemon did not answer in time, and may still carry out the request."""


def _monotonic_s():
    return os.times()[4]  # the elapsed time, because Python 2 has no `time.monotonic`


class Daemon(object):
    """The daemon of this node, asked once for all the services that this process looks at."""

    def __init__(self):
        self.slow_at = None
        self.asked_at = None
        self.instances = {}

    def ask(self, request, wait_s):
        """Return the answer to one request; raise DaemonError when there is none."""
        if os.environ.get("SUDO_USER", "root") != "root":
            request = dict(request, who=os.environ["SUDO_USER"])
        deadline = _monotonic_s() + wait_s
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.settimeout(ANSWER_S)
            connection.connect(SOCKET)
            connection.sendall((json.dumps(dict(request, version=PROTOCOL)) + "\n").encode("utf-8"))
            reply = b""
            while not reply.endswith(b"\n"):
                connection.settimeout(max(0.01, min(wait_s, deadline - _monotonic_s())))
                chunk = connection.recv(65536)
                if not chunk:
                    raise DaemonDown(NOT_RUNNING)
                reply += chunk
            return json.loads(reply.decode("utf-8"))
        except socket.timeout:
            raise DaemonSlow("the heartbeat daemon did not answer within %g s" % wait_s)
        except socket.error as error:
            if error.errno == errno.EAGAIN:  # the daemon's listen queue is full
                raise DaemonSlow("the heartbeat daemon is busy")
            raise DaemonDown(NOT_RUNNING)
        except ValueError:
            raise DaemonError(UNDETERMINED)
        finally:
            connection.close()

    def instance(self, name):
        """Return the daemon's cached record of a service here; None if the service is unknown."""
        now = _monotonic_s()
        if self.slow_at is not None and now - self.slow_at < SILENT_S:
            raise DaemonSlow("the heartbeat daemon does not answer")
        if self.asked_at is None or now - self.asked_at > BELIEVED_S:
            try:
                reply = self.ask({"request": "instances"}, ANSWER_S)
            except DaemonSlow:
                self.slow_at = _monotonic_s()
                raise
            self.instances = reply.get("instances") or {}
            self.asked_at = _monotonic_s()
        return self.instances.get(name)

    def instance_now(self, name):
        """Return the daemon's current information on a service."""
        reply = self.ask({"request": "instance", "service": name}, ANSWER_S)
        return reply if reply.get("ok") else None

    def order(self, verb, name, reason, **extra_fields):
        """Give the daemon an order and wait for its end; raise DaemonError if it fails."""
        request = dict(extra_fields, request="command", verb=verb, services=[name], reason=reason)
        reply = self.ask(request, ORDER_S)
        self.asked_at = None
        if not reply.get("ok"):
            raise DaemonError(reply.get("error") or reply.get("text") or "refused by the heartbeat daemon")
        return reply.get("text") or ""


DAEMON = Daemon()


def refusal(action, error):
    """Return the line that tells a person why an action has failed."""
    return "%s: %s%s" % (action, error, ": systemctl start opensvc-hb" if isinstance(error, DaemonDown) else "")


def is_shown_in_svcmon():
    """Tell whether the agent's `svcmon` gets our column or rows; /etc/default/opensvc may export the variable."""
    return os.environ.get("OPENSVC_HB_SVCMON", "").lower() not in ("no", "false", "off", "0")


def is_halting():
    """Tell whether the node halts: then the agent stops whatever our daemon has left running."""
    try:
        process = subprocess.Popen(["systemctl", "is-system-running"], stdout=subprocess.PIPE)
    except OSError:  # no systemd
        return os.environ.get("RUNLEVEL") in ("0", "6")
    return process.communicate()[0].strip() == b"stopping"


def has_started_flag(svcname):
    """Tell whether the daemon has left a service running here."""
    if not os.path.exists(STARTED % svcname):
        return False
    with open(STARTED % svcname) as flag:
        return not flag.read().startswith(("ended", "stopped"))  # stopped by the guardian process


def report_change(name, **extra_fields):
    """Ask the daemon to look at a service that the agent has changed."""
    try:
        DAEMON.ask(dict(extra_fields, request="changed", service=name), ANSWER_S)
    except DaemonError:  # not fatal: the daemon probes services at its start and every minute anyway
        pass


def seen(name, ask=DAEMON.instance):
    """Return [hb#N] as the daemon words it: up, down or warn, and its messages as (level, text)."""
    try:
        instance = ask(name) or {}
    except DaemonError as error:
        is_read_by_scripts = isinstance(error, DaemonDown) and any(map(os.path.exists, OPENHA_FOLDERS))
        return "warn", [("warn", OPENHA_NOT_RUNNING if is_read_by_scripts else str(error))]
    status = instance.get("status") or STATUS_BY_STATE.get(instance.get("state"))
    if status is None:
        return "warn", [("warn", UNDETERMINED)]
    warnings = [("warn", str(warning)) for warning in instance["warnings"]]
    return str(status), warnings + [("info", str(note)) for note in instance["notes"]]


def active_peers(name):
    """Return the other nodes that run a service; none if the daemon does not tell."""
    try:
        return (DAEMON.instance(name) or {}).get("active_peers", [])
    except DaemonError:
        return []


def forget_old_status(cache_path, rid, current):
    """Delete the agent's cached status of a service unless it has the status and messages that `current` returns."""
    try:
        with open(cache_path) as file:
            cached_resource = json.load(file)["resources"].get(rid, {})
        status, messages = current()
        log = cached_resource.get("log") or ""
        lines = log if isinstance(log, list) else log.splitlines()
        if (cached_resource.get("status"), lines) != (status, ["%s: %s" % message for message in messages]):
            os.unlink(cache_path)
    except (IOError, OSError, ValueError, KeyError, TypeError):  # no cache, or the agent is writing it
        pass
