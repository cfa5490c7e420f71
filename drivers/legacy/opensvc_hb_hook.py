"""Makes OpenSVC agent 2.1 know [hb#N], and ask the opensvc_hb daemon before a person's action.

The agent has no heartbeat resource, so seven of its modules are patched in memory as it loads them; none of
its files is changed. `hbmgr agent install` adds a line to the site directory of the agent's Python, which
imports this module at startup and does nothing for other programs. If the agent has changed and a patch does
not fit, one line reports that, the agent stays as it is, and [hb#N] is ignored.
`orchestrate` must be `no` for such a service: otherwise the agent's own daemon also starts it.
"""

import contextlib
import copy
import os
import sys
from importlib.machinery import PathFinder
from importlib.util import spec_from_file_location

CALLER = "OPENSVC_HB_CALLER"
"""Set in the environment of the commands that our daemon runs."""
GROUP = os.path.join(os.path.dirname(os.path.abspath(__file__)), "hb")
BY_ITSELF = ".by-itself"
"""Suffix for the name of a frozen flag: the agent froze the node or the service, not a person."""
ALONE = ("init", "orchestrator_auto_grace", "merge_node_frozen", "init_new_service", "install_svc_conf_from_data")
"""Where the agent freezes a new service, or its node: another one is missing after an upgrade or 90 s after a
start, or was frozen meanwhile. Whether a service may start then the heartbeat judges by its own rules."""
WATCH_INTERVAL_S = 2
"""How often `om mon --watch` is drawn. By itself it waits for the agent's events, and our daemon's end is none."""


def with_heartbeat(module):
    """Patch `core.objects.svcdict`: give [hb#N] the keywords that all types of [app#N] share."""
    for app_keyword in list(module.KEYS["app"].keywords):
        if app_keyword.rtype is None:
            keyword = copy.copy(app_keyword)
            keyword.section = "hb"
            if keyword.keyword == "type":
                keyword.default = "openha"
                keyword.candidates = None
                keyword.strict_candidates = False
            module.KEYS += keyword
    from opensvc_hb_keywords import add_keywords

    add_keywords(module.KEYS, type(module.KEYS["hb"].getkey("type")))


def with_resources(module):
    """Patch `core.objects.builder`: add the resources of a service's hb sections after all others."""
    add_resources = module.add_resources

    def add_with_hb(service):
        errors = add_resources(service)
        for section in sorted(service.cd):
            if section.partition("#")[0] == "hb":
                module.add_resource(service, "hb", section)
        resources = list(service.resources_by_id.values())
        if any(resource.rid.startswith("hb#") and not resource.disabled for resource in resources):
            from opensvc_hb_orders import let_programs_wait

            let_programs_wait(service)
            for resource in resources:  # only our daemon may restart resources, not OpenSVC's
                if not resource.is_standby:
                    resource.nb_restart = 0
        if os.environ.get(CALLER) == "1":
            import opensvc_hb_steps
            from opensvc_hb_permission import svcname_of

            opensvc_hb_steps.patch(service, svcname_of(service), sys.modules["core.resource"].ex.Error)
        return errors

    module.add_resources = add_with_hb


def with_orders(module):
    """Patch `core.objects.svc`: show the group hb, and ask the daemon before a service-wide action."""
    module.DEFAULT_STATUS_GROUPS.append("hb")  # change the list in place: other modules have imported it
    act = module.BaseSvc.action

    def action(self, verb, options=None):
        # A cluster object's hb sections are OpenSVC's own heartbeats.
        if not (self.kind == "vol" or (self.kind == "svc" and may_have_heartbeat(self))):
            return act(self, verb, options)
        from opensvc_hb_orders import run_command

        def by_agent(other_verb=None):
            return act(self, other_verb or verb, dict(options or {}, local=True) if other_verb else options)

        if os.environ.get(CALLER) == "1":
            stay_idle(self)
            status = run_command(verb, by_agent)
        elif self.kind == "vol":
            status = on_volume(self, verb, options, by_agent)
        else:
            status = run_command(verb, lambda: on_service(self, verb, options, by_agent))
        # Hide a failed shutdown from OpenSVC's daemon: after one, it would wait for ever at each later shutdown.
        # That daemon reports no failure to the operator anyway; our patch `with_checks` does.
        return 0 if verb == "shutdown" and os.environ.get("OSVC_ACTION_ORIGIN") == "daemon" else status

    module.BaseSvc.action = action


def stay_idle(service):
    """Keep our daemon's actions out of the monitor of the agent's daemon; [hb#N] shows their state.

    That monitor would say `starting` for ever if it missed an action's end, and `start failed` after a recovery.
    """
    report = getattr(type(service), "set_service_monitor", None)

    def set_service_monitor(status=None, **others):
        return report(service, status=status and "idle", **others)

    if report is not None:
        service.set_service_monitor = set_service_monitor


def with_permission(module):
    """Patch `core.resource`: ask the daemon before each action on a resource of a heartbeat service."""
    import opensvc_hb_permission

    opensvc_hb_permission.patch(module.Resource, owners_of, module.ex.Error)


