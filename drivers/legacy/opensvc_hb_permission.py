"""May an OpenSVC agent act on this resource of a heartbeat service, on this node, now?

Agents 1.5 to 1.8 and 2.1 pass each action on a resource through `Resource.do_action`, whatever command, option
or object has caused it. That method is patched to ask our daemon first. No answer means no.
Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import collections
import os
import syslog
import time

from opensvc_hb_daemon import DAEMON, IDLE, NO_SUCH_SERVICE, UNDETERMINED, DaemonError
from opensvc_hb_daemon import has_started_flag, is_halting, refusal, report_change

CALLER = "OPENSVC_HB_CALLER"
"""Set to 1 in the commands of our daemon. A person who does so overrules a refusal."""
SERVICE_TAG = "OPENSVC_HB_SERVICE"
"""Names the service that our daemon or its guardian starts or stops: see `node/ownership.py`."""
ANSWER_S = 10.0
PROBED_WITHIN_S = 30
"""How long the daemon may take to probe a new service."""
REPORTED_WITHIN_S = 15
"""How long another node may take to report that it has stopped a resource."""

# What an action does to a resource. An action that is not named below counts as USE.
NOTHING = "nothing"
USE = "use"
RELEASE = "release"
DESTROY = "destroy"
RELEASING = "stop shutdown rollback boot scsirelease".split()
NEUTRAL = """startstandby run presync postsync dns_update scsicheckreserv set_provisioned set_unprovisioned
    _pg_thaw""".split()
OVERWRITING_SYNCS = ("sync_restore", "sync_revert", "syncrevert")

# A heartbeat service that uses a resource. `name` is its name in the heartbeat. `is_direct` is False if the
# resource belongs to another object, such as a volume. `is_disabled` is True if its [hb#N] is disabled.
Owner = collections.namedtuple("Owner", "name svcname is_direct is_disabled")


class Command(object):
    """What the command of this process has done so far. A service's action may call a volume's action."""

    def __init__(self):
        self.is_running = False
        self.is_permitted = False  # True during an action on a resource that has got its permission
        self.was_refused = False
        self.changed_names = set()

    def run(self, action):
        """Run an action of the agent, tell the daemon what it has changed, and return its exit status."""
        if self.is_running:
            return action()
        self.is_running = True
        self.was_refused = False
        try:
            status = action()
        finally:
            self.is_running = False
            while self.changed_names:
                report_change(self.changed_names.pop())
        return 1 if self.was_refused else status  # the agents ignore some errors, as those of optional resources


COMMAND = Command()


def patch(resource_class, owners_of, error_class):
    """Make all resources ask for permission; `owners_of` returns the owners of an agent's object."""
    if hasattr(resource_class, "do_action_unasked"):
        return

    def do_action(resource, action):
        effect = effect_of(resource, action)
        owners = [] if effect == NOTHING or COMMAND.is_permitted else owners_of(resource.svc)
        if not owners:
            return resource.do_action_unasked(action)
        try:
            check_owners(owners, effect, "%s %s" % (action, resource.rid), resource.svc.log)
        except DaemonError as error:
            COMMAND.was_refused = True
            raise error_class(refusal("%s is refused" % action, error))
        COMMAND.is_permitted = True
        try:
            return resource.do_action_unasked(action)
        finally:
            COMMAND.is_permitted = False

    resource_class.do_action_unasked = resource_class.do_action
    resource_class.do_action = do_action


def effect_of(resource, action):
    if str(resource.rid).startswith(("hb#", "stonith#")) or getattr(resource.svc.options, "dry_run", False):
        return NOTHING
    if action in NEUTRAL or (action.startswith("sync") and action not in OVERWRITING_SYNCS):
        return NOTHING
    if action == "start" and may_run_everywhere(resource):
        return NOTHING
    if action in RELEASING:
        return RELEASE
    return DESTROY if action == "unprovision" else USE


def may_run_everywhere(resource):
    """Tell whether a resource may be started on a node that does not run its service."""
    if hasattr(resource, "stopstandby"):  # DRBD has a standby role, and a start makes it the primary
        return False
    if getattr(resource.svc, "kind", "") == "vol" and resource.svc.topology == "flex":
        return True
    return getattr(resource, "is_standby", False) or os.uname()[1].lower() in getattr(resource, "always_on", ())


