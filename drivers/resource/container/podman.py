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
import shlex
import shutil
from typing import Any, FrozenSet, Iterator, Mapping, Sequence, Tuple

from opensvc_hb.agent.resource import (
    ActionError,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    ResourceContext,
    arguments,
    boolean,
    container_notes,
    scoped,
    seconds,
)
from opensvc_hb.linux.external_manager import (
    CannotStartError,
    ExternallyManaged,
    ManagerReply,
    NotDoneError,
    ReportedState,
)
from opensvc_hb.linux.processes import Process

from .._commands import must
from .._external_manager import CHECK, ExternallyManagedResource
from ._making import LABEL
from ._places import forget_container
from ._processes import EngineProcesses
from ._run_options import image_name, with_blanks, without_values

ASK_LIMIT_S = 5.0
ORDER_LIMIT_S = 60.0
STOPPED_IN_S = 45  # the grace period of `podman stop`, for a container with a restart policy
_RUNS = ("running", "paused", "stopping")
_CAN_START = ("configured", "created", "initialized", "exited", "stopped")
_SWITCHES = re.compile(r"-[ditP]+")
_NAMELESS = re.compile(r"[0-9a-f]{64}")


def run_options(text: str) -> Tuple[str, ...]:
    """Parse options of `podman run`; drop `--detach` and refuse `--cgroups`."""
    try:
        words = shlex.split(with_blanks(text))
    except ValueError as error:
        raise ValueError(f"'{text}' cannot be split into words: {str(error).lower()}") from None
    if any(word.partition("=")[0] == "--cgroups" for word in words):
        raise ValueError("option --cgroups: the container is found by its control group")
    words = [word.replace("d", "") if _SWITCHES.fullmatch(word) else word for word in words]
    return tuple(word for word in words if word not in ("-", "--detach"))


def places(text: str) -> Tuple[str, ...]:
    """Split a list of volumes or devices at blanks and commas, except commas between mount options."""
    return arguments(with_blanks(text, r"\s|\Z|/|[^,\s]*:"))


def variables(text: str) -> Tuple[str, ...]:
    """Split a list of variables; an unquoted comma before a blank is a separator."""
    return arguments(with_blanks(text, r"\s|\Z"))


