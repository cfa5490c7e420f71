"""Lists the actions of the agents 1.5 to 1.8 and 2.1 that mean something else for a heartbeat service.

An action that is not named here is left to the agent; `opensvc_hb_permission.py` protects the resources.
`opensvc_hb_orders.py`, with Python 2.6, 2.7 or 3, carries a meaning out. See docs/2-setup/agents.md.
"""

AGENT = "agent"  # OpenSVC runs the action itself
ORDER = "order"  # the action is passed to the heartbeat daemon, which carries it out
WHEN_OFF = "when off"  # OpenSVC runs the action only if the service is kept stopped on all nodes
WHEN_IDLE = "when idle"  # OpenSVC runs the action, unless the service runs on this node
MONITOR = "monitor"  # the action is skipped: the daemon's resource monitor decides
REFUSED = "refused"

MEANINGS = {
    ORDER: "start stop restart switch takeover move giveback clear shutdown freeze thaw",
    WHEN_OFF: "delete deploy provision purge unprovision",
    WHEN_IDLE: "boot",
    MONITOR: "resource_monitor toc",
}
GROUP_ACTIONS = """prstart prstop startapp startcontainer startdisk startfs startip startshare stopapp
    stopcontainer stopdisk stopfs stopip stopshare"""
INSTEAD = {
    "type switch --to NODE": "migrate",
    "type stop, then sync resync, then start": "resync",
    "the heartbeat runs one instance: remove [hb#N] to have more": "scale",
    "run hbmgr off {0} to end it, or hbmgr hold {0} and name resources with --rid": "pg_freeze pg_kill",
    "for maintenance run hbmgr hold {0}, then start or stop with --rid": GROUP_ACTIONS,
}
PARTIAL_OPTIONS = ("rid", "subsets", "tags", "upto", "downto")
"""Options that limit an action to some resources: that is maintenance."""
IGNORING_SLAVES = "boot delete purge pg_freeze pg_kill resource_monitor toc".split()
"""Actions that --slave does not limit to the agents inside containers."""


def meaning_of(action, options):
    """Return what an action with these options means, and for REFUSED what to type; `{0}` is the service."""
    if options.get("node"):  # the agent sends the action to that node, with --local
        return AGENT, ""
    if action == "pg_remove" and options.get("force"):  # this kills the processes first
        return meaning_of("pg_kill", {})
    meaning = _find(MEANINGS, action)
    if meaning not in (MONITOR, WHEN_IDLE) and any(options.get(name) for name in PARTIAL_OPTIONS):
        return AGENT, ""
    if (options.get("slave") or options.get("slaves")) and action not in IGNORING_SLAVES:
        return AGENT, ""
    # With --dry-run the agents skip only the actions on resources: they still delete a file or kill a group.
    if options.get("dry_run") and (meaning == ORDER or action in GROUP_ACTIONS.split() + ["provision"]):
        return AGENT, ""
    if options.get("dry_run") and meaning == WHEN_OFF:
        return REFUSED, "the agent may act in spite of --dry-run: to go on, run the command without it"
    if meaning == ORDER and options.get("disable_rollback"):
        return REFUSED, "to keep a failed start as it is, run hbmgr hold {0}, and use --rid"
    advice = _find(INSTEAD, action)
    return (REFUSED, advice) if advice else (meaning or AGENT, "")


def _find(table, action):
    return next((key for key in table if action in table[key].split()), "")
