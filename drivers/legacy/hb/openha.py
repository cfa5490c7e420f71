"""[hb#N] type = OpenHA in OpenSVC agent 2.1, which finds it by `opensvc_hb_hook.py`."""

import os

import core.status
from core.objects.svcdict import KEYS
from core.resource import Resource
from opensvc_hb_daemon import DAEMON, forget_old_status, seen
from opensvc_hb_keywords import TYPE_SPELLINGS

DRIVER_GROUP = "hb"
DRIVER_BASENAME = "openha"
DRIVER_BASENAME_ALIASES = list(TYPE_SPELLINGS)
"""Keywords are looked up by the type as it is written."""
KEYWORDS = [
    {
        "keyword": "name",
        "at": True,
        "text": "The service's name in the heartbeat; the service's own by default.",
    },
]

KEYS.register_driver(
    DRIVER_GROUP,
    DRIVER_BASENAME,
    name=__name__,
    keywords=KEYWORDS,
    driver_basename_aliases=DRIVER_BASENAME_ALIASES,
)


class HbOpenha(Resource):
    """The heartbeat resource: optional, so that it is no part of `avail`."""

    default_optional = True

    def __init__(self, name=None, **kwargs):
        kwargs["type"] = "hb.openha"
        super(HbOpenha, self).__init__(**kwargs)
        self.name = name

    @property
    def hb_name(self):
        """The service's name in the heartbeat; outside the root namespace it ends with `@NAMESPACE`."""
        return self.in_namespace(self.name or self.svc.name)

    def in_namespace(self, name):
        """Return a name with the service's namespace, as the daemon writes it."""
        namespace = self.svc.namespace
        return "%s@%s" % (name, namespace) if namespace and namespace != "root" else name

    def on_add(self):
        """Drop an outdated cached status; the agent calls this while it builds the service."""
        forget_old_status(os.path.join(self.svc.var_d, "status.json"), self.rid, lambda: seen(self.hb_name))

    def status(self, **kwargs):
        """Return the current status, bypassing the agent's cache, which may be outdated."""
        kwargs["refresh"] = True
        return super(HbOpenha, self).status(**kwargs)

    def _status(self, verbose=False):
        # Bypass our cache: the OpenSVC agent's daemon keeps showing this status until its next check.
        status, messages = seen(self.hb_name, DAEMON.instance_now)
        for level, text in messages:
            self.status_log(text, level)
        return {"up": core.status.UP, "down": core.status.DOWN}.get(status, core.status.WARN)
