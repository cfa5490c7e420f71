"""Which containers and units do other daemons run because a resource's start asked them to?

A launcher or a systemd unit may have docker or podman run a container, or systemd run other units. These have
their own control groups and no mark of ours, and may keep running after a successful stop. So the node's
groups are compared before and after such a start, and the resource's new groups are recorded: the guardian
then finds and ends them, and no stop is over before they have ended.
A new container or unit belongs to the resource if the script or the unit's file names it, or a client that
the start has left running, whose command has its variables filled in. Any other container belongs to it if
no other start is under way: a start lasts until its own containers are recorded. A unit belongs to it if the
resource's unit requires it, unless it starts with the node or something else needs it.
Runs in: the process of an action.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import time
from pathlib import Path
from typing import (
    Callable,
    Dict,
    FrozenSet,
    Iterator,
    List,
    Mapping,
    NamedTuple,
    Optional,
    Sequence,
    Set,
    Tuple,
)

from opensvc_hb.errors import HbError
from opensvc_hb.linux import external_manager, run_file, unit_groups
from opensvc_hb.linux.ending import end_those
from opensvc_hb.linux.external_manager import NotDoneError, Say
from opensvc_hb.linux.holdings import PARENTS, groups
from opensvc_hb.linux.kernel_files import bytes_of, command_line, names_in
from opensvc_hb.linux.processes import Process, boottime, list_processes, look_at, ticks_now
from opensvc_hb.linux.systemd_unit import Run, Unit, asking, text_of, units_in
from opensvc_hb.linux.unit_groups import Owner
from opensvc_hb.ownership import CONTAINER_NOTES, Holding, HoldingKind

ASK_LIMIT_S = 10.0
# So long a start waits for the container of a client that it has begun: its image may have to be read.
APPEARS_WITHIN_S = 20.0
STOPS_WITHIN_S = 10  # as docker and podman have it
_LOOK_EVERY_S = 0.1
_BEFORE = "before"  # among the notes of a service: the containers that ran when it was started
_ASKED = "asked"  # likewise: later containers whose names were already checked
_CONTAINER = re.compile(r"(?:([a-z-]+)-)?([0-9a-f]{64})(?:\.scope)?")
_MACHINE_PIDS = "/run/libvirt/qemu"  # not every machine has a control group of its own
# By the prefix of a container's control group: the client of its engine.
_ENGINES = {"docker": "docker", "": "docker", "libpod": "podman"}
_CLIENTS = re.compile(r"\b(?:docker|podman|nerdctl)\b")
_RUNS = re.compile(r"\b(?:run|start|up)\b")
_DOCKER_RUN = re.compile(r"\S*docker (?:container )?run ")
_GIVES_NAME = re.compile(r"(?:--name[= ]|(?:docker|podman) start )\s*[\"']?(\w[\w.-]*)(?![\w.%$-])")
_HIDES_NAME = re.compile(r"--name|[$%`]")
_ENGINES_NAME = re.compile(r"[a-z]+_[a-z]+\d?")  # such as "sharp_curie", for a container without --name
_LABELS = ("com.docker.compose.project.working_dir", "com.docker.compose.project.config_files")
_NEVER = 1 << 62
_SCRIPT_BYTES_MAX = 1 << 20
_MACHINES = re.compile(r"\bvirsh\b")
_OF_USERS = ("user.slice",)  # there users name groups as they like: only units that a start names count
_SYSTEMD = re.compile(r"\b(?:systemctl|service|systemd-run)\b")
_TRANSIENT = "systemd-run"
_NEEDED_BY = ("RequiredBy", "BoundBy", "WantedBy", "UpheldBy", "TriggeredBy")


class Container(NamedTuple):
    """A container that runs, or a virtual machine."""

    engine: str  # the client of its engine, "" if that is unknown
    group: str  # the directory of its control group; of a virtual machine the file with its process
    machine: str = ""  # the name of a virtual machine, "" for a container

    def processes(self) -> Tuple[Process, ...]:
        if not self.machine:
            return unit_groups.processes_below(self.group)
        pid = int(bytes_of(self.group) or 0)
        is_here = any(word.split(",")[0] == f"guest={self.machine}" for word in command_line(pid))
        process = look_at(pid) if is_here else None
        return (process,) if process is not None and process.lives else ()


class Inspected(NamedTuple):
    """What its engine says of a container."""

    name: str
    image: str
    places: Tuple[str, ...]  # the directory and the files of its compose project

    def is_named_by(self, command: str) -> bool:
        return self.name in _GIVES_NAME.findall(command)

    def is_run_by(self, command: str) -> bool:
        """Tell whether a command gives the container's name, or runs its image under no other name."""
        options = re.match(rf"(.*)(?<![\w./-]){re.escape(self.image)}(?![\w.:-])", command)
        if options is None or _GIVES_NAME.search(options[1]):
            return self.is_named_by(command)
        return bool(_HIDES_NAME.search(options[1]) or _ENGINES_NAME.fullmatch(self.name))


