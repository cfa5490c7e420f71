"""[hb#N] type = OpenHA inside an OpenSVC agent: shows the daemon's state, and passes it a person's orders.

`hbmgr agent install` replaces the OpenHA driver of agents 1.5 to 1.8 with this file; `hbmgr agent remove`
undoes that. The agents load it by name, with Python 2.6, 2.7 or 3, and offer only the standard library and
their own modules. Nothing here may fail during the import or a status: the agent would not show the service
at all. For agent 2.1, `opensvc_hb_hook.py` uses the parts that do not depend on the agent.
`opensvc_hb_actions.py` says what a person's actions mean. The daemon calls the agent with --cluster, and those
calls are left to the agent. As long as OpenHA is in charge of the node, the agent's own driver does the work.
"""

from __future__ import print_function

import errno
import glob
import json
import os
import socket
import sys
import time
import types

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
NO_SUCH_SERVICE = 3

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
IDLE = ("STOPPED", "FROZEN_STOP")
FROZEN = ("FROZEN_STOP", "FROZEN_START")
MOVES = ("start", "stop", "restart", "switch")
BOTH_NODES = {"start": "on", "stop": "off"}
"""Verbs that apply to the service on any node; an older daemon does not know them."""
OPENHA = (
    ("/etc/openha/monitor", "/usr/lib/openha/bin/nmond"),
    ("/usr/local/cluster/conf/monitor", "/usr/local/cluster/bin/nmond"),
)
"""Where the agents look for OpenHA. A node that has moved to our daemon cannot run that program."""
LINK = os.path.splitext(os.path.abspath(__file__))[0] + ".py"
KEPT = LINK + ".opensvc-hb-kept"


def load(name, path):
    """Import a file that is not on the agent's path, and leave no bytecode."""
    module = sys.modules[name] = types.ModuleType(name)
    with open(path) as file:
        exec(compile(file.read(), path, "exec", 0, True), module.__dict__)
    return module


actions = load("opensvc_hb_actions", os.path.dirname(os.path.realpath(LINK)) + "/opensvc_hb_actions.py")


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

    def order(self, verb, name, reason, **more):
        """Give the daemon an order and wait for its end; raise DaemonError if it fails."""
        request = dict(more, request="command", verb=verb, services=[name], reason=reason)
        answer = self.ask(request, ORDER_S)
        self.asked_at = None
        if not answer.get("ok"):
            refused = UnknownVerb if answer.get("code") == USAGE else DaemonError
            raise refused(answer.get("error") or answer.get("text") or "refused by the heartbeat daemon")
        return answer.get("text") or ""


DAEMON = Daemon()


def act(name, action, options, log, by_agent):
    """Do what a person's action means for the service `name`; return the exit status.

    `options` has the agent's options by their names; `by_agent` lets the agent do the action.
    """
    meaning, instead = actions.meaning_of(action, options)
    if meaning == actions.MONITOR:
        if action == "toc":
            log.info("the heartbeat's monitor decides on %s: see hbmgr events %s" % (name, name))
        return 0
    try:
        if meaning == actions.REFUSED:
            raise DaemonError("%s is managed by a heartbeat: %s" % (name, instead.format(name)))
        if meaning == actions.PART and action in ("start", "restart") and runs_elsewhere(name):
            log.warning("%s runs on %s: what you start here runs twice" % (name, runs_elsewhere(name)))
        elif meaning == actions.WHEN_OFF:
            must_be_off(name)
        elif meaning == actions.WHEN_IDLE and runs_here(name):
            log.info("%s runs here already" % name)
            return 0
        elif meaning == actions.ORDER and not give_order(name, action, options, log):
            return 0
    except DaemonError as error:
        log.error("%s: %s" % (action, error))
        return 1
    try:
        return by_agent()
    finally:
        if meaning != actions.AGENT:
            report_change(name)


