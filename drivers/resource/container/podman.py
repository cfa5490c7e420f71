"""A container of podman's: `[container#N] type = podman`, with the keywords of agent 2.1.

Podman has no daemon: if a container's processes were killed, podman reports "running" for ever and does not
start it. So the processes decide, found by the id in their control group; a container that podman can no
longer start is recreated.
Only the cluster decides when a container starts. A hand-made container with a restart policy is refused,
because podman would start it at boot and whenever it has ended.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import re
import shutil
from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    Holding,
    HoldingKind,
    Keyword,
    Kind,
    Named,
    Names,
    Occasion,
    ResourceContext,
    Severity,
    Status,
    arguments,
    boolean,
    container_notes,
    scoped,
    seconds,
)
from opensvc_hb.linux.containers.clients import PodmanClient
from opensvc_hb.linux.containers.declared import known_without_engine, signal_first_process
from opensvc_hb.linux.containers.docker_engine import (
    CLEAN_EXIT_CODES,
    Container,
    restart_warnings,
)
from opensvc_hb.linux.containers.guests import lost_namespace_text
from opensvc_hb.linux.containers.podman_engine import PodmanEngine
from opensvc_hb.linux.managers.external_manager import (
    CannotStartError,
    ExternallyManaged,
    ManagerError,
    ManagerReply,
    ReportedState,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.secret_words import without_quotations
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.started_flag import is_flagged

from .._commands import run_ok
from .._external_manager import ExternallyManagedResource, reply_without_manager
from .._findings import findings_of
from .._keywords import CHECK, argument_list, optional_word, required_word
from ._container_spec import DIGEST_LABEL
from ._daemon_paths import forget_container
from ._processes import EngineProcesses, Role
from ._run_options import commas_to_blanks, image_ref, named_in_options, split_env_values, split_options

QUERY_LIMIT_S = 5.0
COMMAND_LIMIT_S = 60.0
STOP_GRACE_S = 45  # the grace period of `podman stop`, for a container with a restart policy
_RUNNING_STATES = ("running", "paused", "stopping")
_STARTABLE_STATES = ("configured", "created", "initialized", "exited", "stopped")
_SHORT_FLAGS = re.compile(r"-[ditP]+")


def run_options(text: str) -> tuple[str, ...]:
    """Parse options of `podman run`; drop `--detach` and refuse `--cgroups`."""
    args = split_options(text)
    if any(arg.partition("=")[0] == "--cgroups" for arg in args):
        raise ValueError("option --cgroups: the container is found by its control group")
    args = [arg.replace("d", "") if _SHORT_FLAGS.fullmatch(arg) else arg for arg in args]
    return tuple(arg for arg in args if arg not in ("-", "--detach"))


def parse_mounts(text: str) -> tuple[str, ...]:
    """Split a list of volumes or devices at blanks and commas, except commas between mount options."""
    return arguments(commas_to_blanks(text, r"\s|\Z|/|[^,\s]*:"))


def parse_env_list(text: str) -> tuple[str, ...]:
    """Split a list of variables; an unquoted comma before a blank is a separator."""
    return arguments(commas_to_blanks(text, r"\s|\Z"))


class ManagedContainer(ExternallyManaged):
    """A container as `podman create` gets it: options, then the image and its command."""

    def __init__(
        self,
        name: str,
        options: Sequence[str],
        args: Sequence[str],
        always_recreate: bool,  # True if each start recreates the container
        context: ResourceContext,
    ) -> None:
        self.name = name
        self._options = tuple(options)
        self._args = tuple(args)
        self._digest = hashlib.sha256(json.dumps([*options, *args]).encode()).hexdigest()[:16]
        self._always_recreate = always_recreate
        self._context = context
        self._podman = PodmanClient(context.run, COMMAND_LIMIT_S)
        self._records_dir = container_notes(context.runtime, context.svcname)
        self._container_id = ""
        self._signalled_start: float | None = None  # the start time of the run that has had its stop signal
        self._has_direct_signal = False  # True if this stop has signalled the container without podman
        self.restart_warning = ""  # a warning if the last inspect found a restart policy, else ""

    def inspect(self) -> Container | None:
        """Raises ActionError."""
        found = PodmanClient(self._context.run, QUERY_LIMIT_S).container(self.name)
        if found is not None:
            self._container_id = found.id
            self.restart_warning = "".join(restart_warnings(found))
        return found

    def query(self) -> ManagerReply:
        """Return podman's state of the container; without processes it counts as down."""
        try:
            found = self.inspect()
        except ActionError as error:
            for container in self._running_by_files():  # one that was adopted while it ran has no record
                self._container_id = container.id
            return reply_without_manager(self, str(error))
        podman_state = found.state if found else ""
        is_alive = bool(self.processes())
        if podman_state in _RUNNING_STATES:
            reason = "" if is_alive else f"podman calls it {podman_state}, and nothing of it runs"
            reported_state = ReportedState.UP if is_alive else ReportedState.DOWN
            is_by_hand = is_alive and podman_state in ("paused", "stopping")
            return ManagerReply(reported_state, reason, podman_state == "stopping", is_by_hand=is_by_hand)
        if found and is_alive:
            return ManagerReply(ReportedState.UNKNOWN, "podman cleans up after it", is_stopping=True)
        exit_code = found.exit_code if found else 0
        has_shut_down = podman_state in ("exited", "stopped") and exit_code in CLEAN_EXIT_CODES
        if has_shut_down and is_flagged(self._context.runtime, self._context.svcname):
            return ManagerReply(ReportedState.DOWN, f"{self.name} has shut down", is_by_hand=True)
        return ManagerReply(ReportedState.DOWN, f"it is {podman_state} ({exit_code})" if exit_code else "")

    def processes(self) -> tuple[Process, ...]:
        ids = self._container_ids()
        return EngineProcesses("", "", ids).of_roles(*Role) if ids else ()

    def order_start(self, limit_s: float) -> None:
        """Start the container; create it first if it is missing, outdated or unusable, or with `rm`."""
        found = self.inspect()
        recreate_reason = "rm = true" if self._always_recreate else ""
        if found and found.state not in _STARTABLE_STATES:
            recreate_reason = f"podman calls it {found.state}"
            # Remove twice (again by --replace): if conmon was killed, podman's first removal fails.
            self._podman.remove(self.name)
        elif found and found.labels.get(DIGEST_LABEL, self._digest) != self._digest:
            recreate_reason = "its section has changed"
        if recreate_reason or not found:
            if found:
                self._context.info(f"{self.name} is replaced: {recreate_reason}")
            label_option = f"--label={DIGEST_LABEL}={self._digest}"
            volumes = _kept_volumes(found, (*self._options, *self._args)) if found else ()
            options, env_vars = split_env_values(self._options)
            argv = self._podman.command("create", "--replace", label_option, *volumes, *options, *self._args)
            run_ok(self._context, argv, limit_s, environment=env_vars, masked=without_quotations)
            self.inspect()
        self.record()
        run_ok(self._context, self._podman.start_command(self.name), limit_s, masked=without_quotations)

    def begin_stop(self, deadline: float) -> None:
        self._has_direct_signal = False

    def order_stop(self) -> None:
        """If podman fails, the container still gets its stop signal, so that it can save its data."""
        if self._has_direct_signal:
            return
        try:
            self._stop_by_podman()
        except (ActionError, ManagerError):
            if self._signalled_start is None:
                for container in self._running_by_files():
                    signal_first_process(container)
                    self._has_direct_signal = True
            raise

    def _running_by_files(self) -> Sequence[Container]:
        return known_without_engine(Holding(HoldingKind.CONTAINER, f"podman:{self.name}")) or ()

    def _stop_by_podman(self) -> None:
        """Send the stop signal once; with a restart policy use `podman stop`, which prevents a restart."""
        found = self.inspect()
        started_at = found.started_at if found else 0.0
        if started_at == self._signalled_start:  # after a second signal a program may not save
            return
        if found and found.state == "paused":  # a paused container would not get the signal
            self._podman.unpause(self.name)
        if self.restart_warning:
            result = self._podman.stop(self.name, STOP_GRACE_S)
        else:
            result = self._podman.send_signal(self.name, found.stop_signal if found else "TERM")
        if result.status != 0:
            raise ManagerError(f"podman {result.argv[1]} {self.name}: {result.error_text}")
        self._signalled_start = started_at

    def record(self) -> None:
        """Record the container's id, so that its processes can be found without podman."""
        if self._container_id:
            self._records_dir.mkdir(parents=True, exist_ok=True)
            (self._records_dir / self._container_id).write_text(self.name)

    def forget(self) -> None:
        for container_id in self._container_ids():
            forget_container(self._records_dir, container_id)

    def _container_ids(self) -> frozenset[str]:
        """Return the container's id, and the earlier ids of its name since the node booted."""
        container_ids = {self._container_id} - {""}
        for record_path in self._records_dir.glob("*"):
            with contextlib.suppress(OSError):  # another action has just removed the record
                container_ids |= {record_path.name} if record_path.read_text() == self.name else set()
        return frozenset(container_ids)


