"""Carries out a person's action in an OpenSVC agent for a service of the heartbeat.

`opensvc_hb_actions.py` says what the action means. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import glob
import os
import subprocess

import opensvc_hb_actions as actions
import opensvc_hb_detached as detached
from opensvc_hb_daemon import ANSWER_S, DAEMON, IDLE, NO_SUCH_SERVICE, ORDER_S, STARTED
from opensvc_hb_daemon import DaemonDown, DaemonError, DaemonSlow, has_started_flag, is_halting, refusal
from opensvc_hb_permission import COMMAND, PROBED_WITHIN_S, must_be_off

DRAIN = "om node drain"  # the standby reason that marks a drain; `om node thaw` ends only such a standby
RUNS_HERE = ("STARTED", "STARTING", "START_READY", "FROZEN_START")
FROZEN = ("FROZEN_STOP", "FROZEN_START")
FAILED = ("START_FAILED", "STOP_FAILED")
BOTH_NODES = {"start": "on", "stop": "off"}
"""The verbs that apply to the service on any node."""


def run_command(action, steps):
    """Run a person's action on a service of the heartbeat; return the exit status."""
    if action == "restart":  # its stop may kill the command, and its start must still follow
        return detached.run(lambda: COMMAND.run(steps))
    return COMMAND.run(steps)


def act(name, action, options, log, by_agent):
    """Do what a person's action means for the service `name`; return the exit status.

    `options` has the agent's options by their names, and `svcname`. `by_agent` lets the agent do the
    action; with a verb, the agent does that on this node, as if the daemon had called it.
    """
    meaning, advice = actions.meaning_of(action, options)
    if meaning == actions.MONITOR:
        if action == "toc":
            log.info("the heartbeat's monitor decides on %s: see hbmgr events %s" % (name, name))
        return 0
    try:
        if meaning == actions.REFUSED:
            raise DaemonError("%s is managed by a heartbeat: %s" % (name, advice.format(name)))
        if meaning == actions.WHEN_OFF:
            must_be_off(name)
        elif meaning == actions.WHEN_IDLE and runs_here(options["svcname"]):
            log.info("%s runs here already" % name)
            return 0
        elif meaning == actions.ORDER and not give_order(name, action, options, log, by_agent):
            return 0
    except DaemonError as error:
        log.error(refusal(action, error))
        return 1
    if meaning != actions.AGENT or action == "startstandby":
        COMMAND.changed_names.add(name)
    return by_agent()


def give_order(name, action, options, log, by_agent):
    """Have the daemon do an action; tell whether the agent has a part of its own to do afterwards."""
    local_node = os.uname()[1].lower()
    reason = "svcmgr %s" % action
    to = local_node if action == "takeover" else options.get("to") or options.get("destination_node") or ""
    is_local = bool(options.get("local"))
    if action == "shutdown" and is_local:
        try:
            if runs_here(options["svcname"]):
                log.info(shut_down(name, reason, options.get("is_drained")))
        except DaemonError:
            if not is_halting():
                raise
            by_agent("stop")
    elif action == "start" and is_local and runs_elsewhere(name):
        raise DaemonError("%s runs on %s: to bring it here, run takeover" % (name, runs_elsewhere(name)))
    elif action in ("switch", "takeover", "move"):
        if action == "move" and not to:
            raise DaemonError("name the node: move --to NODE")
        to = to or ("" if runs_here(name) else local_node)
        log.info(move("switch", name, reason, options, to=to))
    elif action == "giveback":
        log.info(give_back(name, reason, options))
    elif action == "clear":
        if set(states_of(name).values()).intersection(FAILED):
            log.info(DAEMON.order("retry", name, reason))
    elif is_local and action in ("stop", "restart") and known(name).get("state") in IDLE:
        log.info("%s does not run here: nothing was done" % name)
    elif action == "restart" and set(states_of(name).values()).intersection(RUNS_HERE):
        restart(name, reason)
    else:
        log.info(carry_out({"shutdown": "stop", "restart": "start"}.get(action, action), name, is_local))
    return action in ("clear", "freeze", "thaw", "shutdown")  # the agent has its own flags and standby resources