def give_order(name, action, options, log):
    """Have the daemon do an action; tell whether the agent has a part of its own to do afterwards."""
    here, reason = os.uname()[1].lower(), "svcmgr %s" % action
    to = here if action == "takeover" else options.get("to") or options.get("destination_node") or ""
    is_local = bool(options.get("local"))
    if action == "shutdown" and is_local:
        if runs_here(name):
            log.info(shut_down(name, reason, options.get("is_drained")))
    elif action == "start" and is_local and runs_elsewhere(name):
        raise DaemonError("%s runs on %s: to bring it here, type takeover" % (name, runs_elsewhere(name)))
    elif action in ("switch", "takeover", "move"):
        if action == "move" and not to:
            raise DaemonError("name the node: move --to NODE")
        log.info(DAEMON.order("switch", name, reason, to=to or ("" if runs_here(name) else here)))
    elif is_local and action in ("stop", "restart") and known(name).get("state") in IDLE:
        log.info("%s does not run here: nothing was done" % name)
    else:
        for wish in {"restart": ("stop", "start"), "shutdown": ("stop",)}.get(action, (action,)):
            log.info(carry_out(wish, name, is_local and action != "restart"))
    return action in ("freeze", "thaw", "shutdown")  # its own flag; standby resources


def shut_down(name, reason, is_drained):
    """Hand a service over; a drained node stops it even if no other node can take it."""
    try:  # only `force` lets the daemon stop a service on a frozen node
        return DAEMON.order("switch", name, reason, force=True)
    except DaemonError:
        if not is_drained:  # the daemon would start it here again
            raise
        return DAEMON.order("stop", name, reason, force=True)


def runs_elsewhere(name):
    """Return another node that runs a service; "" if the daemon knows none, or does not answer."""
    try:
        nodes = (DAEMON.instance_now(name) or {}).get("nodes") or {}
    except DaemonError:
        return ""
    return next((node for node in nodes if node != os.uname()[1].lower() and nodes[node] in RUNS_HERE), "")


def known(name):
    """Return the daemon's record of a service here; raise DaemonError if it has none."""
    instance = DAEMON.instance(name)
    if instance is None:
        raise DaemonError("the heartbeat daemon does not know %s: hbmgr check says why" % name)
    return instance


def runs_here(name):
    """Tell whether the daemon runs a service on this node; without a daemon, it does not."""
    try:
        return (DAEMON.instance(name) or {}).get("state") in RUNS_HERE
    except DaemonSlow:
        raise
    except DaemonError:
        return False


def must_be_off(name):
    """Raise DaemonError unless the daemon keeps a service stopped here, and no node is known to run it."""
    instance = DAEMON.ask({"request": "instance", "service": name}, ANSWER_S)
    if instance.get("code") == NO_SUCH_SERVICE:  # it was just created, or is not the heartbeat's
        return
    if not instance.get("ok"):
        raise DaemonError("%s (%s): type the command again later" % (UNDETERMINED, instance.get("error")))
    if instance.get("state") != "FROZEN_STOP" or set((instance.get("nodes") or {}).values()) & set(RUNS_HERE):
        raise DaemonError("the heartbeat runs %s, or may start it: first type hbmgr off %s" % (name, name))


def report_change(name):
    """Ask the daemon to look at a service that the agent has changed."""
    try:
        DAEMON.ask({"request": "changed", "service": name}, ANSWER_S)
    except DaemonError:  # a daemon looks at its start, and every minute
        pass


def carry_out(wish, name, is_local=False):
    """Give the daemon the orders for start, stop, freeze or thaw; return the daemon's answer."""
    instance = known(name)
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
    if wish in BOTH_NODES and not is_local:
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
    if wish == "stop" and is_local:
        return "%s; this node takes it again after: hbmgr unfreeze %s" % (texts[-1], name)
    if wish == "thaw":  # the agent removes its own flag later, so the daemon still sees it
        return "%s: the heartbeat decides again" % name
    return texts[-1]


def seen(name, ask=DAEMON.instance):
    """Return the status of a service in the heartbeat: up, down or warn, and its messages as (level, text)."""
    try:
        instance = ask(name) or {}
    except DaemonError as error:
        return "warn", [("warn", str(error))]
    notes = [("info", str(note)) for note in instance.get("notes") or []]
    notes += [("warn", str(warning)) for warning in instance.get("warnings") or []]
    state = str(instance.get("state") or "unknown").lower()
    if state in ("started", "stopped"):
        return ("up" if state == "started" else "down"), notes
    text = "cluster service status is %s" % state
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


