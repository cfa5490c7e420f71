"""A service, and what can be done with it."""

import json
import os
import sys
from types import SimpleNamespace

import core.resource
import core.status
import engine

from . import builder

DEFAULT_STATUS_GROUPS = ["ip", "app"]
VAR = "/var/lib/opensvc"


class Log:
    def info(self, text, *values):
        sys.stderr.write("  " + (text % values if values else text) + "\n")

    warning = info

    def error(self, text, *values):
        sys.stderr.write("E " + (text % values if values else text) + "\n")


class BaseSvc:
    kind = "svc"

    def __init__(self, path, options):
        self.namespace, _, self.name = path.rpartition("/svc/")
        self.options, self.log = options, Log()
        self.freezer = SimpleNamespace(node_flag=f"{VAR}/node/frozen")
        self.var_d = f"{VAR}/namespaces/{path}" if self.namespace else f"{VAR}/svc/{path}"
        os.makedirs(self.var_d, exist_ok=True)
        self.cd = engine.read_config(f"/etc/opensvc/{'namespaces/' if self.namespace else ''}{path}.conf")
        self.resources_by_id = {}
        builder.add_resources(self)

    def add(self, resource):
        resource.svc = self
        self.resources_by_id[resource.rid] = resource
        if hasattr(resource, "on_add"):
            resource.on_add()

    def get_resources(self, group, discard_disabled=True):
        return [one for rid, one in self.resources_by_id.items() if rid.partition("#")[0] == group]

    def action(self, action, options=None):
        self.options = dict(self.options, **(options or {}))
        return getattr(self, action)()


class Svc(BaseSvc):
    def _act(self, verb):
        lock = engine.take_lock(f"{self.var_d}/lock.generic", float(self.options.get("waitlock", 60)))
        if lock is None:
            return 1
        resources = [*self.get_resources("ip"), *self.get_resources("fs"), *self.get_resources("app")]
        wanted = [one for one in resources if self.options.get("rid") in (None, one.rid)]
        try:
            return engine.act(wanted, verb, lambda rid, text: self.log.info("%s %s", rid, text))
        finally:
            os.close(lock)

    def start(self):
        return self._act("start")

    def stop(self):
        if not self.options.get("local") and not self.options.get("rid"):
            self.freeze()  # an orchestrated stop does
        return self._act("stop")

    def provision(self):
        return self._act("provision")

    def unprovision(self):
        return self._act("unprovision")

    def shutdown(self):
        return self._act("stop")

    def restart(self):
        return self._act("stop") or self._act("start")

    def freeze(self):
        open(f"{self.var_d}/frozen", "w").close()
        return 0

    def thaw(self):
        if os.path.exists(f"{self.var_d}/frozen"):
            os.unlink(f"{self.var_d}/frozen")
        return 0

    def document(self):
        """Return the status: what the last look saw, until --refresh."""
        picture = f"{self.var_d}/status.json"
        if not self.options.get("refresh") and os.path.exists(picture):
            with open(picture) as file:
                return json.load(file)
        own = [*self.get_resources("ip"), *self.get_resources("fs"), *self.get_resources("app")]
        found = engine.statuses_of(own)
        resources = {one.rid: {"status": found[one.rid], "label": one.label} for one in own}
        for group in DEFAULT_STATUS_GROUPS[2:]:
            for one in self.get_resources(group):
                word = core.status.WORDS[one.status()]
                resources[one.rid] = {"status": word, "label": one.label, "log": one.status_logs}
                resources[one.rid]["optional"] = one.optional
        frozen = os.path.exists(f"{self.var_d}/frozen")
        document = {"avail": engine.avail_of(found), "frozen": int(frozen), "resources": resources}
        engine.keep(picture, document)
        return document

    def print_status(self):
        document = self.document()
        if self.options.get("format") == "json":
            print(json.dumps(document, indent=4))
            return 0
        print(f"{self.name:<33}{document['avail']}")
        for rid, one in document["resources"].items():
            print(f"      |- {rid:<15}........ {one['status']:<10} {one['label']}")
            for line in one.get("log", ()):
                print(f"      |{'':<36}{line}")
        return 0
