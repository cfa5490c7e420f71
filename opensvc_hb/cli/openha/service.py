"""`service`: OpenHA's command for services, a thin client of the daemon.

    service -s [-c] | -i S | -A [S] ACTION | -a S SCRIPT PRIMARY SECONDARY CHECK | -r S

Words, streams and exit codes are OpenHA's (255 for every failure); the states come from the daemon. `-a` and
`-r` edit the services file, and the daemon reads it at once.

Installed in the compatible tree, and as a subcommand of `openha`; never as /usr/bin/service, which
is the system's.
"""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from opensvc_hb.cli.openha import services_file
from opensvc_hb.cli.openha.actions import Action, ActionRunner
from opensvc_hb.cli.openha.console import EXIT_FAILED, Command, command_environment, run_command
from opensvc_hb.cli.openha.services_file import ServiceEditRefused, ServiceNotFound
from opensvc_hb.cli.openha.tables import column_table, info_lines, long_table
from opensvc_hb.cli.openha.usage import service_usage
from opensvc_hb.cli.openha.view import ServiceView, service_lines, services_view
from opensvc_hb.client import DaemonDown, DaemonError
from opensvc_hb.core.model.states import RUNNING
from opensvc_hb.daemon.openha.state_file_format import make_new_state_files, remove_state_files, state_file
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import node_name

EXIT_NO_DAEMON = 1  # the exit code of `service -s` if no daemon runs


@dataclass(frozen=True)
class ServiceCommand(Command):
    """The `service` command and its dependencies."""

    node: str
    usage: str
    add: Callable[..., None] = services_file.add_service  # adds a line to the services file

    def run(self, argv: Sequence[str]) -> int:
        option = argv[0] if argv else ""
        option_args = argv[1:]
        if option == "-s" and (not option_args or list(option_args) == ["-c"]):
            return self._show(columns=bool(option_args))
        if option == "-i" and len(option_args) == 1:
            return self._show_info(option_args[0])
        if option == "-r" and len(option_args) == 1:
            return self._remove(option_args[0])
        if option == "-A" and len(option_args) in (1, 2):
            return self._act(option_args[0] if len(option_args) == 2 else None, option_args[-1])
        if option == "-a" and len(option_args) == 5:
            return self._add(*option_args)
        return self.complain(self.usage)

    # -- queries -----------------------------------------------------------------------

    def _list_services(self) -> tuple[ServiceView, ...]:
        answer = self.status()
        if not answer.get("ok"):
            raise HbError(str(answer.get("error") or "the daemon does not say what it knows"))
        return services_view(answer["status"], self.root)

    def _find_service(self, name: str) -> ServiceView | None:
        """Find a service by its heartbeat name or its name in the agent; None if there is none."""
        try:
            services = self._list_services()
        except DaemonDown:
            # Even without a daemon, a name that the services file lacks is known not to exist.
            if all(line.name != name for line in service_lines(self.root)):
                return None
            raise
        name_matches = [service for service in services if service.name == name]
        return next(iter(name_matches or [service for service in services if service.svcname == name]), None)

    def _show(self, columns: bool) -> int:
        try:
            services = self._list_services()
        except DaemonError as error:
            return self.complain(error, code=EXIT_NO_DAEMON)
        self.console.show(column_table(services) if columns else long_table(services))
        return 0

    def _show_info(self, name: str) -> int:
        service = self._find_service(name)
        if service is None:
            return self.complain(f"Error : service {name} does not exist")
        self.console.show(info_lines(service, self.node))
        return 0

    # -- actions -----------------------------------------------------------------------

    def _act(self, name: str | None, action_name: str) -> int:
        action = next((action for action in Action if action.value == action_name.lower()), None)
        service = None if name is None else self._find_service(name)
        if name is not None and service is None:
            self.console.error(f"service {name} not found")
            return EXIT_FAILED
        if action is None:
            self.console.error(f"action {action_name} not found")
            return EXIT_FAILED
        runner = ActionRunner(self.console, self.query, self._list_services, self.node)
        if service is None:
            return runner.act_on_all(action, self._list_services())
        return runner.act(action, service)

    # -- the services file -------------------------------------------------------------

    def _add(self, name: str, script: str, primary_node: str, secondary_node: str, check_script: str) -> int:
        try:
            self.add(self.root, name, script, primary_node, secondary_node, check_script)
        except ServiceEditRefused as refusal:
            if not refusal.is_bare:
                self.console.show(f"Creating service {name} :")
            return self._refuse(refusal)
        self.console.show(f"Creating service {name} :")
        compat_dir = self._compat_dir()
        if compat_dir is not None:
            self._make_state_files(compat_dir, name, (primary_node, secondary_node))
        self.reload_daemon()
        self.console.show("Done.")
        return 0

    def _make_state_files(self, compat_dir: Path, name: str, nodes: tuple[str, str]) -> None:
        try:
            is_new_dir, created_paths = make_new_state_files(compat_dir, name, nodes)
        except OSError as error:
            self.console.print_error(f"{error.filename}: cannot be made: {error.strerror}")
            return
        if is_new_dir:
            self.console.info(f"Directory {state_file(compat_dir, name, '').parent} created")
        for path in created_paths:
            self.console.info(f"State file {path} created with initial state FROZEN_STOP")

    def _refuse(self, refusal: ServiceEditRefused) -> int:
        print_line = self.console.show if refusal.is_on_stdout else self.console.print_error
        print_line(str(refusal))
        if not refusal.is_bare:
            self.console.show("Failed.")
        return EXIT_FAILED

    def _remove(self, name: str) -> int:
        try:
            service = self._find_service(name)
        except DaemonDown:
            service = None  # the state is unknown; remove the service anyway, as OpenHA does
        is_listed = any(line.name == name for line in service_lines(self.root))
        if is_listed and service is not None and service.is_ours and service.own_state(self.node) in RUNNING:
            state = service.own_state(self.node).openha.name
            return self._refuse(ServiceEditRefused(f"Service {name} is {state} here: freeze-stop it first"))
        try:
            services_file.remove_service(self.root, name)
        except ServiceNotFound as refusal:
            if service is None:
                return self._refuse(refusal)
            message = f"Service {name} is declared in the file of {service.svcname}: remove its hb section"
            return self._refuse(ServiceEditRefused(message))
        self.reload_daemon([name])
        compat_dir = self._compat_dir()
        if compat_dir is not None:
            with contextlib.suppress(OSError):  # the directory may also hold a script's own files
                remove_state_files(compat_dir, name)
        self.console.show(f"Remove of service {name} done")
        self.console.show("Done.")
        return 0

    def _compat_dir(self) -> Path | None:
        """Return the OpenHA-compatible tree that hb.conf names; None if it names none or is invalid."""
        from opensvc_hb.daemon.configuration.settings import read_settings

        try:
            return read_settings(self.root.hb, self.root.shares_machine).openha_tree
        except HbError:
            return None


def service(argv: Sequence[str]) -> int:
    return ServiceCommand(*command_environment(), node_name(), service_usage()).run(argv)


def main() -> NoReturn:
    run_command("service", service)
