"""[hb#N] type = OpenHA in OpenSVC agents 1.5 to 1.8: shows the daemon's state, and passes it a person's orders.

`hbmgr agent install` replaces the agent's OpenHA driver with this file; `hbmgr agent remove` undoes that. The
agents load it by name, with Python 2.6, 2.7 or 3, and offer only the standard library and their own modules.
Nothing here may fail during the import or a status: the agent would not show the service at all. The daemon
calls the agent with --cluster, and such calls become no orders. As long as OpenHA is in charge of the
node, the agent's own driver does the work.
"""

import errno
import glob
import os
import socket
import sys
import types

import rcExceptions as ex
import rcStatus
import resHb
from rcGlobalEnv import rcEnv

IS_1_8 = hasattr(rcEnv, "paths")
MOVES = ("start", "stop", "restart", "switch")
MISFIT = "our driver does not fit this agent, so use hbmgr: %s"
OPENHA = (
    ("/etc/openha/monitor", "/usr/lib/openha/bin/nmond"),
    ("/usr/local/cluster/conf/monitor", "/usr/local/cluster/bin/nmond"),
)
"""Where the agents look for OpenHA. A node that has moved to our daemon cannot run that program."""
LINK = os.path.splitext(os.path.abspath(__file__))[0] + ".py"
KEPT = LINK + ".opensvc-hb-kept"


def load(name, path):
    """Import a file that is not on the agent's path, and leave no bytecode."""
    module = sys.modules[name] = types.ModuleType(name)
    with open(path) as file:
        exec(compile(file.read(), path, "exec", 0, True), module.__dict__)
    return module


def load_ours(name):
    return load(name, "%s/%s.py" % (os.path.dirname(os.path.realpath(LINK)), name))


actions = load_ours("opensvc_hb_actions")
daemon = load_ours("opensvc_hb_daemon")
load_ours("opensvc_hb_detached")
permission = load_ours("opensvc_hb_permission")
orders = load_ours("opensvc_hb_orders")
steps = load_ours("opensvc_hb_steps")
DAEMON = daemon.DAEMON


def is_openha_in_charge():
    """Tell whether OpenHA is set up on this node and can run, while our daemon does not run."""
    programs = [program for monitor, program in OPENHA if os.path.exists(monitor)]
    if not programs:
        return False
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.settimeout(daemon.ANSWER_S)
        if connection.connect_ex(daemon.SOCKET) not in (errno.ENOENT, errno.ECONNREFUSED):
            return False
    finally:
        connection.close()
    return any(os.access(program, os.X_OK) for program in programs) or any(
        program_of(process) in programs for process in glob.glob("/proc/[0-9]*")
    )


def program_of(proc_dir):
    """Return the first word of a process's command line; "" if the process has ended."""
    try:
        with open(proc_dir + "/cmdline", "rb") as file:
            return file.read().split(b"\0")[0].decode("utf-8", "replace")
    except (IOError, OSError):
        return ""


def owners_of(service):
    """Return the service as the owner of its resources, if it has a heartbeat."""
    heartbeats = [resource for resource in service.resources_by_id.values() if isinstance(resource, Hb)]
    heartbeats.sort(key=lambda hb: bool(hb.disabled))
    return [permission.Owner(hb.cluster_name(), service.svcname, True, hb.disabled) for hb in heartbeats[:1]]


def skip_fence_agents(builder):
    """Agent 1.8 crashes at a [stonith#N] whose type is a fence agent. Only our daemon uses such a section."""
    add_stonith = builder.add_stonith

    def add_unless_fence_agent(service, conf, section):
        if not (conf.has_option(section, "type") and conf.get(section, "type").startswith("fence_")):
            add_stonith(service, conf, section)

    builder.add_stonith = add_unless_fence_agent


