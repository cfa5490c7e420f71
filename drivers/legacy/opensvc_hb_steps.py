"""Lets our drivers take part in a start or a stop that our daemon has ordered.

The agent keeps its order, its triggers and its log. The worker that waits for it starts and stops the resources
that its plan names, and is told before and after each other one: see `agent/adapters/installed_steps.py`.
Without its answer nothing starts. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import json
import os
import re
import socket
import struct

ADDRESS = os.environ.pop("OPENSVC_HB_STEPS", "")
"""The abstract name of the worker's socket. No program of the service inherits it, nor the plan."""
PLAN = json.loads(os.environ.pop("OPENSVC_HB_PLAN", "{}"))
SVCNAME = os.environ.get("OPENSVC_HB_SERVICE")
IS_STOP = os.environ.get("OPENSVC_HB_ACTION") == "stop"
SO_PEERCRED = getattr(socket, "SO_PEERCRED", 17)
NO_ANSWER = [1, "the heartbeat's worker, which has ordered this action, does not answer"]
UNCHANGED = 3
"""The answer to a start that had nothing to do."""
AGENTS_CONTAINER_S = 5
CONTAINER_S = 60
"""By default agent 2.1 kills a container whose start takes 5 s, as it may when several services start at once."""
WITHIN = []
"""The resources on which the agent is acting. In agent 2.1, a volume's own resources follow that volume."""


def request_step(step, rid):
    """Return the exit status and the message of a step; None if the step is left to the agent."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.connect("\0" + ADDRESS)
        if struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, SO_PEERCRED, 12))[1] != os.geteuid():
            return NO_ANSWER
        connection.sendall((json.dumps([step, rid]) + "\n").encode("utf-8"))
        return json.loads(b"".join(iter(lambda: connection.recv(65536), b"")).decode("utf-8"))
    except (EnvironmentError, ValueError):
        return NO_ANSWER
    finally:
        connection.close()


def patch(service, svcname, error_class):
    """Patch the resources of the service on which our daemon acts, and those of its volumes."""
    is_volume = getattr(service, "kind", "") == "vol"
    if not ADDRESS or not (is_volume or svcname == SVCNAME):
        return
    for rid, resource in service.resources_by_id.items():
        for method in ("start", "stop", "stopstandby", "rollback"):
            if hasattr(resource, method):
                setattr(resource, method, stepped(resource, method, is_volume, error_class))
        if str(rid).endswith("pr") and hasattr(resource, "safety"):
            # Agent 2.1 lets only its own daemon take over a reservation; ours decides in its place.
            resource.safety = do_nothing
        if is_volume:
            continue
        if str(rid).startswith("app#") and hasattr(resource, "run"):
            resource.run = delegated_run(resource)
        if str(rid).startswith("container#") and getattr(resource, "start_timeout", None) == AGENTS_CONTAINER_S:
            resource.start_timeout = CONTAINER_S
        if rid in PLAN.get("ours", ()) and hasattr(resource, "abort_start"):
            resource.abort_start = do_nothing
        if rid in PLAN.get("free", ()) or (IS_STOP and str(rid).startswith("ip#")):
            # The agent would ping for seconds. Our probe, or the kernel, has given the answer.
            resource.check_ping = resource.arp_announce = do_nothing
    if not is_volume and PLAN.get("exports_first") and hasattr(service, "sub_set_action"):
        service.sub_set_action = with_exports_first(service)
    if not is_volume and PLAN.get("reason"):
        service.log.info("ordered by the heartbeat: %s", PLAN.pop("reason"))


def do_nothing(*args, **kwargs):
    return False


def stepped(resource, method, is_in_volume, error_class):
    def act(*args, **kwargs):
        if is_in_volume and not WITHIN:
            return getattr(type(resource), method)(resource, *args, **kwargs)
        rid = "%s/%s" % (WITHIN[0], resource.rid) if is_in_volume else resource.rid
        if rid in PLAN.get("ours", ()) and act_by_worker(resource, method, rid, error_class):
            return None
        answer = request_step("prepare", rid) if method == "start" else None
        if answer and answer[0]:
            raise error_class("%s: %s" % (rid, answer[1]))
        if answer:
            forget_container(resource, answer[1])
        WITHIN.append(rid)
        try:
            return getattr(type(resource), method)(resource, *args, **kwargs)
        finally:
            WITHIN.pop()
            request_step("started" if method == "start" else "stopped", rid)

    return act


def forget_container(resource, volumes):
    """The worker has renamed an outdated container. Have the agent make a new one, with the old one's volumes."""
    agents_arguments = resource._add_run_args

    def add_run_args(*args, **kwargs):
        arguments = agents_arguments(*args, **kwargs)
        mounted = [path.rstrip("/") for path in re.split("[:,=]", ",".join(arguments))]
        return arguments + ["--volume=%s:%s" % (volumes[path], path) for path in volumes if path not in mounted]

    resource._add_run_args = add_run_args
    vars(resource).pop("_lazy_container_id", None)
    if hasattr(resource, "container_label_id"):  # agent 2.1 would find the old one by this label
        find_by_label = resource.lib.get_container_id_by_label

        def find_others(other, **options):
            return None if other is resource else find_by_label(other, **options)

        resource.lib.get_container_id_by_label = find_others
        resource.is_up_clear_cache()


def act_by_worker(resource, method, rid, error_class):
    """Have our driver start or stop a resource; return False if the agent must stop it after all."""
    if method == "rollback" and not resource.can_rollback:
        return True
    answer = request_step("up" if method == "start" else "down", rid)
    if answer is NO_ANSWER and method != "start":
        return False
    status, text = answer
    if status not in (0, UNCHANGED):
        raise error_class("%s: %s" % (rid, text))
    resource.can_rollback = method == "start" and status == 0
    if text and hasattr(resource, "log"):
        resource.log.info("%s", text)
    return True


def delegated_run(resource):
    """An [app#N] whose script stands for a unit needs no process of that script."""

    def run(action, *args, **kwargs):
        answer = request_step(action, resource.rid) if action in ("start", "stop", "status") else None
        if answer is None or (answer is NO_ANSWER and action != "start"):
            return type(resource).run(resource, action, *args, **kwargs)
        status, text = answer
        if action != "status":
            (resource.log.error if status else resource.log.info)("%s", text)
        return status

    return run


def with_exports_first(service):
    """Keep the addresses up only while the shares are exported; NFS would otherwise deny its clients.

    Agent 2.1 names all groups of an action in one call, and agent 1.8 one in each call.
    """

    def sub_set_action(groups=None, action=None, **options):
        act = type(service).sub_set_action
        if action not in ("start", "stop") or options.get("tags"):
            return act(service, groups, action, **options)
        is_list = isinstance(groups, (list, tuple, set))
        order = []
        for group in groups if is_list else [groups]:
            if str(group).startswith("share"):
                order += [group, "ip"] if action == "start" else ["ip", group]
            elif group != "ip":
                order.append(group)
        for part in [order] if is_list else order:
            act(service, part, action, **options)
        return None

    return sub_set_action