# For each keyword: the podman option that it sets, and the help text.
_VALUE_OPTIONS: Mapping[str, tuple[str, str]] = {
    "hostname": ("hostname", "The host name in the container."),
    "entrypoint": ("entrypoint", "The program in the container; command has its arguments."),
    "netns": (
        "network",
        "Its network: host, none, or container#N to share another one's; by default podman's.",
    ),
    "userns": ("userns", "Its users: host for the node's."),
    "pidns": ("pid", "Its processes: host, or container#N to share another one's."),
    "ipcns": ("ipc", "Its shared memory: host, private, or container#N to share another one's."),
    "utsns": ("uts", "Its host name: host for the node's."),
}
_SWITCH_OPTIONS: Mapping[str, str] = {
    "privileged": "The container has root's rights on the node.",
    "interactive": "Its standard input stays open.",
    "tty": "It has a terminal.",
}
_LIST_OPTIONS: Mapping[str, tuple[str, str]] = {
    "volume_mounts": (
        "volume",
        "Directories of the node in the container: /srv/data:/data /etc/web:/conf:ro.",
    ),
    "devices": ("device", "Devices of the node in the container: /dev/sdb:/dev/xvda."),
    "environment": ("env", 'Variables: COLOUR=green "NAME=two words". Names become upper case.'),
}
_NAMED_BY_LIST = {"volume_mounts": Names.DIRECTORY, "devices": Names.DEVICE, "environment": Names.NOTHING}


