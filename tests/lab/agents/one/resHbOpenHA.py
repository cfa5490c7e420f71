"""The driver that the agent brings: there is no OpenHA here."""

import rcStatus
import resHb


class Hb(resHb.Hb):
    def __init__(self, rid=None, name=None, **kwargs):
        resHb.Hb.__init__(self, rid, "hb.openha", **kwargs)

    def _status(self, verbose=False):
        self.cluster_files()
        self.status_log("open-ha is not installed")
        return rcStatus.WARN

    def need_stonith(self):
        return "as the agent's own driver says"
