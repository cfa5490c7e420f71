"""[hb#N] type = OpenHA inside an OpenSVC agent: shows the daemon's state, and passes it a person's orders.

`hbmgr agent install` replaces the OpenHA driver of agents 1.5 to 1.8 with this file; `hbmgr agent remove`
undoes that. The agents load it by name, with Python 2.6, 2.7 or 3, and offer only the standard library and
their own modules. Nothing here may fail during the import or a status: the agent would not show the service
at all. For agent 2.1, `opensvc_hb_hook.py` uses the parts that do not depend on the agent.
A person's `svcmgr -s SVC start`, `stop`, `switch`, `freeze` and `thaw` are orders to the opensvc_hb daemon,
which then calls the agent with --cluster. Calls by the daemon, and actions limited by --rid, are left to the
agent.
"""

from __future__ import print_function

import errno
import json
import os
import socket
import time

try:
    import rcExceptions as ex
    import rcStatus
    import resHb
    from rcGlobalEnv import rcEnv
except ImportError:  # agent 2.1
    resHb = None

VERSION = "1"
"""The version of this file, shown by `hbmgr agent check`."""
SOCKET = os.environ.get("OPENSVC_HB_SOCKET") or "/run/opensvc/hb.sock"
PROTOCOL = 1
USAGE = 2
"""The code with which the daemon answers an unknown request."""

ANSWER_S = 0.5
"""How long a status waits for the daemon."""
ORDER_S = 3600.0
"""How long an order waits: for the end of the actions that it causes, which have limits of their own."""
BELIEVED_S = 1.0
"""How long the daemon's answer is cached."""
SILENT_S = 30.0
"""A daemon that did not answer in time is not asked again for so long: it costs half a second once."""

NOT_RUNNING = "open-ha daemons are not running"
UNDETERMINED = "unable to determine cluster service state"
RUNS_HERE = ("STARTED", "STARTING", "START_READY", "FROZEN_START")
FROZEN = ("FROZEN_STOP", "FROZEN_START")
BOTH_NODES = {"start": "on", "stop": "off"}
"""Verbs that apply to the service on any node; an older daemon does not know them."""
SHOWN_AS = {"frozen_start": "start_ready"}
"""OpenHA has no word of its own for an instance that is frozen while it runs."""


class DaemonError(Exception):
    """The daemon cannot be asked, or refuses; the text is for people."""


class DaemonSlow(DaemonError):
    """The daemon did not answer in time, and may still carry out the request."""


class UnknownVerb(DaemonError):
    """This release of the daemon has no such verb."""


class Daemon(object):
    """The daemon of this node, asked once for all the services that this process looks at."""

    def __init__(self):
        self.slow_at = None
        self.asked_at = None
        self.instances = {}

    def ask(self, request, wait_s):
        """Return the answer to one request; raise DaemonError when there is none."""
        deadline = time.time() + wait_s
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.settimeout(ANSWER_S)
            connection.connect(SOCKET)
            connection.sendall((json.dumps(dict(request, version=PROTOCOL)) + "\n").encode("utf-8"))
            answer = b""
            while not answer.endswith(b"\n"):
                connection.settimeout(max(0.01, min(wait_s, deadline - time.time())))
                part = connection.recv(65536)
                if not part:
                    raise DaemonError(NOT_RUNNING)
                answer += part
            return json.loads(answer.decode("utf-8"))
        except socket.timeout:
            raise DaemonSlow("the heartbeat daemon did not answer within %g s" % wait_s)
        except socket.error as error:
            if error.errno == errno.EAGAIN:  # too many ask at once
                raise DaemonSlow("the heartbeat daemon is busy")
            raise DaemonError(NOT_RUNNING)
        except ValueError:
            raise DaemonError(UNDETERMINED)
        finally:
            connection.close()

    def instance(self, name):
        """Return the daemon's cached record of a service here; None if the service is unknown."""
        now = time.time()
        if self.slow_at is not None and abs(now - self.slow_at) < SILENT_S:
            raise DaemonSlow("the heartbeat daemon does not answer")
        if self.asked_at is None or abs(now - self.asked_at) > BELIEVED_S:
            try:
                answer = self.ask({"request": "instances"}, ANSWER_S)
            except DaemonSlow:
                self.slow_at = time.time()
                raise
            self.instances = answer.get("instances") or {}
            self.asked_at = time.time()
        return self.instances.get(name)

    def instance_now(self, name):
        """Return the daemon's current information on a service."""
        answer = self.ask({"request": "instance", "service": name}, ANSWER_S)
        return answer if answer.get("ok") else None

    def order(self, verb, name, reason):
        """Give the daemon an order and wait for its end; raise DaemonError if it fails."""
        request = {"request": "command", "verb": verb, "services": [name], "reason": reason}
        answer = self.ask(request, ORDER_S)
        self.asked_at = None
        if not answer.get("ok"):
            refused = UnknownVerb if answer.get("code") == USAGE else DaemonError
            raise refused(answer.get("error") or answer.get("text") or "refused by the heartbeat daemon")
        return answer.get("text") or ""


