"""Lets our drivers take part in a start or a stop that our daemon has ordered.

The worker that waits for the agent is asked before and after the start of each resource, and in place of a
script that stands for a unit: see `agent/adapters/installed_steps.py`. Without its answer nothing starts.
Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import json
import os
import socket
import struct

ADDRESS = os.environ.pop("OPENSVC_HB_STEPS", "")
"""The abstract name of the worker's socket. No program of the service inherits it."""
SVCNAME = os.environ.get("OPENSVC_HB_SERVICE")
IS_STOP = os.environ.get("OPENSVC_HB_ACTION") == "stop"
SO_PEERCRED = getattr(socket, "SO_PEERCRED", 17)
NO_ANSWER = [1, "the heartbeat's worker, which has ordered this action, does not answer"]
STARTING = []
"""The resources that are being started. In agent 2.1, a volume's own resources follow that volume."""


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
        if hasattr(resource, "start"):
            resource.start = checked_start(resource, is_volume, error_class)
        if str(rid).startswith("app#") and hasattr(resource, "run") and not is_volume:
            resource.run = delegated_run(resource)
        if str(rid).startswith("ip#") and IS_STOP:
            # The agent would ping the removed address for a second. The kernel proves that it is gone.
            resource.check_ping = lambda *args, **kwargs: False


def checked_start(resource, is_in_volume, error_class):
    def start(*args, **kwargs):
        rid = "/".join(STARTING[-1:] + [resource.rid]) if is_in_volume else resource.rid
        if is_in_volume and not STARTING:
            return type(resource).start(resource, *args, **kwargs)
        refusal = request_step("prepare", rid)
        if refusal:
            raise error_class("%s: %s" % (rid, refusal[1]))
        STARTING.append(rid)
        try:
            return type(resource).start(resource, *args, **kwargs)
        finally:
            STARTING.pop()
            request_step("started", rid)

    return start


def delegated_run(resource):
    def run(action, *args, **kwargs):
        answer = request_step(action, resource.rid) if action in ("start", "stop", "status") else None
        if answer is None or (answer is NO_ANSWER and action != "start"):
            return type(resource).run(resource, action, *args, **kwargs)
        status, text = answer
        if action != "status":
            (resource.log.error if status else resource.log.info)("%s", text)
        return status

    return run