def restart(name, reason):
    """Restart a service where it runs. It stays STARTED and keeps its target, so a takeover remains possible."""
    environment = dict(os.environ, PATH=os.environ.get("PATH", "") + ":/usr/local/bin:/usr/bin")
    try:
        status = subprocess.call(["hbmgr", "restart", name, "--all", "--reason", reason], env=environment)
    except OSError as error:
        raise DaemonError("hbmgr cannot be run: %s" % error)
    if status:
        raise DaemonError("%s was not restarted: see hbmgr status %s" % (name, name))


def move(verb, name, reason, options, **extra_fields):
    """Order a planned move. The daemon judges it by its last comparison, which may be outdated."""
    if options.get("force"):
        return DAEMON.order(verb, name, reason, force=True, **extra_fields)
    compare_nodes()
    return DAEMON.order(verb, name, reason, **extra_fields)


def compare_nodes():
    """Have the nodes compared, and return the notes about untried settings; none without a timely answer."""
    try:
        return DAEMON.ask({"request": "compare"}, PROBED_WITHIN_S).get("notes") or []
    except DaemonSlow:  # a node with a hung disk must be able to hand over
        return []


def give_back(name, reason, options):
    """The daemon is content with the best node that is left. For an agent, a giveback without a move has failed."""
    states = states_of(name)
    reply_text = move("giveback", name, reason, options)
    if states_of(name) == states and next(iter(states.values()), "") not in RUNS_HERE:
        raise DaemonError(reply_text)
    return reply_text


def states_of(name):
    """Return a service's state on each of its nodes, the primary node first."""
    return (DAEMON.instance_now(name) or {}).get("nodes") or {}


def leave_node(is_drain):
    """Prepare a shutdown or a drain of the agent's daemon, which reports success even if a service stays."""
    if is_halting():
        return
    running = []
    for flag_path in sorted(glob.glob(STARTED % "*")):
        name = os.path.splitext(os.path.basename(flag_path))[0]
        if runs_here(name):
            DAEMON.instance_now(name)  # raises if the daemon is down: nothing can be handed over
            running.append(name)
            if not is_drain:
                shut_down(name, "om daemon shutdown", False)
    if is_drain:
        if running:
            require_tried_settings(running)
        order_node("standby")


def require_tried_settings(svcnames):
    """A drain is a forced standby, because it stops what cannot move. So the daemon would not refuse it."""
    for svcname, _node, text in compare_nodes():
        if svcname in svcnames:
            advice = "Nothing was moved. To move all anyway: hbmgr standby --force"
            raise DaemonError("%s: %s\n%s" % (svcname, text, advice))


def order_node(request):
    """Order a drain's forced `standby`, or end it by `online`; without a daemon do nothing."""
    try:
        status = DAEMON.ask({"request": "status"}, PROBED_WITHIN_S).get("status") or {}
    except DaemonDown:
        return
    reason = status.get("standby", {}).get(status.get("node"), {}).get("why")  # None if the node is online
    if request == "standby" or reason == DRAIN:
        reason = DRAIN if reason is None else ""  # keep an operator's own standby, so a thaw does not end it
        reply = DAEMON.ask({"request": request, "force": True, "reason": reason}, ORDER_S)
        if not reply.get("ok"):
            raise DaemonError(reply.get("error"))


def shut_down(name, reason, is_drained):
    """Hand a service over; a drained node stops it even if no other node can take it."""
    try:  # only `force` lets the daemon stop a service on a frozen node
        return DAEMON.order("switch", name, reason, force=True)
    except DaemonError:
        if not is_drained:  # unless the node is drained, the daemon would restart the service here
            raise
        return DAEMON.order("stop", name, reason, force=True)


def runs_elsewhere(name):
    """Return another node that runs a service; "" if the daemon knows none, or does not answer."""
    try:
        nodes = states_of(name)
    except DaemonError:
        return ""
    return next((node for node in nodes if node != os.uname()[1].lower() and nodes[node] in RUNS_HERE), "")