class PodmanContainer(ExternallyManagedResource):
    """A podman container: up while it runs.

    It is made at its first start, and again when its section has changed. Its volumes are kept.
    """

    group = "container"
    type_name = "container.podman"
    types = ("podman",)
    sections = ("container",)
    query_limit_s = 4 * QUERY_LIMIT_S + 2.5
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("podman",)),
        required_word(
            "image",
            "The image: name:tag, or the first digits of its id.",
            image_ref,
            aliases=("run_image",),
            names=Names.IMAGE,
        ),
        optional_word(
            "name", "The container's name in podman ps; by default SVC.container.N.", names=Names.NOTHING
        ),
        argument_list(
            "command",
            "The command in the container; by default the image's.",
            aliases=("run_command",),
            names=Names.NOTHING,
        ),
        argument_list(
            "run_args",
            "Further options of podman run. A restart policy has no effect.",
            convert=run_options,
            names=Names.OTHER,
        ),
        scoped("rm", "Each start replaces the container.", convert=boolean, default=False),
        scoped(
            "image_pull_policy",
            "With always the image is fetched whenever the container is created, otherwise only if "
            "the node lacks it.",
            default="once",
            candidates=("once", "always"),
        ),
        *(
            scoped(
                name,
                help_text,
                kind=Kind.WORD,
                aliases=("net",) if name == "netns" else (),
                names=Names.NOTHING,
            )
            for name, (_, help_text) in _VALUE_OPTIONS.items()
        ),
        *(scoped(name, help_text, convert=boolean) for name, help_text in _SWITCH_OPTIONS.items()),
        *(
            argument_list(
                name,
                help_text,
                convert=parse_env_list if name == "environment" else parse_mounts,
                names=_NAMED_BY_LIST[name],
            )
            for name, (_, help_text) in _LIST_OPTIONS.items()
        ),
        CHECK,
        scoped(
            "start_timeout",
            "Seconds for its start, and again for its creation; by default the service's.",
            convert=seconds,
        ),
        scoped("stop_timeout", "Seconds for its stop; then it is killed. By default the service's.", seconds),
        scoped(
            "pull_timeout", "Not used: start_timeout also applies to fetching the image.", names=Names.NOTHING
        ),
    )

    @functools.cached_property
    def managed(self) -> ManagedContainer:
        args = (str(self.options["image"]), *self.options["command"])
        options = tuple(self._create_options())
        return ManagedContainer(self.container_name, options, args, bool(self.options["rm"]), self.context)

    @property
    def container_name(self) -> str:
        return str(self.options["name"] or f"{self.context.svcname}.{self.rid.replace('#', '.')}")

    def _create_options(self) -> Iterator[str]:
        """Yield the options for `podman create`; of a repeated option the last one counts."""
        options = self.options
        yield from options["run_args"]
        for keyword, (option, _) in _VALUE_OPTIONS.items():
            if options[keyword]:
                yield f"--{option}={self._resolve_rid(options[keyword])}"
        for keyword in _SWITCH_OPTIONS:
            if options[keyword] is not None:
                yield f"--{keyword}={str(options[keyword]).lower()}"
        for keyword, (option, _) in _LIST_OPTIONS.items():
            for value in options[keyword]:
                name, equals, after_equals = value.partition("=")
                yield f"--{option}={name.upper() + equals + after_equals if option == 'env' else value}"
        yield "--pull=always" if options["image_pull_policy"] == "always" else "--pull=missing"
        yield "--restart=no"
        yield f"--name={self.container_name}"

    def _resolve_rid(self, value: str) -> str:
        """Replace the id of another podman resource by `container:NAME`; keep any other value."""
        for sibling in self.context.service_resources():
            if sibling.rid == value and isinstance(sibling, PodmanContainer):
                return f"container:{sibling.container_name}"
        return value

    def status(self) -> Status:
        status = super().status()
        if status is not Status.UP or "container:" not in " ".join(self._create_options()):
            return status
        inspect = PodmanEngine(self.context.run).inspect
        container = inspect(self.container_name)
        lost_text = None if container is None else lost_namespace_text(container, inspect)
        return status if lost_text is None else self.report(Status.DOWN, lost_text)

    def prepare(self) -> None:
        """Adopt a container that runs already; refuse one that podman itself would restart."""
        self.managed.inspect()
        self.managed.record()
        if self.managed.restart_warning:
            raise CannotStartError(self.managed.restart_warning)

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.CONTAINER, f"podman:{self.container_name}"),)

    def after_stop(self) -> None:
        self.managed.forget()

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion is not Occasion.STATUS and not shutil.which("podman"):
            yield Finding("podman is not on this node", install_command("podman"))
            return
        if occasion.is_thorough:
            self.managed.inspect()
        yield from findings_of(Severity.DANGER, [self.managed.restart_warning])

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        if keyword.name == "run_args":
            yield from named_in_options(self.options["run_args"])
            return
        for named in super().named_by(keyword):
            if keyword.name not in _LIST_OPTIONS:
                yield named._replace(engine="podman")
            elif named.name.startswith("/") and (":" in named.name or named.kind is Names.DEVICE):
                yield named._replace(name=named.name.partition(":")[0])  # podman creates any other volume


def _kept_volumes(found: Container, args: Sequence[str]) -> Iterator[str]:
    """Yield `--volume` options that keep the container's anonymous volumes, which may hold data."""
    for path, volume in found.anonymous_volumes.items():
        if not any(path in argument for argument in args):
            yield f"--volume={volume}:{path}"
