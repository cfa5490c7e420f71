"""Decides whether an OpenSVC agent may act on a resource of a heartbeat service, on this node, now.

Agents 1.5 to 1.8 and 2.1 pass each action on a resource through `Resource.do_action`, whatever command, option
or object has caused it. That method is patched to ask our daemon first. No answer means no.
It asks for the resource's own service, and for each other service that has the same disk or address.
Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import collections
import contextlib
import json
import os
import socket
import syslog
import time

from opensvc_hb_daemon import DAEMON, IDLE, NO_SUCH_SERVICE, SOCKET, UNDETERMINED, DaemonError
from opensvc_hb_daemon import has_started_flag, is_halting, refusal, report_change

CALLER = "OPENSVC_HB_CALLER"
"""Set to 1 in the commands of our daemon. A person who does so overrules a refusal."""
SERVICE_TAG = "OPENSVC_HB_SERVICE"
"""Names the service that our daemon or its guardian starts or stops: see `node/ownership.py`."""
RUNTIME = os.path.dirname(SOCKET)
STOP_NOTES = RUNTIME + "/%s.stopped-by-hand"
SLACK = "/proc/self/timerslack_ns"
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
SEND = "send"  # this node's data replace those of other nodes
SEND_FILES = "send files"  # the same for the service's own files
SENDING = (SEND, SEND_FILES)
RELEASING = "stop shutdown rollback boot scsirelease".split()
NEUTRAL = """startstandby run presync postsync dns_update scsicheckreserv set_provisioned set_unprovisioned
    _pg_thaw""".split()
OVERWRITING_SYNCS = ("sync_restore", "sync_revert", "syncrevert")
SENDING_SYNCS = ("syncnodes", "syncdrp", "syncall", "syncfull", "syncfullsync", "syncupdate")
RUNNING = ("STARTED", "STARTING", "FROZEN_START")
# For each type of resource: the kind of holding (`node/ownership.py`), and the attributes that may name it.
HOLDINGS = {
    "fs": ("DEVICE", ("device",)),
    "ip": ("ADDRESS", ("ipname", "ipName")),
    "disk.vg": ("VOLUME_GROUP", ("name",)),
    "disk.zpool": ("POOL", ("name",)),
    "disk.md": ("ARRAY", ("uuid",)),
    "disk.drbd": ("REPLICATED_DISK", ("res",)),
    "disk.loop": ("LOOP_FILE", ("loopfile", "loopFile")),
}

# A heartbeat service that uses a resource. `name` is its name in the heartbeat. `is_direct` is False if the
# resource belongs to another object, such as a volume. `is_disabled` is True if its [hb#N] is disabled.
Owner = collections.namedtuple("Owner", "name svcname is_direct is_disabled")
Claim = collections.namedtuple("Claim", "name svcname kind value")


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
        if effect == NOTHING or COMMAND.is_permitted:
            return resource.do_action_unasked(action)
        owners = owners_of(resource.svc)
        others = other_owners(resource, owners)
        if not owners and not others:
            return resource.do_action_unasked(action)
        action_text = "%s %s" % (action, resource.rid)
        try:
            if not is_ordered(owners + [owner for owner, _ in others]):
                check_others(others, effect, action_text, resource.svc.log)
                check_owners(owners, effect, action_text, resource.svc.log)
                if action == "stop":
                    note_stop(owners, resource.rid)
            if action == "start":
                forget_stop(owners, resource.rid)
        except DaemonError as error:
            if effect == SEND_FILES and getattr(resource.svc.options, "force", False):
                COMMAND.was_refused = True  # a person must not believe that an edit was sent
            if effect in SENDING:  # no error: a scheduler asks for this on each node, and other syncs follow
                resource.svc.log.warning(refusal("%s is skipped" % action_text, error))
                return None
            COMMAND.was_refused = True
            raise error_class(refusal("%s is refused" % action, error))
        COMMAND.is_permitted = True
        try:
            if not owners or not starts_program(resource, action):
                return resource.do_action_unasked(action)
            with tagged(owners[0].svcname, resource.rid):
                return resource.do_action_unasked(action)
        finally:
            COMMAND.is_permitted = False

    resource_class.do_action_unasked = resource_class.do_action
    resource_class.do_action = do_action


def note_stop(owners, rid):
    """Tell the daemon's monitor that a person stops a resource: see `linux/tracking/stop_notes.py`."""
    for owner in owners:
        if not owner.is_direct or owner.is_disabled or not has_started_flag(owner.svcname):
            continue
        if not is_started_here(owner.name):
            continue
        folder = STOP_NOTES % owner.svcname
        try:
            if not os.path.isdir(folder):
                os.mkdir(folder)
            with open(os.path.join(folder, rid), "w") as file:
                file.write(str(os.getpid()))
        except (IOError, OSError) as error:
            raise DaemonError("the monitor would undo it (%s): first run hbmgr hold %s" % (error, owner.name))


