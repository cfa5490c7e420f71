"""The base of heartbeat drivers."""

import os

import rcExceptions as ex
import resources
from rcGlobalEnv import EARLY, Paths


class Log(object):
    """Writes lines as the agent does, on standard error."""

    def __init__(self, rid):
        self.rid = rid

    def _write(self, level, text, *values):
        import sys
        import time

        line = (text % values) if values else text
        at = time.strftime("%H:%M:%S")
        if EARLY:
            sys.stderr.write("%s %-7s %s %s\n" % (at, level, self.rid.upper(), line))
        else:
            sys.stderr.write("%s,000 %-10s %-7s %s\n" % (at, self.rid, level, line))

    def info(self, text, *values):
        self._write("INFO", text, *values)

    warning = info

    def error(self, text, *values):
        self._write("ERROR", text, *values)


class Hb(resources.Resource):
    def __init__(self, rid, type, **ignored):
        self.rid, self.label, self.svc, self.disabled = rid, type, None, False
        self.log = Log(rid)
        self.status_logs, self.rstatus = [], None

    def status(self, verbose=False, refresh=False):
        if self.rstatus is None or refresh:
            self.status_logs = []
            self.rstatus = self._status(verbose)
        return self.rstatus

    if EARLY:

        def status_log(self, text):
            self.status_logs.append("# " + text)

    else:

        def status_log(self, text, level="warn"):
            self.status_logs.append("%s: %s" % (level, text))

        def shutdown(self):
            raise ex.excEndAction("shutdown action is not allowed on heartbeat-driven services")

    def cluster_files(self):
        for ending in (".cluster", ".stonith"):
            link = os.path.join(Paths.pathetc, self.svc.svcname + ending)
            if not os.path.islink(link):
                os.symlink(Paths.svcmgr, link)