def _begun() -> FrozenSet[str]:
    """Return the control groups that other daemons run here, and the pid files of virtual machines."""
    return groups((*PARENTS, *_OF_USERS)) | {
        f"{_MACHINE_PIDS}/{name}" for name in names_in(_MACHINE_PIDS) if name.endswith(".pid")
    }


def containers(begun: FrozenSet[str]) -> Dict[str, Container]:
    """Pick from the result of `_begun` the containers, by id, and the virtual machines, by name."""
    found = {}
    for group in begun:
        name = os.path.basename(group)  # noqa: PTH119  # text
        parts = _CONTAINER.fullmatch(name)
        if group.startswith(_MACHINE_PIDS):
            machine = name[: -len(".pid")]
            found[f"machine {machine}"] = Container("", group, machine)
        elif parts is not None and parts.group(1) != "libpod-conmon" and not _is_users(group):
            found[parts.group(2)] = Container(_ENGINES.get(parts.group(1) or "", ""), group)
    return found


def machine_processes(note: str) -> Tuple[Process, ...]:
    """Return the process of the virtual machine that a record names; nothing for other records."""
    name = note.partition("machine ")[2]
    return Container("", f"{_MACHINE_PIDS}/{name}.pid", name).processes() if name else ()


def here(runtime: str, svcname: str, rid: Optional[str] = None) -> Tuple[Holding, ...]:
    """Return the recorded containers, machines and units of a service or resource that still run."""
    folder = f"{runtime}/{svcname}{CONTAINER_NOTES}"
    notes = [name for name in names_in(folder) if rid is None or _is_of(folder, name, rid)]
    running = containers(_begun()) if notes else {}
    found = [each for each in notes if each in running and running[each].processes()]
    owned = unit_groups.owners(runtime).items()
    units = [unit for unit, owner in owned if owner.svcname == svcname and rid in (None, owner.rid)]
    return (
        *(_holding(each, running[each]) for each in found),
        *(Holding(HoldingKind.UNIT, unit) for unit in units if unit_groups.processes_of(unit)),
    )


def _holding(each: str, container: Container) -> Holding:
    kind = HoldingKind.MACHINE if container.machine else HoldingKind.CONTAINER
    return Holding(kind, container.machine or each[:12])


