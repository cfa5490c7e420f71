"""A stand-in for svcmgr of the OpenSVC agents 1.5 and 1.8, by what they were seen to do.

    svcmgr -s SVC [--cluster] [--rid RID] [--force] [--waitlock S] [--to NODE] ACTION
    SVC ACTION, SVC.cluster ACTION       by a link to it in the directory of the services' files

Actions: start, stop, switch, restart, freeze, thaw, frozen, print status [--format json] [--refresh], json status.
With an hb resource a person's action is the driver's matter in 1.8, and refused in 1.5; --cluster is the heartbeat's.
"""

from __future__ import print_function

import json
import os
import sys

TREE = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path.insert(0, os.path.join(TREE, "lib"))

import engine
import rcExceptions as ex
import rcStatus
import resHb
import resHbOpenHA
from rcGlobalEnv import EARLY, Paths

ALLOWED = ("freeze", "thaw", "frozen", "print_status", "json_status")
NET = (
    "this service is managed by a clusterware, thus direct service manipulation is disabled. "
    "the --cluster option circumvent this safety net."
)


class Options(object):
    cluster = refresh = force = False
    rid = format = to = None
    waitlock = "60"


class Service(object):
    def __init__(self, svcname, options):
        self.svcname, self.options, self.cluster = svcname, options, options.cluster
        self.lockfd = None
        self.log = resHb.Log(svcname)
        path = os.path.join(Paths.pathetc, svcname + (".env" if EARLY else ".conf"))
        self.config = engine.read_config(path)
        self.resources = engine.resources_of(self.config)
        self.hb = resHbOpenHA.Hb(rid="hb#0", name=self.config.get("hb#0", {}).get("name"))
        self.resources_by_id = {resource.rid: resource for resource in self.resources + [self.hb]}
        for resource in self.resources_by_id.values():
            resource.svc = self
        if hasattr(self.hb, "on_add"):
            self.hb.on_add()

    def flag(self):
        return os.path.join(Paths.pathvar, "FROZEN." + self.svcname)

    def frozen(self):
        return os.path.exists(self.flag()) or os.path.exists(os.path.join(Paths.pathvar, "FROZEN"))

    def svcunlock(self):
        os.close(self.lockfd)
        self.lockfd = None

    def action(self, verb, **ignored):
        if verb in ALLOWED:
            try:
                return getattr(self, verb)()
            except ex.excError as error:
                self.log.error(str(error))
                return 1
        if self.frozen() and not (self.options.force and not EARLY):
            self.log.info("Abort action for frozen service")
            return 1
        if not self.cluster and not (self.options.rid and not EARLY):
            return self.ask_driver(verb)
        self.lockfd = engine.take_lock(
            os.path.join(Paths.pathvar, "lock", self.svcname), float(self.options.waitlock)
        )
        if self.lockfd is None:
            return 1
        wanted = [r for r in self.resources if self.options.rid in (None, r.rid)]
        try:
            return engine.act(wanted, verb, lambda rid, text: self.log.info("%s %s", rid, text))
        finally:
            self.svcunlock()

    def ask_driver(self, verb):
        try:
            if not EARLY and hasattr(self.hb, verb):
                getattr(self.hb, verb)()
        except ex.excError as error:
            self.log.error(str(error))
            return 1
        except getattr(ex, "excEndAction", ex.excError) as error:
            self.log.info(str(error))
            return 0
        self.log.error(NET)
        return 1

    def freeze(self):
        if not EARLY:
            self.hb.freeze()
        if not os.path.isdir(Paths.pathvar):
            os.makedirs(Paths.pathvar)
        open(self.flag(), "w").close()
        return 0

    def thaw(self):
        if not EARLY:
            self.hb.thaw()
        if os.path.exists(self.flag()):
            os.unlink(self.flag())
        return 0

    def document(self):
        """Return the status of the service: 1.8 keeps a picture of it, and shows that until --refresh."""
        picture = os.path.join(Paths.pathvar, self.svcname, "status.json")
        if not EARLY and not self.options.refresh and os.path.exists(picture):
            with open(picture) as file:
                return json.load(file)
        found = engine.statuses_of(self.resources)
        resources = {r.rid: {"status": found[r.rid], "label": r.label, "log": ""} for r in self.resources}
        word = rcStatus.WORDS[self.hb.status(verbose=True)]
        log = "".join(line + "\n" for line in self.hb.status_logs)
        resources["hb#0"] = {"status": word, "label": self.hb.label, "log": log}
        document = {"avail": engine.avail_of(found), "hb": word, "resources": resources}
        if not EARLY:
            document["frozen"] = self.frozen()
            if not os.path.isdir(os.path.dirname(picture)):
                os.makedirs(os.path.dirname(picture))
            engine.keep(picture, document)
        return document

    def json_status(self):
        print(json.dumps(self.document()))
        return 0

    def print_status(self):
        document = self.document()
        if self.options.format == "json":
            print(json.dumps({self.svcname: document}, indent=4))
            return 0
        print(self.svcname)
        print("|- avail                  %s" % document["avail"])
        for rid, one in sorted(document["resources"].items()):
            print("|  |- %-15s .... %-10s %s" % (rid, one["status"], one["label"]))
            for line in one["log"].splitlines():
                print("|  |" + " " * 31 + line)
        return 0


def main():
    options, words, names = Options(), [], []
    called = os.path.basename(os.environ.get("STAND_IN_NAME") or sys.argv[0])
    if called.endswith(".cluster"):
        options.cluster, called = True, called[: -len(".cluster")]
    if called not in ("svcmgr", "svcmgr.py"):
        names = [called]
    given = iter(sys.argv[1:])
    for word in given:
        if word == "-s":
            names = [next(given)]
        elif word in ("--cluster", "--refresh", "--force", "--daemon"):
            setattr(options, word[2:], True)
        elif word.startswith("--"):
            setattr(options, word[2:], next(given))
        else:
            words.append(word)
    return Service(names[0], options).action("_".join(words))


if __name__ == "__main__":
    sys.exit(main())
