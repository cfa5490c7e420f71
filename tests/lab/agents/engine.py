"""What the stand-ins for OpenSVC agents have in common: a service's file, its address and its launcher, flags.

Written from what the agents were seen to do. It knows `[ip#N]` with ipname, ipdev and netmask, `[fs#N]`, and `[app#N]`
with script: enough for a service that a heartbeat can move. Runs on Python 2.7 and 3, copied into the agent's
tree.
"""

import fcntl
import json
import os
import socket
import subprocess
import time

NODE = socket.gethostname().lower()
STARTING = ("start", "provision")


def read_config(path):
    """Return {section: {keyword: value}}."""
    sections, current = {}, None
    with open(path) as file:
        for line in file.read().splitlines():
            words = line.strip()
            if words.startswith("["):
                current = sections.setdefault(words[1:-1], {})
            elif "=" in words and not words.startswith("#"):
                key, value = words.split("=", 1)
                current[key.strip().lower()] = value.strip()
    return sections


def run(argv):
    """Run a program; return its exit status and what it wrote."""
    process = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    output = process.communicate()[0].decode()
    return process.returncode, output


class Error(Exception):
    """An action on a resource has failed."""


class Resource(object):
    """Each action on a resource passes through `do_action`."""

    default_optional = is_standby = False

    def __init__(self, rid=None, type=None, **ignored):
        self.rid = rid
        self.label = type
        self.svc = None
        self.disabled = False
        self.optional = self.default_optional
        self.status_logs = []

    def do_action(self, action):
        """Return the exit status. As in the agents, a provision ends with a start."""
        is_start = action in STARTING
        if self.is_up() == is_start:
            return 0
        return self.start() if is_start else self.stop()

    def status(self, **kwargs):
        self.status_logs = []
        return self._status()

    def status_log(self, text, level="warn"):
        self.status_logs.append("%s: %s" % (level, text))


class Address(Resource):
    def __init__(self, rid, values):
        self.rid, self.name, self.device = rid, values["ipname"], values["ipdev"]
        self.label = "%s@%s" % (self.name, self.device)

    def is_up(self):
        return " %s/" % self.name in run(["ip", "-4", "addr", "show"])[1]

    def start(self):
        return run(["ip", "addr", "add", self.name + "/24", "dev", self.device, "label", self.device + ":1"])[
            0
        ]

    def stop(self):
        return run(["ip", "addr", "del", self.name + "/24", "dev", self.device])[0]


class FileSystem(Resource):
    def __init__(self, rid, values):
        self.rid = rid
        self.device = values["dev"]
        self.label = values["mnt"]

    def is_up(self):
        return os.path.ismount(self.label)

    def start(self):
        return run(["mount", self.device, self.label])[0]

    def stop(self):
        return run(["umount", self.label])[0]


class Launcher(Resource):
    def __init__(self, rid, values):
        self.rid, self.script = rid, values["script"]
        self.label = os.path.basename(self.script)

    def call(self, verb):
        # what it leaves running must hold no pipe of ours
        with open(os.devnull, "r+") as nothing:
            return subprocess.call([self.script, verb], stdin=nothing, stdout=nothing, stderr=nothing)

    def is_up(self):
        return self.call("status") == 0

    def start(self):
        return self.call("start")

    def stop(self):
        return self.call("stop")


KINDS = {"ip": Address, "fs": FileSystem, "app": Launcher}


def resources_of(config):
    """Return the launcher last."""
    found = [(name, values) for name, values in sorted(config.items()) if name.split("#")[0] in KINDS]
    found.sort(key=lambda pair: pair[0].startswith("app"))
    return [KINDS[name.split("#")[0]](name, values) for name, values in found]


def statuses_of(resources):
    """Return {rid: status}; a launcher is not asked where nothing else is up."""
    found = {}
    for resource in resources:
        if isinstance(resource, Launcher) and "down" in found.values():
            found[resource.rid] = "n/a"
        else:
            found[resource.rid] = "up" if resource.is_up() else "down"
    return found


def keep(path, document):
    """Write a status in one step: another command may read it at this moment."""
    new = "%s.%d" % (path, os.getpid())
    with open(new, "w") as file:
        json.dump(document, file)
    os.rename(new, path)


def avail_of(statuses):
    """Return up, down or warn."""
    words = set(statuses.values()) - {"n/a"}
    return words.pop() if len(words) == 1 else "warn" if words else "n/a"


def act(resources, verb, say):
    """Start all in order, or stop all in the reverse one; return the exit status."""
    failed = 0
    for resource in resources if verb in STARTING else resources[::-1]:
        try:
            status = resource.do_action(verb)
        except Error as error:
            say(resource.rid, str(error))
            return 1
        say(resource.rid, "%s %s: %s" % (verb, resource.label, status))
        failed = failed or status
        if failed and verb == "start":
            break
    return 1 if failed else 0


def take_lock(path, wait_s):
    """Hold the action lock of a service; return its descriptor, None when another action keeps it."""
    if not os.path.isdir(os.path.dirname(path)):
        os.makedirs(os.path.dirname(path))
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT)
    deadline = time.time() + wait_s
    while True:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return descriptor
        except OSError:
            if time.time() > deadline:
                os.close(descriptor)
                return None
            time.sleep(0.1)