def is_openha_in_charge():
    """Tell whether OpenHA is set up on this node and can run, while our daemon does not run."""
    programs = [program for monitor, program in OPENHA if os.path.exists(monitor)]
    if not programs:
        return False
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.settimeout(ANSWER_S)
        if connection.connect_ex(SOCKET) not in (errno.ENOENT, errno.ECONNREFUSED):
            return False
    finally:
        connection.close()
    return any(os.access(program, os.X_OK) for program in programs) or any(
        program_of(process) in programs for process in glob.glob("/proc/[0-9]*")
    )


def program_of(process):
    """Return the first word of a process's command line; "" if the process has ended."""
    try:
        with open(process + "/cmdline", "rb") as file:
            return file.read().split(b"\0")[0].decode("utf-8", "replace")
    except (IOError, OSError):
        return ""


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
        """Patch the service, and drop an outdated cached status; called when the service is built."""
        try:
            if not self.disabled:
                self.listen_to_people()
                self.take_over_restarts()
            if hasattr(rcEnv, "paths"):  # 1.8 has a picture of the whole service
                picture = os.path.join(rcEnv.paths.pathvar, self.svc.svcname, "status.json")
                forget_old_status(picture, self.rid, self.cluster_name())
        except Exception:  # the service works without this
            pass

    def listen_to_people(self):
        """Patch the service's actions, so that the table decides on those of a person."""
        service, by_agent = self.svc, self.svc.action

        def action(verb, *args, **kwargs):
            options = options_of(service, args, kwargs)
            is_ours = options.get("cluster") and verb not in ("resource_monitor", "toc")
            # The agent calls `freeze` and `thaw` below, and refuses to move what it has frozen.
            if is_ours or verb in ("freeze", "thaw") or (verb in MOVES and service.frozen()):
                return by_agent(verb, *args, **kwargs)
            options["local"] = verb == "shutdown"  # each node does that at its halt
            return act(
                self.cluster_name(), verb, options, service.log, lambda: by_agent(verb, *args, **kwargs)
            )

        service.action = action

    def take_over_restarts(self):
        """Patch the agent's resources, which restart themselves during a status: the daemon does that."""
        self.svc.is_restarted_by_heartbeat = True
        base = getattr(sys.modules.get("resources"), "Resource", None)
        restart = getattr(base, "do_restart", None)
        if restart is None or hasattr(base, "agents_restart"):
            return

        def do_restart(resource, *args, **kwargs):
            is_standby = rcEnv.nodename in getattr(resource, "always_on", ())
            if is_standby or not hasattr(resource.svc, "is_restarted_by_heartbeat"):
                restart(resource, *args, **kwargs)

        base.agents_restart, base.do_restart = restart, do_restart

    def pass_on(self, wish):
        """Give a person's order to the daemon, and wait for its end."""
        try:
            self.log.info(carry_out(wish, self.cluster_name()))
        except DaemonError as error:
            raise ex.excError(str(error))

    def freeze(self):
        """Keep the service as it is; the agent sets its own flag afterwards."""
        self.pass_on("freeze")

    def thaw(self):
        """Let the heartbeat decide again."""
        self.pass_on("thaw")


def options_of(service, args, kwargs):
    """Return the options that are set for an action; each agent keeps them in other places."""
    options = {}
    own = dict((name, vars(service).get(name)) for name in ("cluster", "destination_node"))
    for place in (own, getattr(service, "options", None), kwargs) + args[:1]:
        found = place if isinstance(place, dict) else getattr(place, "__dict__", {})
        options.update((name.replace("parm_", ""), value) for name, value in found.items() if value)
    if args and isinstance(args[0], list) and args[0]:  # before 1.8 the first argument is the rids
        options["rid"] = args[0]
    return options


if resHb and os.path.exists(KEPT) and is_openha_in_charge():
    Hb = load("resHbOpenHA_kept", KEPT).Hb