def with_reasons(module):
    """Patch `core.freezer`: leave a mark when the agent, not a person, freezes the node or a service.

    A thaw also ends the standby that a drain began.
    """
    thaw = module.Freezer.node_thaw

    def with_mark(freeze, flag_name):
        def marking_freeze(self):
            flag_path = getattr(self, flag_name)
            try:
                if sys._getframe(1).f_code.co_name not in ALONE:
                    os.unlink(flag_path + BY_ITSELF)
                elif not os.path.exists(flag_path):
                    os.makedirs(os.path.dirname(flag_path), exist_ok=True)
                    open(flag_path + BY_ITSELF, "w").close()
            except OSError:  # the mark is missing or unwritable, so the freeze counts as an operator's
                pass
            return freeze(self)

        return marking_freeze

    def node_thaw(self):
        thaw(self)
        refuses("thaw", "order_node", "online")

    module.Freezer.freeze = with_mark(module.Freezer.freeze, "flag")
    module.Freezer.node_freeze = with_mark(module.Freezer.node_freeze, "node_flag")
    module.Freezer.node_thaw = node_thaw


def with_checks(module):
    """Patch `core.node.node`: check the commands that reach a service without one of its actions."""
    original_action = module.Node.action
    original_create = module.Node.create_service

    def action(self, verb, options=None):
        is_local_shutdown = verb in ("drain", "daemon_shutdown") and not (
            self.options.server or self.options.node
        )
        if is_local_shutdown and refuses(verb, "leave_node", verb == "drain"):
            return 1
        if verb == "daemon_status":
            table_with_rows(self.options)
        status = original_action(self, verb, options)
        if verb == "freeze" and not (status or self.options.local or self.options.server or self.options.node):
            # The agent's daemon skips each node that it has frozen by itself, and that node would keep its mark.
            self.freezer.node_freeze()
            for node in self.cluster_nodes:
                if self.daemon_node_action("freeze", {"local": True}, node=node, action_mode=False):
                    sys.stderr.write("%s may not be frozen: run om node freeze --local there\n" % node)
        return status

    def create_service(self, paths, options):
        # `deploy` and `original_create` overwrite the service's file (with an empty one if no source is given).
        if paths and (options.provision or not (options.config or options.template)):
            from utilities.naming import factory, split_path, svc_pathcf

            path = self.create_path(paths, options.namespace)
            name, namespace, kind = split_path(path)
            if kind == "svc" and os.path.exists(svc_pathcf(path)):
                if refuses("create", "must_be_off", name + "@" + namespace if namespace else name):
                    return 1
            elif kind == "vol" and os.path.exists(svc_pathcf(path)):
                if refuses_volume(
                    "create", factory(kind)(name=name, namespace=namespace, volatile=True, node=self)
                ):
                    return 1
        return original_create(self, paths, options)

    module.Node.action = action
    module.Node.create_service = create_service


def with_table(module):
    """Patch `commands.svcmon`: show the heartbeat in `om mon`, unless that command is not the known one."""
    original_svcmon = getattr(module, "svcmon", None)

    def svcmon(node, options=None, *args, **kwargs):
        module.format_cluster = table_with_rows(options) or module.format_cluster
        return original_svcmon(node, options, *args, **kwargs)

    if original_svcmon and hasattr(module, "format_cluster"):
        module.svcmon = svcmon


def table_with_rows(options):
    """Give the agent's table our rows, and return the function that draws it; None if it stays as it is."""
    try:
        from opensvc_hb_daemon import is_shown_in_svcmon

        # Our daemon knows nothing of the cluster that another server or a context shows.
        if is_shown_in_svcmon() and not options.server and "OSVC_CONTEXT" not in os.environ:
            import opensvc_hb_rows
            import utilities.render.cluster

            if options.watch and not (options.interval or options.stats):
                options.interval = WATCH_INTERVAL_S
            return opensvc_hb_rows.patch(utilities.render.cluster)
    except Exception:  # the agent's table must appear despite any error
        pass
    return None


def refuses(verb, check, argument):
    """Call a check of `opensvc_hb_orders`, which other commands need not import; print why it fails."""
    import opensvc_hb_orders as orders

    try:
        getattr(orders, check)(argument)
    except orders.DaemonError as error:
        sys.stderr.write(orders.refusal(verb, error) + "\n")
        return True
    return False


def may_have_heartbeat(service):
    try:
        return any(section.partition("#")[0] == "hb" for section in service.cd)
    except Exception:  # the agent reports a bad file itself, and `edit config` must work on it
        return True


def owners_of(agent_object):
    """Return the heartbeat services to which the resources of a service or a volume belong."""
    from opensvc_hb_permission import Owner

    is_volume = agent_object.kind == "vol"
    services = users_of(agent_object) if is_volume else [agent_object]
    owners = []
    for service in services:
        heartbeats = (
            service.get_resources("hb", discard_disabled=False) if may_have_heartbeat(service) else []
        )
        if heartbeats:
            hb = min(heartbeats, key=lambda resource: bool(resource.disabled))
            owners.append(Owner(hb.hb_name, hb.in_namespace(service.name), not is_volume, hb.disabled))
    return owners