def is_started_here(name):
    try:
        return instance_of(name).get("state") == "STARTED"
    except DaemonError:  # no monitor runs
        return False


def forget_stop(owners, rid):
    for owner in owners:
        try:
            if owner.is_direct:
                os.unlink(os.path.join(STOP_NOTES % owner.svcname, rid))
        except OSError:  # nobody has stopped it
            pass


def effect_of(resource, action):
    if str(resource.rid).startswith(("hb#", "stonith#")) or getattr(resource.svc.options, "dry_run", False):
        return NOTHING
    # The agent's own sync#i1 sends each node's system files, wherever the service runs.
    has_data = getattr(resource, "target", None) and resource.rid != "sync#i1"
    if has_data and action.replace("_", "") in SENDING_SYNCS:
        return SEND_FILES if resource.rid == "sync#i0" else SEND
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


def starts_program(resource, action):
    return action in ("start", "provision") and str(resource.rid).startswith(("app#", "container#")) and not (
        may_run_everywhere(resource)
    )


@contextlib.contextmanager
def tagged(svcname, rid):
    """Tag the processes of a start with their resource: see `linux/tracking/process_tags.py`."""
    tags = {SERVICE_TAG: svcname, "OPENSVC_HB_RESOURCE": rid, "OPENSVC_HB_ACTION": "start"}
    tags["OPENSVC_HB_ROOT"] = os.path.dirname(os.path.dirname(RUNTIME))
    number, token = tag_of(svcname, rid) or tag_of(svcname, "") or ("", "")
    tags["OPENSVC_HB_START"] = token
    inherited = dict((name, os.environ[name]) for name in tags if name in os.environ)
    os.environ.update(tags)
    inherited_number = swap_timer_slack(number)
    try:
        yield
    finally:
        swap_timer_slack(inherited_number)
        for name in tags:
            os.environ.pop(name, None)
        os.environ.update(inherited)


def tag_of(svcname, rid):
    """Return the number and the token that the daemon has made for a resource; None if it has made none."""
    try:
        return os.readlink("%s/marks/=%s %s" % (RUNTIME, svcname, rid)).split()[:2]
    except OSError:
        return None


def swap_timer_slack(number):
    """Set this process's timer slack, unless `number` is empty; return the one that it had."""
    try:
        with open(SLACK) as file:
            previous = file.read()
        with open(SLACK, "w") as file:
            file.write(number)
    except (IOError, OSError):  # the tag in the environment remains
        return ""
    return previous


def other_owners(resource, owners):
    """Return each further heartbeat service that has this resource's disk or address, with the name of that."""
    kind, attributes = HOLDINGS.get(getattr(resource, "type", ""), ("", ()))
    own_names = [owner.svcname for owner in owners] + [svcname_of(resource.svc)]
    claims = [claim for claim in read_claims() if claim.kind == kind and claim.svcname not in own_names]
    if not claims:
        return []
    names = set()
    for attribute in attributes:
        names.update(real_names(kind, getattr(resource, attribute, None) or ""))
    shared = [claim for claim in claims if names.intersection(real_names(kind, claim.value))]
    return [(Owner(claim.name, claim.svcname, False, False), claim.value) for claim in shared]


def svcname_of(service):
    """Return our name for an object of agent 2.1, which may be in the heartbeat without an [hb#N]."""
    name = getattr(service, "name", "")
    namespace = getattr(service, "namespace", None)
    return "%s@%s" % (name, namespace) if namespace and namespace != "root" else name


def read_claims():
    """Return the disks and addresses of the heartbeat's services; the list outlives the daemon."""
    try:
        with open(RUNTIME + "/hb.claims") as file:
            return [Claim(*row) for row in json.load(file)]
    except (IOError, OSError, ValueError):  # the daemon has not run since the boot
        return []