DAEMON = Daemon()


def carry_out(wish, name):
    """Translate a command of the agent for the daemon, send it, and return the daemon's answer.

    `wish` is start, stop, switch, freeze or thaw; `name` is the service's name in the heartbeat. This is the
    only place where such commands are translated.
    """
    instance = DAEMON.instance(name)
    if instance is None:
        raise DaemonError("the heartbeat daemon does not know %s: hbmgr check says why" % name)
    state = str(instance.get("state"))
    kept = (instance.get("wish") or {}).get("word")
    reason = "svcmgr %s" % wish
    if wish in ("freeze", "thaw") and kept in ("off", "held"):
        if wish == "thaw" and state in FROZEN:
            try:
                DAEMON.order("unfreeze", name, reason)
            except DaemonError:  # only that target has frozen it here
                pass
        return "%s is to be %s in the heartbeat until somebody starts it" % (name, kept)
    if wish == "stop" and kept != "held":
        nodes = (DAEMON.instance_now(name) or {}).get("nodes") or {}
        frozen = sorted(node for node in nodes if nodes[node] == "FROZEN_START")
        if frozen:  # the daemon would keep the order, and stop it at the thaw
            raise DaemonError("%s is frozen on %s, and was not stopped: thaw it first" % (name, frozen[0]))
    if wish in BOTH_NODES:
        try:
            return DAEMON.order(BOTH_NODES[wish], name, reason)
        except UnknownVerb:
            pass  # what follows speaks of this node alone
    verbs = {"stop": ["freeze-stop"], "thaw": ["unfreeze"]}.get(wish, [wish])
    if wish == "freeze":
        verbs = ["freeze-start" if state in RUNS_HERE else "freeze-stop"]
    elif wish == "start" and state == "FROZEN_STOP":
        verbs = ["unfreeze", "start"]
    texts = [DAEMON.order(verb, name, reason) for verb in verbs]
    if wish == "thaw":  # the agent removes its own flag later, so the daemon still sees it
        return "%s: the heartbeat decides again" % name
    return texts[-1]


def stop_soon(name):
    """Ask the daemon to stop a service here because a monitored resource is down; do not wait."""
    request = {"request": "command", "verb": "freeze-stop", "services": [name]}
    try:
        DAEMON.ask(dict(request, reason="a resource that the agent monitors is down"), ANSWER_S)
    except DaemonSlow:
        pass  # it answers when the service has stopped


def seen(name, ask=DAEMON.instance):
    """Return the status of a service in the heartbeat: up, down or warn, and its messages as (level, text)."""
    try:
        instance = ask(name) or {}
    except DaemonError as error:
        return "warn", [("warn", str(error))]
    notes = [("info", str(note)) for note in instance.get("notes") or []]
    state = str(instance.get("state") or "unknown").lower()
    if state in ("started", "stopped"):
        return ("up" if state == "started" else "down"), notes
    text = "cluster service status is %s" % SHOWN_AS.get(state, state)
    return "warn", notes + [("warn", UNDETERMINED if state == "unknown" else text)]


def forget_old_status(picture, rid, name):
    """Delete the agent's cached status of a service if it shows another heartbeat state."""
    try:
        with open(picture) as file:
            shown = json.load(file)["resources"][rid]
    except (IOError, OSError, ValueError, KeyError, TypeError):
        return
    word, texts = seen(name)
    log = shown.get("log") or ""
    lines = log if isinstance(log, list) else log.splitlines()
    if (shown.get("status"), lines) != (word, ["%s: %s" % each for each in texts]):
        os.unlink(picture)