def users_of(volume):
    """Yield the heartbeat services whose files name a volume; the volume's own `children` may lack them."""
    from utilities.naming import factory, list_services, split_path, svc_pathcf

    for path in list_services(volume.namespace, kinds=["svc"]):
        name, namespace, _kind = split_path(path)
        with open(svc_pathcf(path), "rb") as file:
            text = file.read()
        if (
            (namespace or "root") != (volume.namespace or "root")
            or b"[hb" not in text
            or b"[volume" not in text
        ):
            continue
        service = factory("svc")(name=name, namespace=namespace, volatile=True, node=volume.node)
        resources = service.get_resources("volume", discard_disabled=False)
        if any(resource.volname == volume.name for resource in resources):
            yield service


def on_volume(volume, verb, options, by_agent):
    """Refuse to delete a volume of a heartbeat service, or to hand it to the agent's daemon, while it is used."""
    from opensvc_hb_orders import COMMAND, actions, options_of

    set_options = options_of(volume, (options,), {})
    meaning = actions.meaning_of(verb, set_options)[0]
    is_orchestrated = (
        meaning == actions.ORDER and verb not in ("freeze", "thaw") and not set_options.get("local")
    )
    needs_off = is_orchestrated or meaning in (actions.WHEN_OFF, actions.REFUSED) or verb == "toc"
    if needs_off and not COMMAND.is_running and refuses_volume(verb, volume):
        return 1
    return COMMAND.run(by_agent)


def refuses_volume(verb, volume):
    return any(
        refuses(verb, "must_be_off", owner.name) for owner in owners_of(volume) if not owner.is_disabled
    )


def on_service(service, verb, options, by_agent):
    """Do what an operator's action means for the heartbeat; return the exit status."""
    from opensvc_hb_orders import act, actions, options_of

    set_options = options_of(service, (options,), {})
    if verb == "stop" and set_options.get("node") == "*":  # a stop node by node would only trigger failovers
        del set_options["node"]
    group_action = next((word for word in sys.argv if word in actions.GROUP_ACTIONS.split()), None)
    if verb in ("start", "stop") and group_action and not any(word.startswith("--rid") for word in sys.argv):
        verb = group_action  # the agent's parser has turned `stopapp` into `stop --rid app`
        set_options.pop("rid", None)
    if verb == "print_status":
        with contextlib.suppress(Exception):  # the agent reports a bad file itself
            owners_of(service)  # builds [hb#N], which drops a kept status that is outdated
    if actions.meaning_of(verb, set_options)[0] == actions.AGENT and not verb.startswith("start"):
        return by_agent()  # these must work on a bad file too
    owners = owners_of(service)
    if not owners or owners[0].is_disabled:
        return by_agent()
    set_options["svcname"] = owners[0].svcname
    if verb == "shutdown":
        flag = service.freezer.node_flag
        set_options["is_drained"] = os.path.exists(flag) and not os.path.exists(flag + BY_ITSELF)
    return act(owners[0].name, verb, set_options, service.log, by_agent)


COMPLETED = {
    "commands.svcmon": with_table,
    "core.freezer": with_reasons,
    "core.node.node": with_checks,
    "core.objects.svcdict": with_heartbeat,
    "core.objects.builder": with_resources,
    "core.objects.svc": with_orders,
    "core.resource": with_permission,
}


class Completing(object):
    """Loads a module of the agent normally, then patches it."""

    def __init__(self, loader, complete):
        self.loader = loader
        self.complete = complete

    def create_module(self, spec):
        """Use the default way to create the module."""
        return self.loader.create_module(spec)

    def exec_module(self, module):
        """Execute the module, and patch it if it has the expected content."""
        self.loader.exec_module(module)
        try:
            self.complete(module)
        except Exception as error:
            text = "opensvc_hb: this agent is not the one that is known, so it does not show [hb#N]: %s: %s\n"
            sys.stderr.write(text % (module.__name__, error))

    def __getattr__(self, name):
        return getattr(self.loader, name)


class Finder(object):
    """Finds the agent's modules that need a patch, and the agent's new driver group hb."""

    @staticmethod
    def find_spec(name, path=None, target=None):
        """Return the import spec of a module that we patch or provide; None for any other."""
        if name == "drivers.resource.hb":
            return spec_from_file_location(name, GROUP + "/__init__.py", submodule_search_locations=[GROUP])
        patch = COMPLETED.get(name)
        spec = PathFinder.find_spec(name, path, target) if patch else None
        if (
            spec is None
            or spec.loader is None
            or "/opensvc/%s/" % name.partition(".")[0] not in (spec.origin or "")
        ):
            return None
        spec.loader = Completing(spec.loader, patch)
        return spec


sys.meta_path.insert(0, Finder)