def real_names(kind, name):
    """Return what a host name, a link or a tag such as LABEL=web stands for."""
    if kind == "ADDRESS" and name:
        try:
            return [entry[4][0] for entry in socket.getaddrinfo(name, None)]
        except (socket.error, UnicodeError):
            return [name]
    tag, _, value = name.partition("=")
    if tag in ("UUID", "LABEL", "PARTUUID", "PARTLABEL"):
        name = "/dev/disk/by-%s/%s" % (tag.lower(), value)
    return [os.path.realpath(name) if name.startswith("/") else name]


def is_ordered(owners):
    """Tell whether our daemon acts on one of these services; an application inherits that for no other."""
    return any(os.environ.get(SERVICE_TAG) in (owner.name, owner.svcname) for owner in owners)


def check_others(others, effect, action_text, log):
    """Raise DaemonError unless the disks and addresses of other services are free, also on this node."""
    for owner, name in others:
        try:
            check_owners([owner], RELEASE if effect == RELEASE else DESTROY, action_text, log)
        except DaemonError:
            problem = "%s belongs to the service %s, which may use it" % (name, owner.name)
            raise DaemonError("%s: correct this service's file, or first run hbmgr off %s" % (problem, owner.name))


def check_owners(owners, effect, action_text, log):
    """Raise DaemonError unless our daemon permits an action, or a person overrules it."""
    tag = os.environ.get(SERVICE_TAG)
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
        if effect not in SENDING:
            COMMAND.changed_names.add(owner.name)


def check(owner, effect):
    """Raise DaemonError unless this effect on a resource of the service is permitted here."""
    if effect == RELEASE:
        check_release(owner)
        return
    if effect == SEND:
        check_send(owner)
        return
    if effect == SEND_FILES:
        check_send_files(owner)
        return
    instance = probed_instance(owner.name)
    state = instance.get("state")
    if state == "STARTED" and effect == DESTROY:
        raise running_error(owner)
    if state in RUNNING and not owner.is_disabled:
        return
    nodes = [] if owner.is_disabled else rivals(instance)
    if nodes:
        problem = "%s runs or may start on %s" % (owner.name, " and ".join(nodes))
        raise DaemonError("%s: run the command where it runs, or first run hbmgr off %s" % (problem, owner.name))
    must_be_down_elsewhere(owner.name)


def check_send(owner):
    """Only the node that runs a service has its current data. While it is off, the agent decides."""
    if os.path.exists("%s/%s.uncopied" % (RUNTIME, owner.svcname)):  # the agent would replace newer files
        raise DaemonError("the heartbeat's last copy has failed: run hbmgr sync %s" % owner.svcname)
    try:
        instance = probed_instance(owner.name)
    except DaemonError:
        if has_started_flag(owner.svcname):
            return
        raise
    nodes = instance.get("up_on") or ([] if owner.is_disabled else rivals(instance))
    if nodes and instance.get("state") not in RUNNING:
        problem = "%s does not run here, so the data on %s may be newer" % (owner.name, " and ".join(nodes))
        raise DaemonError("%s: run the command where it runs" % problem)


def check_send_files(owner):
    """The files of a running service stay. Without the daemon, as during a first setup, the agent decides."""
    try:
        instance = instance_of(owner.name)
    except DaemonError:
        return
    nodes = sorted(node for node, state in instance.get("nodes", {}).items() if state in RUNNING)
    if nodes and instance.get("state") not in RUNNING:
        problem = "%s runs on %s, whose files would be replaced" % (owner.name, " and ".join(nodes))
        raise DaemonError("%s: make the change there, and run the command there" % problem)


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
    return DaemonError("{0} runs here and uses it: first run hbmgr off {0}, or hbmgr hold {0}".format(owner.name))


def rivals(instance):
    """Return the other nodes that run a service, or that may start it at any time."""
    nodes = [node for node in instance.get("may_run_on", ()) if node != os.uname()[1].lower()]
    if instance.get("state") in ("START_FAILED", "STOP_FAILED"):  # a person repairs it where it has failed
        return [node for node in nodes if instance["nodes"].get(node) not in IDLE + ("START_FAILED",)]
    return nodes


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
    nodes = probed_instance(name).get("may_run_on")
    if nodes:
        problem = "%s may run or start on %s" % (name, " and ".join(nodes))
        raise DaemonError("%s: first run hbmgr off %s, which must succeed" % (problem, name))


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
        raise DaemonError("%s (%s): run the command again later" % (UNDETERMINED, instance.get("error")))
    return instance