class Container(ExternallyManaged):
    """A container as `podman create` gets it: options, then the image and its command."""

    order_again_s = 30.0  # a program that is signalled twice may exit without saving

    def __init__(
        self,
        name: str,
        options: Sequence[str],
        words: Sequence[str],
        is_brief: bool,  # each start recreates it
        context: ResourceContext,
    ) -> None:
        self.name = name
        self._options = tuple(options)
        self._words = tuple(words)
        self._digest = hashlib.sha256(json.dumps([*options, *words]).encode()).hexdigest()[:16]
        self._is_brief = is_brief
        self._context = context
        self._notes = container_notes(context.runtime, context.svcname)
        self._id = ""
        self.restarts = ""  # a warning if the last inspect found a restart policy, else ""

    def look(self) -> Mapping[str, Any]:
        """Return podman's record of the container, {} if there is none; raises ActionError."""
        told = self._context.run(["podman", "container", "inspect", self.name], ASK_LIMIT_S)
        if told.status != 0 and "no such container" in told.stderr.lower():
            return {}
        try:
            found: Mapping[str, Any] = json.loads(told.stdout)[0]
            if found["Name"] != self.name:
                return {}  # podman also matches a name against the beginning of an id
            self._id = str(found["Id"])
            self.restarts = _restarts(found)
        except (LookupError, TypeError, ValueError):
            raise ActionError(
                f"podman does not tell of {self.name}: {' '.join(told.stderr.split())}"
            ) from None
        return found

    def ask(self) -> ManagerReply:
        """Return podman's state of the container; without processes it counts as down."""
        try:
            found = self.look()
        except ActionError as error:
            return ManagerReply(ReportedState.UNKNOWN if self.processes() else ReportedState.DOWN, str(error))
        state, lives = _state(found), bool(self.processes())
        if state in _RUNS:
            why = "" if lives else f"podman calls it {state}, and nothing of it runs"
            return ManagerReply(
                ReportedState.UP if lives else ReportedState.DOWN, why, is_ending=state == "stopping"
            )
        if found and lives:
            return ManagerReply(ReportedState.UNKNOWN, "podman clears up behind it", is_ending=True)
        code = found["State"].get("ExitCode") if found else 0
        return ManagerReply(ReportedState.DOWN, f"it is {state} ({code})" if code else "")

    def processes(self) -> Tuple[Process, ...]:
        """Return the container's processes, including its monitor process."""
        ids = self._ids()
        return tuple(found.process for found in EngineProcesses("", "", ids).find()) if ids else ()

    def order_start(self, limit_s: float) -> None:
        """Start the container; create it first if it is missing, outdated or unusable, or with `rm`."""
        found = self.look()
        why = "rm = true" if self._is_brief else ""
        if found and _state(found) not in _CAN_START:
            why = f"podman calls it {_state(found)}"
            # if its monitor process was killed, the first removal fails and the second one succeeds
            self._context.run(["podman", "rm", "--force", self.name], ORDER_LIMIT_S)
        elif found and _labels(found).get(LABEL, self._digest) != self._digest:
            why = "its section has changed"
        if why or not found:
            if found:
                self._context.info(f"{self.name} is replaced: {why}")
            label = f"--label={LABEL}={self._digest}"
            kept = _kept_volumes(found, (*self._options, *self._words))
            options, variables = without_values(self._options)
            argv = ("podman", "create", "--replace", label, *kept, *options, *self._words)
            must(self._context, argv, limit_s, environment=variables)
            self.look()
        self.note()
        must(self._context, ("podman", "start", self.name), limit_s)

    def order_stop(self) -> None:
        """Send the stop signal; with a restart policy use `podman stop`, which prevents a restart."""
        found = self.look()
        if _state(found) == "paused":  # a paused container would not get the signal
            self._context.run(["podman", "unpause", self.name], ORDER_LIMIT_S)
        signal = str(found.get("Config", {}).get("StopSignal") or "TERM")
        words = ("stop", "--time", str(STOPPED_IN_S)) if self.restarts else ("kill", "--signal", signal)
        told = self._context.run(["podman", *words, self.name], ORDER_LIMIT_S)
        if told.status != 0:
            raise NotDoneError(f"podman {words[0]} {self.name}: {' '.join(told.stderr.split())}")

    def note(self) -> None:
        """Record the container's id, so that its processes can be found without podman."""
        if self._id:
            self._notes.mkdir(parents=True, exist_ok=True)
            (self._notes / self._id).write_text(self.name)

    def forget(self) -> None:
        for each in self._ids():
            forget_container(self._notes, each)

    def _ids(self) -> FrozenSet[str]:
        """Return the container's id, and the earlier ids of its name since the node booted."""
        found = {self._id} - {""}
        for note in self._notes.glob("*"):
            with contextlib.suppress(OSError):  # another action has just removed it
                found |= {note.name} if note.read_text() == self.name else set()
        return frozenset(found)