class Delegated:
    """The containers, virtual machines and units that other daemons run for one resource."""

    def __init__(
        self, runtime: str, owner: Owner, run: Run, text: Callable[[], str], units: Sequence[str] = ()
    ) -> None:
        # the directory for what does not outlive the node's life (`Root.run`), as text
        self._runtime = runtime
        self._owner = owner
        self._run = run
        self._read = text  # returns what the resource is started by: a script, or the file of a unit
        self._units = units  # those that the resource is itself
        self._notes = f"{runtime}/{owner.svcname}{CONTAINER_NOTES}"
        # This file exists during a start, because a killed start has not recorded what it caused.
        self._begins = f"{runtime}/{owner.svcname}.{owner.rid}.begins"
        self._before: FrozenSet[str] = frozenset()
        self._looked_ticks = _NEVER
        self._clients: Set[str] = set()  # the commands of the clients that the start has left running
        self._inspected: Dict[str, Inspected] = {}

    @functools.cached_property
    def _text(self) -> str:
        return self._read()

    # -- start -----------------------------------------------------------------------------------

    def look(self) -> None:
        """Record what runs on the node before the start; a failure to write does not stop the start."""
        self._before, self._looked_ticks = _begun(), ticks_now()
        notes = names_in(self._notes)
        with contextlib.suppress(OSError):
            run_file.remove(self._begins)
            run_file.add(self._begins, "\n".join(self._before).encode())
            if not any(_CONTAINER.fullmatch(name) for name in notes):
                running = containers(self._before)
                if running or _BEFORE in notes:
                    run_file.put(f"{self._notes}/{_BEFORE}", "\n".join(running).encode())

    def note(self, begun: Callable[[], Sequence[Process]], say: Say) -> None:
        """Record the containers and units that the start has caused since `look`.

        Args:
            begun: returns what the resource itself runs: among that a client may still wait for a container.
            say: gets what an operator should know.
        """
        give_up_at = boottime() + APPEARS_WITHIN_S
        while _CLIENTS.search(self._text) and boottime() < give_up_at and not self._have_come(begun()):
            time.sleep(_LOOK_EVERY_S)  # nobody tells when docker has begun something
        if not _begun() <= self._before:
            new = containers(_begun() - self._before)
            # In this order: a start that is over by now has recorded its containers.
            is_alone, unknown = bool(new) and self._is_alone, self._new_containers()
            for each, container in new.items():
                is_free = each in unknown and self._may_have(container)
                is_likely = is_free and (is_alone or self._names(each, container))
                if is_likely or self._has_named(each, container):
                    self._take(each, container, say)
            self._note_units(say)
        with contextlib.suppress(OSError):
            run_file.remove(self._begins)

    def _have_come(self, processes: Sequence[Process]) -> bool:
        """Tell whether the clients among these processes have their containers; others' do not count."""
        clients = _clients_among(processes)
        self._clients.update(clients)
        new = containers(_begun() - self._before) if clients else {}
        runs = [command for command in clients if _DOCKER_RUN.match(command)]
        told = [self._inspect(each, one) for each, one in new.items() if runs and one.engine == "docker"]
        if runs and all(told):
            return all(any(one and one.is_run_by(command) for one in told) for command in runs)
        if new and _others_begin(self._owner.svcname):
            return any(self._names(each, container) for each, container in new.items())
        return not clients or bool(self._new_containers())

    @functools.cached_property
    def _is_alone(self) -> bool:
        """Whether nothing else may have been starting containers since `look`."""
        return not _others_begin(self._owner.svcname, self._looked_ticks)

    def _may_have(self, container: Container) -> bool:
        """Tell whether a container or virtual machine may belong to the resource."""
        return not container.machine or _MACHINES.search(self._text) is not None

    def _note_units(self, say: Say) -> None:
        for unit in self._new_units():
            say(f"{unit} was started with it, and is stopped with it")
            with contextlib.suppress(OSError):
                unit_groups.permit(self._runtime, unit, self._owner)

    def _new_containers(self) -> Dict[str, Container]:
        new = containers(_begun() - self._before)
        known = self._known() if new else set()  # a thousand services have as many folders to read
        return {each: one for each, one in new.items() if each not in known}

    def _known(self) -> Set[str]:
        """Return the containers recorded for any service, and those older than this service's start."""
        known = {each for folder in self._all_notes() for each in names_in(folder)}
        return known.union(bytes_of(f"{self._notes}/{_BEFORE}").decode().splitlines())

    def _all_notes(self) -> List[str]:
        names = names_in(self._runtime)
        return [f"{self._runtime}/{name}" for name in names if name.endswith(CONTAINER_NOTES)]

    def _take(self, each: str, container: Container, say: Say) -> None:
        """Record a container as the resource's and no other service's, and remove its restart policy."""
        with contextlib.suppress(OSError):
            run_file.put(f"{self._notes}/{each}", self._owner.rid.encode())
            for folder in set(self._all_notes()) - {self._notes}:
                run_file.remove(f"{folder}/{each}")
        if container.engine:
            with contextlib.suppress(HbError):
                self._run([container.engine, "update", "--restart=no", each], ASK_LIMIT_S)
        say(f"{_holding(each, container)} was started with it, and is stopped with it")

    def _names(self, each: str, container: Container, as_begun: bool = False) -> bool:
        """Tell whether the resource's script or unit names a container, its image or its compose file.

        `as_begun` is stricter, for a container that was not started just now: only commands that start a
        container count, and the image does not.
        """
        clients = _MACHINES if container.machine else _CLIENTS
        lines = [line for line in _lines(self._text) if clients.search(line)]
        lines = [line for line in lines if _RUNS.search(line)] if as_begun else lines
        if container.machine:
            return any(_has_word(line, [container.machine]) for line in lines)
        told = self._inspect(each, container) if lines else None
        if told is None:
            return False
        is_composed = any("compose" in line for line in lines) and _has_word(self._text, told.places)
        if is_composed or any(_has_word(line, [told.name]) for line in (*lines, *self._clients)):
            return True
        return not as_begun and self._has_image(told, lines)

    def _has_image(self, told: Inspected, lines: Sequence[str]) -> bool:
        """Tell whether a container is the resource's by its image; the command that says most decides."""
        for commands in (self._clients, filter(_RUNS.search, lines)):
            with_image = [command for command in commands if _has_word(command, [told.image])]
            if with_image:
                return any(told.is_run_by(command) for command in with_image)
        return any(_has_word(line, [told.image]) for line in lines)  # as `docker pull` has it

    def _has_named(self, each: str, container: Container) -> bool:
        """Tell whether the resource starts a container by its name, which no other container can have.

        This counts even if another service has recorded the container: that one has only guessed.
        """
        lines = (line for line in (*_lines(self._text), *self._clients) if _CLIENTS.search(line))
        commands = [line for line in lines if _GIVES_NAME.search(line)]
        told = self._inspect(each, container) if commands else None
        return told is not None and any(told.is_named_by(command) for command in commands)

    def _inspect(self, each: str, container: Container) -> Optional[Inspected]:
        """Ask a container's engine about it; None if the engine does not answer."""
        if container.engine and each not in self._inspected:
            with contextlib.suppress(HbError, LookupError, TypeError, ValueError):
                (found,) = json.loads(self._run([container.engine, "inspect", each], ASK_LIMIT_S).stdout)
                name, image = str(found["Name"]).lstrip("/"), str(found["Config"]["Image"])
                labels = found["Config"].get("Labels") or {}
                places = (word for label in _LABELS for word in str(labels.get(label, "")).split(","))
                self._inspected[each] = Inspected(name, image, tuple(places))
        return self._inspected.get(each)

    def _new_units(self) -> List[str]:
        """Return the units that systemd has started only because of this resource."""
        new = {unit_groups.unit_of_group(group) for group in _begun() - self._before} - {*self._units}
        new = {unit for unit in new if unit_groups.split(unit)[0].endswith(".service")}
        named = [line for line in _lines(self._text) if _SYSTEMD.search(line)] if new else []
        new -= unit_groups.owners(self._runtime).keys()
        if not new or not (named or self._units):
            return []
        shown = self._shown(sorted(new))
        names = {unit: unit_groups.split(unit)[0] for unit in new}
        found = {
            unit for unit, name in names.items() if any(_has_word(line, [name, name[:-8]]) for line in named)
        }
        for line in [line for line in named if _TRANSIENT in line]:
            found |= {unit for unit in new if self._has_run(line, shown.get(unit, {}))}
        for _ in new:  # each round may find what the one before requires
            found |= {unit for unit in new if _needs(shown.get(unit, {})) & {*found, *self._units}}
        return sorted(unit for unit in found if shown.get(unit, {}).get("UnitFileState") != "enabled")

    def _has_run(self, line: str, shown: Mapping[str, str]) -> bool:
        """Tell whether this systemd-run line started a unit, whose description shows the command."""
        programs = [word for word in shown.get("Description", "").split() if word.startswith("/")][:1]
        return shown.get("Transient") == "yes" and (self._is_alone or _has_word(line, programs))

    def _shown(self, units: Sequence[str]) -> Mapping[str, Mapping[str, str]]:
        """Ask systemd for the state of these units and for the units that need them."""
        asked = ",".join(("Id", "UnitFileState", "ActiveState", "Transient", "Description", *_NEEDED_BY))
        shown: Dict[str, Mapping[str, str]] = {}
        for user in {unit_groups.split(unit)[1] for unit in units}:
            names = {name: unit for unit in units for name, of in [unit_groups.split(unit)] if of == user}
            with contextlib.suppress(HbError):
                ask = asking(self._run, user)
                told = ask(["systemctl", "show", f"--property={asked}", "--", *names], ASK_LIMIT_S)
                shown.update({names.get(name, name): each for name, each in units_in(told.stdout).items()})
        return shown

    def adopt(self, say: Say) -> None:
        """Record containers that were recreated since the start, if the resource names them.

        A deployment by `docker compose up` recreates them. Unrecorded, such a container would be started by
        its engine at boot, even while another node has the service.
        """
        if _CLIENTS.search(self._text) is None or os.path.exists(self._begins):  # noqa: PTH110  # text
            return
        # a stop asks again: an engine may not answer
        asked = bytes_of(f"{self._notes}/{_ASKED}").decode().splitlines()
        new = {each: one for each, one in self._new_containers().items() if each not in asked}
        for each, container in new.items():
            if self._names(each, container, as_begun=True):
                self._take(each, container, say)
        if new:
            with contextlib.suppress(OSError):
                run_file.put(f"{self._notes}/{_ASKED}", "\n".join([*asked, *new]).encode())

    # -- stop ------------------------------------------------------------------------------------

    def held(self) -> Tuple[str, ...]:
        """Return what other daemons still run for the resource, including recreated containers."""
        self.adopt(lambda _text: None)
        found = here(self._runtime, self._owner.svcname, self._owner.rid)
        return tuple(str(thing) for thing in found if thing.name not in self._units)

    def end(self, until: float, say: Say) -> None:
        """Stop the containers and units that still run for the resource after its own stop.

        Args:
            until: so long it may take to end by itself, seconds of CLOCK_BOOTTIME.
            say: gets what an operator should know.

        Raises:
            NotDoneError: something of it runs still.
        """
        for each, container in self._own_containers():
            if container.processes():
                say(f"{_holding(each, container)}, which was started with it, is still here: stopped")
                self._stop(each, container, until, say)
            run_file.remove(f"{self._notes}/{each}")
        with contextlib.suppress(OSError):  # the start was killed before it noted them
            self._before = frozenset(Path(self._begins).read_text(encoding="utf-8").split("\n"))
            self._note_units(say)
        units = self._own_units()
        run_file.remove(self._begins)
        for unit in units:
            self._stop_unit(unit, {*units, *self._units}, until, say)

    def _own_units(self) -> List[str]:
        owners = unit_groups.owners(self._runtime).items()
        return [unit for unit, owner in owners if owner == self._owner and unit not in self._units]

    def was_stopped(self) -> bool:
        """Tell whether a unit started with the resource was stopped on purpose, and has not failed."""
        units = [Unit(unit, self._run) for unit in self._own_units()]
        return any(
            unit.ask().says is external_manager.ReportedState.DOWN and unit.was_stopped for unit in units
        )

    def _own_containers(self) -> Iterator[Tuple[str, Container]]:
        """Yield the resource's containers, recorded or new; delete the records of ended ones."""
        running, known = containers(_begun()), self._known()
        older = bytes_of(f"{self._notes}/{_BEFORE}").decode().splitlines()
        is_cut = os.path.exists(self._begins) and self._is_alone  # noqa: PTH110  # text
        for each, container in running.items():
            is_cuts = is_cut and self._may_have(container)
            is_new = each not in known and (is_cuts or self._names(each, container, as_begun=True))
            is_own = is_new or _is_of(self._notes, each, self._owner.rid)
            if is_own or (each not in older and self._has_named(each, container)):
                yield each, container
        for each in names_in(self._notes):
            if each not in running and _is_of(self._notes, each, self._owner.rid):
                run_file.remove(f"{self._notes}/{each}")

    def _stop(self, each: str, container: Container, until: float, say: Say) -> None:
        wait_s = max(1, min(STOPS_WITHIN_S, int(until - boottime())))
        if container.engine:
            with contextlib.suppress(HbError):  # its processes tell
                self._run([container.engine, "update", "--restart=no", each], ASK_LIMIT_S)
                self._run([container.engine, "stop", "-t", str(wait_s), each], wait_s + ASK_LIMIT_S)
        # a virtual machine was told already, and saves its data
        leave_s = max(0.0, until - boottime()) if container.machine else 0.0
        end_those(container.processes, leave_s, external_manager.MOMENTS_S, say)
        left = container.processes()
        if left:
            raise NotDoneError(
                f"of {_holding(each, container)} {external_manager.named(left)} cannot be ended"
            )

    def _stop_unit(self, unit: str, own: Set[str], until: float, say: Say) -> None:
        """Stop a unit that was started with the resource, unless something else needs it by now."""
        if unit_groups.processes_of(unit):
            needs = sorted(_needs(self._shown([unit]).get(unit, {})) - own)
            shown = self._shown(needs) if needs else {}
            active = {name for name, each in shown.items() if each.get("ActiveState") == "active"}
            users = [name for name in needs if name in active and not name.endswith(".target")]
            if users:
                say(f"{unit} was started with it, and is left to {', '.join(users)}")
            else:
                external_manager.stop(Unit(unit, self._run), until, say)
        unit_groups.forget(self._runtime, unit)