def known(name):
    """Return the daemon's record of a service here; raise DaemonError if it has none."""
    instance = DAEMON.instance(name)
    if instance is None:
        raise DaemonError("the heartbeat daemon does not know %s: hbmgr check says why" % name)
    return instance


def runs_here(svcname):
    """Tell whether a service runs on this node; if the daemon is down or cannot tell, its flag counts."""
    try:
        reply = DAEMON.ask({"request": "instance", "service": svcname}, ANSWER_S)
        state = "" if reply.get("code") == NO_SUCH_SERVICE else reply.get("state", "UNKNOWN")
    except DaemonSlow:
        raise
    except DaemonError:
        state = "UNKNOWN"
    return has_started_flag(svcname) if state == "UNKNOWN" else state in RUNS_HERE


def carry_out(request, name, is_local=False):
    """Give the daemon the orders for start, stop, freeze or thaw; return the daemon's answer."""
    instance = known(name)
    state = str(instance.get("state"))
    target = instance.get("wish") or {}
    target_state = target.get("word")
    reason = "svcmgr %s" % request
    if request in ("freeze", "thaw") and target_state in ("off", "held"):
        if request == "thaw" and state in FROZEN:
            try:
                DAEMON.order("unfreeze", name, reason)
            except DaemonError:  # nothing to unfreeze: only the target state (off or held) froze the instance
                pass
        return "%s is to be %s in the heartbeat until somebody starts it" % (name, target_state)
    if target_state == "held":
        hold = ": ".join(filter(None, (target.get("who"), target.get("why"))))
        raise DaemonError("{0} is held ({1}): only hbmgr on {0} or hbmgr off {0} ends that".format(name, hold))
    if request == "stop":
        nodes = states_of(name)
        frozen = sorted(node for node in nodes if nodes[node] == "FROZEN_START")
        if frozen:  # the daemon would defer the order, and stop the service at the thaw
            raise DaemonError("%s is frozen on %s, and was not stopped: thaw it first" % (name, frozen[0]))
    if request in BOTH_NODES and not is_local:
        return DAEMON.order(BOTH_NODES[request], name, reason)
    verbs = {"stop": ["freeze-stop"], "thaw": ["unfreeze"]}.get(request, [request])
    if request == "freeze":
        verbs = ["freeze-start" if state in RUNS_HERE else "freeze-stop"]
    elif request == "start" and state == "FROZEN_STOP":
        verbs = ["unfreeze", "start"]
    replies = [DAEMON.order(verb, name, reason) for verb in verbs]
    if request == "stop" and is_local:
        return "%s; this node takes it again after: hbmgr unfreeze %s" % (replies[-1], name)
    if request == "thaw":  # the daemon's reply would still say frozen: OpenSVC removes its flag later
        return "%s: the heartbeat decides again" % name
    return replies[-1]


def let_programs_wait(service):
    """Patch the [app#N] of agents 1.8 and 2.1, which skip a start or stop while a status has their lock."""

    def with_timeout(lock):
        def waiting_lock(action=None, **options):
            return lock(action, **(dict(options, timeout=5) if action in ("start", "stop") else options))

        return waiting_lock

    for rid, resource in getattr(service, "resources_by_id", {}).items():
        if str(rid).startswith("app#") and hasattr(resource, "lock"):  # in OpenSVC 1.5 a rid may be None
            resource.lock = with_timeout(type(resource).lock.__get__(resource))


def options_of(service, args, kwargs):
    """Return the options that are set for an action; each agent keeps them in other places."""
    options = {}
    svc_attrs = dict((name, vars(service).get(name)) for name in ("cluster", "destination_node"))
    for source in (svc_attrs, getattr(service, "options", None), kwargs) + args[:1]:
        values = source if isinstance(source, dict) else getattr(source, "__dict__", {})
        options.update((name.replace("parm_", ""), value) for name, value in values.items() if value)
    if args and isinstance(args[0], list) and args[0]:  # before 1.8 the first argument is the rids
        options["rid"] = args[0]
    return options
