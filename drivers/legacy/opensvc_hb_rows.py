"""Gives `om mon` of OpenSVC agent 2.1 a row [hb#N] below each service of the heartbeat, and a thread for each link.

The agent still draws its own table, from one status of our daemon. A table with another layout, or one for
which anything here fails, is drawn as it is. `opensvc_hb_hook.py` calls `patch` inside the commands that draw it.
"""

import os

from opensvc_hb_daemon import ANSWER_S, DAEMON, STARTS_UP, DaemonError, DaemonSlow

THREAD = "hb#openha"
LEADING_CELLS = 13
"""The cells of a row before those of the nodes. The last one is the bar."""
DEVICE_CHARS_MAX = 15
"""The longest name of an interface. A disk's ID is longer, and would widen the whole table."""
WELL = ("protected", "accepted")
NOWHERE = ("down", "off")
"""Values of a service's `protection`; see `daemon/verdict/records.py`."""


class UnknownLayout(Exception):
    """The agent's table is not the one that is known here."""


def patch(renderer):
    """Patch the module `utilities.render.cluster`; return its new `format_cluster`."""
    format_cluster = renderer.format_cluster

    def with_heartbeat(*args, **kwargs):
        try:
            return Table(renderer, kwargs["data"], kwargs["node"]).drawn(format_cluster, args, kwargs)
        except Exception:  # the agent's table must appear despite any error
            return format_cluster(*args, **kwargs)

    renderer.format_cluster = with_heartbeat
    return with_heartbeat


def ask_daemon():
    """Return our daemon's status, and its state as a thread's. The status is empty unless it is running."""
    try:
        reply = DAEMON.ask({"request": "status"}, ANSWER_S)
    except DaemonSlow:
        return {}, "no-answer"
    except DaemonError:
        return {}, "stopped"
    if reply.get("code") == STARTS_UP:
        return {}, "starting"
    return reply["status"], "running"


def heartbeat_rids(data):
    """Return the ID of each service's enabled [hb#N] by the service's path, as the agent's daemon knows them."""
    rids = {}
    for node in data["monitor"]["nodes"].values():
        for path, instance in node.get("services", {}).get("status", {}).items():
            for rid, resource in (instance or {}).get("resources", {}).items():
                if rid.startswith("hb#") and not resource.get("disable"):
                    rids[path] = rid
    return rids


def path_of(svcname):
    name, _, namespace = svcname.partition("@")
    return "%s/svc/%s" % (namespace, name) if namespace else name


def thread_name(link):
    device = "etcd" if link["type"] == "etcd" else os.path.basename(link["device"])
    return "%s.%s" % (THREAD, device if len(device) <= DEVICE_CHARS_MAX else "disk")


def link_threads(links):
    """Return the links in the form of the agent's own heartbeats."""
    threads = {}
    for link in links:
        thread = threads.setdefault(thread_name(link), {"state": "running", "peers": {}})
        is_up = link["status"] == "UP"
        if link["role"] == "listener":
            peer = thread["peers"].setdefault(link["node"], {"beating": True})
            peer["beating"] = peer["beating"] and is_up
        elif not is_up:  # no cell can show it
            thread["alerts"] = [link["status"]]
    return threads


def status_word(service):
    states = sorted(instance["state"] for instance in service["instances"].values())
    if service["protection"] in WELL and states == ["STARTED"] + ["STOPPED"] * (len(states) - 1):
        return "up"
    return "down" if service["protection"] in NOWHERE else "warn"


class Table(object):
    """One drawing of the agent's table."""

    def __init__(self, renderer, data, selected_nodes):
        self.renderer = renderer
        self.data = data
        self.agent_nodes = renderer.get_nodes(data)
        self.nodes = sorted(node for node in self.agent_nodes if node in selected_nodes)  # those with a column
        self.status, self.daemon_state = ask_daemon()
        self.services = {path_of(each["service"]): each for each in self.status.get("services", {}).values()}
        self.rids = heartbeat_rids(data)
        self.threads = link_threads(self.status.get("links", ()))
        if not self.status and self.rids:
            self.threads[THREAD] = {"state": self.daemon_state, "peers": {}}

    def drawn(self, format_cluster, args, kwargs):
        """Return the agent's table with our rows."""
        print_section = self.renderer.print_section
        self.renderer.print_section = lambda rows: print_section(self.with_service_rows(rows))
        try:
            return format_cluster(*args, **dict(kwargs, data=dict(self.data, **self.threads)))
        finally:
            self.renderer.print_section = print_section

    def with_service_rows(self, rows):
        """The services come last, below a row of titles. Each other section ends with an empty row."""
        first = max([index + 1 for index, row in enumerate(rows) if not row] + [0]) + 1
        namespace = os.environ.get("OSVC_NAMESPACE")
        paths = {self.renderer.strip_path(path, namespace): path for path in self.data["monitor"]["services"]}
        result = [self.with_other_peers(row) for row in rows[:first]]
        for row in rows[first:]:
            if len(row) != LEADING_CELLS + max(len(self.nodes), 1) or row[LEADING_CELLS - 1] not in ("|", ""):
                raise UnknownLayout()
            result.append(row)
            title = self.title_of(row)
            path = paths.get(title.strip())
            if path in self.rids or path in self.services:
                indent = " " * (len(title) - len(title.lstrip()) + 1)
                result.append(self.service_row(path, indent, row[LEADING_CELLS - 1]))
        return result

    def service_row(self, path, indent, bar):
        service = self.services.get(path)
        if service is None:
            word = "warn"
            states = dict.fromkeys(self.nodes or self.agent_nodes, "UNKNOWN")
        else:
            word = status_word(service)
            states = {node: instance["state"] for node, instance in service["instances"].items()}
        row = [indent + self.rids.get(path, "hb"), self.renderer.colorize_status(word, lpad=0), "openha"]
        row += [""] * (LEADING_CELLS - 1 - len(row)) + [bar]
        return row + [states.get(node, "") for node in self.nodes] + self.without_column(states)

    def with_other_peers(self, row):
        thread = self.threads.get(self.title_of(row).strip()) if row else None
        if thread is None:
            return row
        marks = {node: "O" if peer["beating"] else "X" for node, peer in thread["peers"].items()}
        return list(row) + self.without_column(marks)

    def without_column(self, texts):
        """Return a last cell with the texts of the nodes that have no column, if there are any.

        The compact format has no columns for nodes, and agents that have not joined have none for each other.
        """
        others = [node for node in sorted(texts) if not self.nodes or node not in self.agent_nodes]
        return [", ".join("%s %s" % (node, texts[node]) for node in others)] if others else []

    def title_of(self, row):
        return self.renderer.ANSI_ESCAPE.sub("", row[0])