_NETWORK = "Its network: host, none, or container#N to share another one's; by default podman's."
# By keyword: podman's option, and the help text.
_OPTIONS: Mapping[str, Tuple[str, str]] = {
    "hostname": ("hostname", "The host name in the container."),
    "entrypoint": ("entrypoint", "The program in the container; command has its arguments."),
    "netns": ("network", _NETWORK),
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
_LISTS: Mapping[str, Tuple[str, str]] = {
    "volume_mounts": (
        "volume",
        "Directories of the node in the container: /srv/data:/data /etc/web:/conf:ro.",
    ),
    "devices": ("device", "Devices of the node in the container: /dev/sdb:/dev/xvda."),
    "environment": ("env", 'Variables: COLOUR=green "NAME=two words". Names become upper case.'),
}


class PodmanContainer(ExternallyManagedResource):
    """A podman container: up while it runs.

    It is made at its first start, and again when its section has changed. Its volumes are kept.
    """

    group = "container"
    type_name = "container.podman"
    types = ("podman",)
    sections = ("container",)
    questions_s = 4 * ASK_LIMIT_S + 2.5
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("podman",)),
        scoped(
            "image",
            "The image: name:tag, or the first digits of its id.",
            convert=image_name,
            required=True,
            aliases=("run_image",),
            kind=Kind.WORD,
        ),
        scoped(
            "name",
            "The container's name in podman ps; by default SVC.container.N.",
            default="",
            kind=Kind.WORD,
        ),
        scoped(
            "command",
            "The command in the container; by default the image's.",
            convert=arguments,
            default=(),
            aliases=("run_command",),
            kind=Kind.COMMAND,
        ),
        scoped(
            "run_args",
            "Further options of podman run. A restart policy has no effect.",
            convert=run_options,
            default=(),
            kind=Kind.COMMAND,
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
            scoped(name, text, kind=Kind.WORD, aliases=("net",) if name == "netns" else ())
            for name, (_, text) in _OPTIONS.items()
        ),
        *(scoped(name, text, convert=boolean) for name, text in _SWITCH_OPTIONS.items()),
        *(
            scoped(
                name,
                text,
                convert=variables if name == "environment" else places,
                default=(),
                kind=Kind.COMMAND,
            )
            for name, (_, text) in _LISTS.items()
        ),
        CHECK,
        scoped(
            "start_timeout",
            "Seconds for its start, and again for its creation; by default the service's.",
            convert=seconds,
        ),
        scoped(
            "stop_timeout",
            "Seconds for its stop; then it is killed. By default the service's.",
            convert=seconds,
        ),
        scoped("pull_timeout", "Not used: start_timeout also applies to fetching the image."),
    )

    @functools.cached_property
    def thing(self) -> Container:
        words = (str(self.options["image"]), *self.options["command"])
        return Container(
            self.container_name, tuple(self._words()), words, bool(self.options["rm"]), self.context
        )

    @property
    def container_name(self) -> str:
        return str(self.options["name"] or f"{self.context.svcname}.{self.rid.replace('#', '.')}")

    def _words(self) -> Iterator[str]:
        """Yield the options for `podman create`; of a repeated option the last one counts."""
        options = self.options
        yield from options["run_args"]
        yield from (
            f"--{option}={self._of(options[key])}" for key, (option, _) in _OPTIONS.items() if options[key]
        )
        yield from (
            f"--{key}={str(options[key]).lower()}" for key in _SWITCH_OPTIONS if options[key] is not None
        )
        for key, (option, _) in _LISTS.items():
            for value in options[key]:
                name, equals, rest = value.partition("=")
                yield f"--{option}={name.upper() + equals + rest if option == 'env' else value}"
        yield "--pull=always" if options["image_pull_policy"] == "always" else "--pull=missing"
        yield "--restart=no"
        yield f"--name={self.container_name}"

    def _of(self, value: str) -> str:
        """Replace the id of another podman resource by `container:NAME`; keep any other value."""
        for other in self.context.service_resources():
            if other.rid == value and isinstance(other, PodmanContainer):
                return f"container:{other.container_name}"
        return value

    def prepare(self) -> None:
        """Adopt a container that runs already; refuse one that podman itself would restart."""
        self.thing.look()
        self.thing.note()
        if self.thing.restarts:
            raise CannotStartError(self.thing.restarts)

    def holds(self) -> Tuple[Holding, ...]:
        return (Holding(HoldingKind.CONTAINER, f"podman:{self.container_name}"),)

    def ended(self) -> None:
        self.thing.forget()

    def dangers(self) -> Tuple[str, ...]:
        return (self.thing.restarts,) if self.thing.restarts else ()

    def lacks(self) -> str:
        return "" if shutil.which("podman") else "podman is not on this node: apt install podman"

    def concerns(self) -> Tuple[str, ...]:
        if self.lacks():
            return (Concern(self.lacks(), prevents=True),)
        image = str(self.options["image"])
        try:
            self.thing.look()
            is_here = self.context.run(["podman", "image", "exists", image], ASK_LIMIT_S).status == 0
        except ActionError as error:
            return (Concern(str(error)),)
        found = [*(Concern(text, prevents=True) for text in self.dangers()), *self._check_concerns()]
        if not is_here:
            found.append(Concern(f"image {image} is not on this node: podman pull {image}", "image"))
        return tuple(found)


def _restarts(found: Mapping[str, Any]) -> str:
    """Return a message with the remedy if the container has a restart policy, otherwise ""."""
    policy = found.get("HostConfig", {}).get("RestartPolicy", {}).get("Name") or "no"
    if policy == "no":
        return ""
    name = found.get("Name")
    remedy = f"podman update --restart=no {name}, or before podman 5.1: podman rm --force {name}"
    return f"podman itself starts {name} again (--restart={policy}): {remedy}"


def _state(found: Mapping[str, Any]) -> str:
    return str(found["State"]["Status"]) if found else ""


def _labels(found: Mapping[str, Any]) -> Mapping[str, str]:
    return found.get("Config", {}).get("Labels") or {}


def _kept_volumes(found: Mapping[str, Any], words: Sequence[str]) -> Iterator[str]:
    """Yield `--volume` options that keep the container's anonymous volumes, which may hold data."""
    for each in found.get("Mounts") or ():
        place = str(each.get("Destination"))
        if _NAMELESS.fullmatch(str(each.get("Name"))) and not any(place in word for word in words):
            yield f"--volume={each['Name']}:{place}"