def check_owners(owners, effect, action_text, log):
    """Raise DaemonError unless our daemon has ordered an action, or permits it, or a person overrules it."""
    # An application inherits the environment of its start, which is no permission for other services.
    tag = os.environ.get(SERVICE_TAG)
    if any(tag in (owner.name, owner.svcname) for owner in owners):
        return
    for owner in owners:
        try:
            check(owner, effect)
        except DaemonError as error:
            if tag or os.environ.get(CALLER) != "1":
                raise
            text = "%s of %s: %s overrules this refusal: %s" % (action_text, owner.name, CALLER, error)
            log.warning(text)
            syslog.syslog(syslog.LOG_DAEMON | syslog.LOG_WARNING, "opensvc-hb: " + text)
            report_change(owner.name, overruled=action_text)
        COMMAND.changed_names.add(owner.name)


def check(owner, effect):
    """Raise DaemonError unless this effect on a resource of the service is permitted here."""
    if effect == RELEASE:
        check_release(owner)
        return
    instance = probed_instance(owner.name)
    state = instance.get("state")
    if state == "STARTED" and effect == DESTROY:
        raise running_error(owner)
    if state in ("STARTED", "STARTING", "FROZEN_START") and not owner.is_disabled:
        return
    nodes = [] if owner.is_disabled else rivals(instance)
    if nodes:
        problem = "%s runs or may start on %s" % (owner.name, " and ".join(nodes))
        raise DaemonError("%s: type the command where it runs, or first type hbmgr off %s" % (problem, owner.name))
    must_be_down_elsewhere(owner.name)


def check_release(owner):
    """A node that does not run a service may always release its resources, even without the daemon."""
    if owner.is_disabled:
        return
    try:
        state = instance_of(owner.name).get("state")
    except DaemonError:
        if has_started_flag(owner.svcname) and not is_halting():
            raise
        return
    may_run = state in ("STARTED", "STARTING") or (state == "UNKNOWN" and has_started_flag(owner.svcname))
    if may_run and not owner.is_direct:
        raise running_error(owner)


def running_error(owner):
    return DaemonError("{0} runs here and uses it: first type hbmgr off {0}, or hbmgr hold {0}".format(owner.name))


def rivals(instance):
    """Return the other nodes that run a service, or that may start it at any time."""
    nodes = [node for node in may_run_on(instance) if node != os.uname()[1].lower()]
    if instance.get("state") in ("START_FAILED", "STOP_FAILED"):  # a person repairs it where it has failed
        return [node for node in nodes if instance["nodes"].get(node) not in IDLE + ("START_FAILED",)]
    return nodes


def may_run_on(instance):
    return instance.get("may_run_on", instance.get("nodes", []))  # during an upgrade the daemon may be older


def must_be_down_elsewhere(name):
    """Raise DaemonError if another node has resources of a service up, whoever has started them."""
    for _ in range(REPORTED_WITHIN_S):  # wait: agent 2.1 provisions on one node right after the other
        nodes = instance_of(name).get("up_on")
        if not nodes:
            return
        time.sleep(1)
    raise DaemonError("resources of %s are up on %s: stop them there first" % (name, " and ".join(nodes)))


def must_be_off(name):
    """Raise DaemonError unless the daemon knows that every node keeps a service stopped."""
    nodes = may_run_on(probed_instance(name))
    if nodes:
        problem = "%s may run or start on %s" % (name, " and ".join(nodes))
        raise DaemonError("%s: first type hbmgr off %s, which must succeed" % (problem, name))


def probed_instance(name):
    for _ in range(PROBED_WITHIN_S):  # wait: right after `deploy`, the daemon still probes the new service
        instance = instance_of(name)
        if instance.get("state") != "UNKNOWN":
            break
        time.sleep(1)
    return instance


def instance_of(name):
    """Return the daemon's answer about a service; for a new service it has no state and no nodes."""
    instance = DAEMON.ask({"request": "instance", "service": name}, ANSWER_S)
    if not instance.get("ok") and instance.get("code") != NO_SUCH_SERVICE:
        raise DaemonError("%s (%s): type the command again later" % (UNDETERMINED, instance.get("error")))
    return instance
