"""The heartbeat's view of the service: `[hb#N] type = OpenHA`.

The daemon words its status and its lines (`daemon/control/heartbeat_status`). This driver asks that daemon,
and drives nothing: the daemon runs the service's start and stop, not the reverse.
"""

from collections.abc import Iterable
from pathlib import Path

from opensvc_hb.agent.resource import (
    Cause,
    Finding,
    Keyword,
    Kind,
    Names,
    Occasion,
    Resource,
    Status,
    seconds,
)

from .._start_links import unnamed_script_findings

UNDETERMINED_TEXT = "unable to determine cluster service state"
NOT_RUNNING_TEXT = "the heartbeat daemon is not running"
# Scripts from OpenHA's time search the status for this line. Only a node with one of its folders has them.
OPENHA_NOT_RUNNING_TEXT = "open-ha daemons are not running"
OPENHA_FOLDERS = ("etc/openha", "usr/local/cluster")

# States in which no instance runs on this node. A daemon that is down is not such a state: its services keep
# running.
PASSIVE_STATES = ("STOPPED", "FROZEN_STOP", "UNKNOWN")
# A daemon of 0.9.0 sends no status. It runs from the package's upgrade until its restart.
STATUS_BY_STATE = {"STARTED": "up", "STOPPED": "down"}


def parse_hb_name(text: str) -> str:
    """Refuse a name with a blank, which no table of services can contain."""
    if len(text.split()) > 1:
        raise ValueError(f"'{text}' has a blank in it, and no name has")
    return text


class HbOpenHa(Resource):
    """The heartbeat: the daemon of this package moves the service."""

    group = "hb"
    type_name = "hb.openha"
    keeps_process = True
    types = ("openha",)
    sections = ("hb",)
    keywords = (
        Keyword("type", "OpenHA, in upper or lower case.", required=True, names=Names.NOTHING),
        Keyword(
            "name",
            "The service's name in the heartbeat; by default its own name.",
            convert=parse_hb_name,
            kind=Kind.WORD,
            names=Names.NOTHING,
        ),
        Keyword(
            "failback",
            "Seconds for which an earlier node must be ready before the service returns there; default no.",
            convert=lambda text: 0.0 if text.lower() == "no" else seconds(text),
            kind=Kind.NUMBER,
        ),
    )

    @property
    def label(self) -> str:
        return self.type_name

    @property
    def hb_name(self) -> str:
        return str(self.options.get("name") or self.context.svcname)

    def findings(self, occasion: Occasion) -> Iterable[Finding]:
        """The heartbeat would call a service well whose application has no resource."""
        return unnamed_script_findings(self.context) if occasion.wants_dangers else ()

    def status(self) -> Status:
        reply = self.context.ask_daemon({"request": "instance", "service": self.hb_name})
        if not reply.get("ok"):
            self.passive = bool(reply.get("running", True))
            return self.report(Status.WARN, UNDETERMINED_TEXT if self.passive else self._not_running_text())
        self.passive = reply.get("state", "UNKNOWN") in PASSIVE_STATES
        status_text = reply.get("status") or STATUS_BY_STATE.get(reply.get("state", "UNKNOWN"))
        if status_text is None:
            return self.report(Status.WARN, UNDETERMINED_TEXT)
        for line in (*reply.get("warnings", ()), *reply.get("notes", ())):
            self.say(str(line))
        if reply.get("links_down"):
            self.cause = Cause.NO_LINK
        return Status[status_text.upper()]

    def _not_running_text(self) -> str:
        top = Path(self.context.etc).parent.parent
        has_openha = any((top / folder).exists() for folder in OPENHA_FOLDERS)
        return OPENHA_NOT_RUNNING_TEXT if has_openha else NOT_RUNNING_TEXT