class Hb(resHb.Hb):
    """The heartbeat resource of agents 1.5 to 1.8."""

    def __init__(self, rid=None, name=None, **kwargs):
        resHb.Hb.__init__(self, rid, "hb.openha", **kwargs)
        self.name = name
        self.problem = ""
        self.evaluated = self.answer = None  # what the agent's last evaluation has read, and its result
        try:  # not in `on_add`, which the agent skips for a disabled resource
            permission.patch(sys.modules["resources"].Resource, owners_of, ex.excError)
        except (KeyError, AttributeError) as error:
            self.problem = MISFIT % error

    def cluster_name(self):
        """Return the service's name in the heartbeat."""
        return self.name or self.svc.svcname

    # -- status ---------------------------------------------------------------------------

    def status(self, *args, **kwargs):
        """Return the current status: the agent's caches are as old as its last evaluation."""
        current = self.status_and_messages()
        if self.evaluated != (current, self.kept_by_agent()):  # `svcmon` asks often, and this writes files
            kwargs["refresh"] = True
            self.answer = resHb.Hb.status(self, *args, **kwargs)
            self.evaluated = (current, self.kept_by_agent())
        return self.answer

    def kept_by_agent(self):
        return repr([getattr(self, name, None) for name in ("rstatus", "status_logs", "status_log_str")])

    def _status(self, verbose=False):
        try:
            self.cluster_files()
        except Exception:  # harmless: a concurrent status check may be creating the same links
            pass
        status, messages = self.status_and_messages()
        for level, text in messages:
            try:
                self.status_log(text, level)
            except TypeError:  # OpenSVC before 1.8 has no message levels
                self.status_log(text)
        return {"up": rcStatus.UP, "down": rcStatus.DOWN}.get(status, rcStatus.WARN)

    def status_and_messages(self):
        """Return the status, and the messages for this agent."""
        try:
            status, messages = daemon.seen(self.cluster_name())
        except Exception as error:  # the service must be shown despite any error
            status = "warn"
            messages = [("warn", "%s (%s)" % (daemon.UNDETERMINED, error))]
        if self.problem:
            status = "warn"
            messages = [("warn", self.problem)] + messages
        if messages and IS_1_8:  # it prints only the first message
            worst_level = messages[0][0]
            messages = [(worst_level, "; ".join(text for _level, text in messages))]
        return status, messages

    def need_stonith(self):
        """Tell whether all other nodes are silent; False if this node's daemon cannot be asked."""
        try:
            reply = DAEMON.ask({"request": "instance", "service": self.cluster_name()}, daemon.ANSWER_S)
        except daemon.DaemonError:
            return False
        local_node = os.uname()[1].lower()
        peer_states = [state for node, state in (reply.get("nodes") or {}).items() if node != local_node]
        return bool(peer_states) and all(state == "UNKNOWN" for state in peer_states)

    # -- operators' actions ---------------------------------------------------------------

    def on_add(self):
        """Patch the service, and drop an outdated cached status; called when the service is built."""
        try:
            if not self.disabled:
                self.listen_to_people()
                self.take_over_restarts()
            if IS_1_8 and not self.disabled and os.path.exists(os.path.dirname(LINK) + "/resContainerDocker.py"):
                engines = sys.modules.get("opensvc_hb_engines") or load_ours("opensvc_hb_engines")
                engines.patch(__import__("resContainerDocker").Docker)
            if IS_1_8:  # it caches the status of the whole service
                cache_path = os.path.join(rcEnv.paths.pathvar, self.svc.svcname, "status.json")
                daemon.forget_old_status(cache_path, self.rid, self.status_and_messages)
        except Exception as error:  # an error here must not hide the service
            self.problem = MISFIT % error
            self.svc.log.error(self.problem)

    def listen_to_people(self):
        """Patch the service's actions, so that the table decides on those of a person."""
        service = self.svc
        agent_action = self.svc.action

        def action(verb, *args, **kwargs):
            return orders.run_command(verb, lambda: decide(verb, args, kwargs))

        def decide(verb, args, kwargs):
            orders.let_programs_wait(service)
            steps.patch(service, service.svcname, ex.excError)
            options = orders.options_of(service, args, kwargs)
            meaning = actions.meaning_of(verb, options)[0]
            is_checked = meaning in (actions.MONITOR, actions.WHEN_OFF) and os.environ.get(permission.CALLER) != "1"
            is_direct = options.get("cluster") and not is_checked
            # Leave these to OpenSVC: it calls our `freeze` and `thaw`, and refuses to move a frozen service.
            if is_direct or verb in ("freeze", "thaw") or (verb in MOVES and service.frozen()):
                return agent_action(verb, *args, **kwargs)

            def run_in_agent(other_verb=None):
                if other_verb or meaning == actions.WHEN_OFF:  # set --cluster for every agent version
                    service.cluster = service.options.cluster = True
                    if args and isinstance(args[0], dict):
                        args[0]["cluster"] = True
                return agent_action(other_verb or verb, *args, **kwargs)

            options["local"] = verb == "shutdown"  # a shutdown concerns only the halting node
            options["svcname"] = service.svcname
            return orders.act(self.cluster_name(), verb, options, service.log, run_in_agent)

        service.action = action

    def take_over_restarts(self):
        """Patch the agent's resources, which restart themselves during a status: the daemon does that."""
        self.svc.is_restarted_by_heartbeat = True
        resource_class = getattr(sys.modules.get("resources"), "Resource", None)
        agent_restart = getattr(resource_class, "do_restart", None)
        if agent_restart is None or hasattr(resource_class, "agents_restart"):
            return

        def do_restart(resource, *args, **kwargs):
            is_standby = rcEnv.nodename in getattr(resource, "always_on", ())
            if is_standby or not hasattr(resource.svc, "is_restarted_by_heartbeat"):
                agent_restart(resource, *args, **kwargs)

        resource_class.agents_restart = agent_restart
        resource_class.do_restart = do_restart

    def pass_on(self, request):
        """Give a person's order to the daemon, and wait for its end."""
        try:
            self.log.info(orders.carry_out(request, self.cluster_name()))
        except daemon.DaemonError as error:
            raise ex.excError(str(error))

    def freeze(self):
        """Keep the service as it is; the agent sets its own flag afterwards."""
        self.pass_on("freeze")

    def thaw(self):
        """Let the heartbeat decide again."""
        self.pass_on("thaw")


def warnings_of(service):
    """Return why the service's heartbeat warns, and the other node on which the service runs."""
    for hb in service.resources_by_id.values():
        if isinstance(hb, Hb) and not hb.disabled:
            name = hb.cluster_name()
            warnings = [text for level, text in daemon.seen(name)[1] if level == "warn"]
            peers = daemon.active_peers(name)
            return warnings + ["runs on " + " and ".join(peers)] if peers else warnings
    return []


def add_column():
    """Give plain `svcmon` of agent 1.8 the column that the earlier agents have."""
    command = sys.modules["__main__"]
    try:
        if os.path.basename(command.__file__) == "svcmon.py" and daemon.is_shown_in_svcmon():
            load_ours("opensvc_hb_column").patch(command, rcStatus.colorize_status, warnings_of)
    except Exception:  # the agent's own table appears
        pass


if os.path.exists(KEPT) and is_openha_in_charge():
    Hb = load("resHbOpenHA_kept", KEPT).Hb
else:
    add_column()
    if IS_1_8 and hasattr(sys.modules.get("svcBuilder"), "add_stonith"):  # it builds [hb#N] first
        skip_fence_agents(sys.modules["svcBuilder"])