class Hb(resHb.Hb if resHb else object):
    """The heartbeat resource of agents 1.5 to 1.8."""

    def __init__(self, rid=None, name=None, **kwargs):
        resHb.Hb.__init__(self, rid, "hb.openha", **kwargs)
        self.name = name

    def cluster_name(self):
        """Return the service's name in the heartbeat."""
        return self.name or self.svc.svcname

    # -- what it shows --------------------------------------------------------------------

    def status(self, *args, **kwargs):
        """Return the current status: the agent's caches are as old as its last evaluation."""
        kwargs["refresh"] = True
        return resHb.Hb.status(self, *args, **kwargs)

    def _status(self, verbose=False):
        try:
            self.cluster_files()
        except Exception:  # two looks at once make the same links
            pass
        try:
            word, texts = seen(self.cluster_name())
        except Exception as error:  # whatever it is: the service must be shown
            word, texts = "warn", [("warn", "%s (%s)" % (UNDETERMINED, error))]
        for level, text in texts:
            try:
                self.status_log(text, level)
            except TypeError:  # before 1.8 there are no levels
                self.status_log(text)
        return {"up": rcStatus.UP, "down": rcStatus.DOWN}.get(word, rcStatus.WARN)

    def need_stonith(self):
        """Tell whether all other nodes are silent; False if this node's daemon cannot be asked."""
        try:
            answer = DAEMON.ask({"request": "instance", "service": self.cluster_name()}, ANSWER_S)
        except DaemonError:
            return False
        here = os.uname()[1].lower()
        peers = [state for node, state in (answer.get("nodes") or {}).items() if node != here]
        return bool(peers) and all(state == "UNKNOWN" for state in peers)

    # -- what a person asks of it ---------------------------------------------------------

    def on_add(self):
        """Drop an outdated cached status and patch agent 1.5; called when the service is built."""
        try:
            if hasattr(rcEnv, "paths"):  # 1.8 has a picture of the whole service
                picture = os.path.join(rcEnv.paths.pathvar, self.svc.svcname, "status.json")
                forget_old_status(picture, self.rid, self.cluster_name())
            if not hasattr(ex, "excEndAction"):
                self.listen_to_people()
        except Exception:  # the service works without this
            pass

    def listen_to_people(self):
        """Patch agent 1.5, which refuses start, stop and switch, to pass them to the daemon."""
        service, act = self.svc, self.svc.action

        def action(verb, *args, **kwargs):
            if verb not in ("start", "stop", "switch") or self.is_not_a_persons() or service.frozen():
                return act(verb, *args, **kwargs)
            try:
                self.pass_on(verb)
            except ex.excError as error:
                service.log.error(str(error))
                return 1
            return 0

        service.action = action

    def is_not_a_persons(self):
        """Tell whether an action comes from the daemon, or concerns only a part of the service."""
        options = getattr(self.svc, "options", None)
        if getattr(self.svc, "cluster", False) or getattr(options, "cluster", False):
            return True
        words = ("parm_rid", "parm_tags", "parm_subsets", "rid", "tags", "subsets")
        return any(getattr(options, word, None) for word in words)

    def pass_on(self, wish):
        """Give a person's order to the daemon, and wait for its end."""
        if getattr(self.svc, "lockfd", None) is not None:
            self.svc.svcunlock()  # the daemon calls the agent for it, which wants this lock
        try:
            self.log.info(carry_out(wish, self.cluster_name()))
        except DaemonError as error:
            raise ex.excError(str(error))

    def obey(self, wish):
        """Pass an action to the daemon, unless it comes from the daemon or is only partial."""
        if self.is_not_a_persons():
            return
        self.pass_on(wish)
        if hasattr(ex, "excEndAction"):
            raise ex.excEndAction("heartbeat actions done")

    def start(self):
        """Start the service, on the node that the heartbeat chooses."""
        self.obey("start")

    def stop(self):
        """Stop the service, and keep it stopped."""
        self.obey("stop")

    def switch(self):
        """Let the other node run the service."""
        self.obey("switch")

    def freeze(self):
        """Keep the service as it is; the agent sets its own flag afterwards."""
        self.pass_on("freeze")

    def thaw(self):
        """Let the heartbeat decide again."""
        self.pass_on("thaw")

    def freezestop(self):
        """Ask the daemon to stop the service here; this is the agent's monitor action."""
        try:
            stop_soon(self.cluster_name())
        except DaemonError as error:
            self.log.error(str(error))