def _is_of(folder: str, name: str, rid: str) -> bool:
    """Tell whether a file records a container or virtual machine of the resource `rid`."""
    is_one = _CONTAINER.fullmatch(name) is not None or name.startswith("machine ")
    return is_one and bytes_of(f"{folder}/{name}") == rid.encode()


def _is_users(group: str) -> bool:
    return any(f"/{parent}/" in group for parent in _OF_USERS)


def _clients_among(processes: Sequence[Process]) -> List[str]:
    """Return the commands of the processes that are clients, such as docker, and start a container."""
    lines = (" ".join(command_line(process.pid)) for process in processes)
    return [line for line in lines if _CLIENTS.search(line) and _RUNS.search(line)]


def _others_begin(svcname: str, since_ticks: int = _NEVER) -> bool:
    """Tell whether something else may be starting containers now.

    That is the start of another service, or a dockerd started after `since_ticks`, which restarts containers.
    """
    own, living = f"start:{svcname}"[:15], [each for each in list_processes().values() if each.lives]
    starts = {process.pid: process for process in living if process.name.startswith("start:")}
    # The kernel cuts a process's name, so a second start with our name is that of another service.
    names = [process.name for process in starts.values() if process.parent not in starts]
    return names not in ([], [own]) or any(
        process.name == "dockerd" and process.started_ticks >= since_ticks for process in living
    )


def _needs(shown: Mapping[str, str]) -> Set[str]:
    return {name for key in _NEEDED_BY for name in shown.get(key, "").split()}


def _lines(text: str) -> List[str]:
    """Return the lines of a script or unit file, with continuation lines joined and without comments."""
    lines = text.replace("\\\n", " ").splitlines()
    return [line for line in lines if not line.lstrip().startswith(("#", ";"))]


def _has_word(text: str, words: Sequence[str]) -> bool:
    return any(re.search(rf"(?<![\w.-]){re.escape(word)}(?![\w.-])", text) for word in words if word)


def text_of_unit(unit: str, read: Callable[[str], str] = text_of) -> str:
    """Return the text of a unit's file with its name filled in, and of the scripts that it names."""
    stem = unit.rpartition(".")[0]
    names = {"%n": unit, "%N": stem, "%p": stem.partition("@")[0], "%i": stem.partition("@")[2]}
    text = re.sub("%.", lambda found: names.get(found[0], found[0]), read(unit))
    paths = (
        word.lstrip("-+!:@")
        for line in _lines(text)
        if line.startswith("Exec")
        for word in line.partition("=")[2].split()
    )
    return "\n".join([text, *(text_of_script(path) for path in paths if path.startswith("/"))])


def text_of_script(path: str) -> str:
    """Return a script's text, "" for a compiled program."""
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123  # quick
            size = min(_SCRIPT_BYTES_MAX, os.fstat(file.fileno()).st_size)
            return file.read(size).decode(errors="replace") if file.read(2) == b"#!" else ""
    except OSError:
        return ""
