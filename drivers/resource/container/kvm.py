"""A virtual machine of libvirt's: `[container#N] type = kvm`.

The node that starts the machine keeps a copy of its definition, which is sent to the other nodes with the
service's file; a node that does not know the machine defines it from that copy. The machine's process also
shows whether it runs, because libvirtd does not answer while it is restarted.
A managed save is never resumed: if another node has run the machine since, the disk has changed.
Libvirt is given the machine's UUID, because it would take a numeric name for another machine's id.
After `virsh migrate` a machine is off here and runs elsewhere. So if a machine that was started here is off
by migration or for an unknown reason, it is not started again until the service has been stopped.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
import shutil
from pathlib import Path
from typing import ClassVar, Iterator, List, Tuple

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    ResourceContext,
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
from opensvc_hb.linux.machine_files import disk_files, firmware_files, machine_processes
from opensvc_hb.linux.processes import Process, boottime

from .._external_manager import CHECK, ExternallyManagedResource
from .._places import absence
from ._firmware import FirmwareCopies

ASK_LIMIT_S = 4.0
ORDER_LIMIT_S = 60.0
SEND_LIMIT_S = 10.0  # time limit to send the firmware files to all nodes
# The states as `virsh domstate` prints them.
_STATES = {
    **dict.fromkeys(("running", "idle", "blocked", "paused", "pmsuspended", "in shutdown"), ReportedState.UP),
    **dict.fromkeys(("shut off", "crashed"), ReportedState.DOWN),
}
_TOLD = re.compile(r"([a-z ]*?)(?: \((.*)\))?")  # the output of `virsh domstate --reason`
# The reasons that a migrated machine may be off for; libvirt's daemon forgets the reason when it is
# restarted.
_MAY_RUN_ELSEWHERE = ("migrated", "unknown", "")
_LIST = ("list", "--all", "--uuid", "--name")
_NO_MACHINE = "00000000-0000-0000-0000-000000000000"
_UUID = re.compile(r"<uuid>\s*([0-9A-Fa-f-]{32,36})\s*</uuid>")


def machine_name(text: str) -> str:
    if "/" in text or text.startswith("-"):
        raise ValueError(f"'{text}' is not the name of a machine, as `virsh list --all` has it")
    return text


class Machine(ExternallyManaged):
    """A machine, as libvirt calls it."""

    order_again_s = 30.0  # a guest may take a second shutdown request for a different order

    def __init__(self, name: str, context: ResourceContext, top: Path = Path("/")) -> None:
        self.name = name
        self._context = context
        self._top = str(top)
        self.definition = top / f"etc/libvirt/qemu/{name}.xml"
        self.boots_with_node = top / f"etc/libvirt/qemu/autostart/{name}.xml"
        self.saved = top / f"var/lib/libvirt/qemu/save/{name}.save"
        self.is_off = False
        self.reason = ""  # libvirt's reason for the machine's state

    @property
    def called(self) -> str:
        """The machine's identifier for virsh: its UUID, or else its name unless that is numeric."""
        with contextlib.suppress(OSError):
            found = _UUID.search(self.definition.read_text(errors="replace"))
            if found is not None:
                return found.group(1)
        if not self.name.strip().lstrip("+").isdigit():
            return self.name
        lines = (line.split(maxsplit=1) for line in self.virsh(*_LIST).stdout.splitlines())
        return next((each[0] for each in lines if each[1:] == [self.name]), _NO_MACHINE)

    def virsh(self, *words: str, limit_s: float = ASK_LIMIT_S) -> CommandResult:
        """Run virsh; raises ActionError on timeout."""
        return self._context.run(["virsh", "--connect", "qemu:///system", *words], limit_s)

    def ask(self) -> ManagerReply:
        """Return the state; if libvirt does not answer, a machine without a process is down."""
        try:
            told = self.virsh("domstate", self.called, "--reason")
        except ActionError as error:
            return ManagerReply(ReportedState.UNKNOWN if self.processes() else ReportedState.DOWN, str(error))
        found = _TOLD.fullmatch(told.stdout.strip())
        state, self.reason = found.groups("") if found is not None else (told.stdout.strip(), "")
        self.is_off = state == "shut off"
        if self.is_off and self.reason not in _MAY_RUN_ELSEWHERE and not self.processes():
            # The machine has stopped here, perhaps without our stop. Libvirt forgets that when it is
            # restarted.
            with contextlib.suppress(OSError):
                self.note(is_here=False)
        if told.status == 0:
            why = "" if state in ("running", "shut off") else f"libvirt calls it {state}"
            why = "it may have been moved to another node" if self.may_have_moved else why
            return ManagerReply(
                _STATES.get(state, ReportedState.UNKNOWN), why, is_ending=state == "in shutdown"
            )
        return ManagerReply(
            ReportedState.UNKNOWN if self.processes() else ReportedState.DOWN, " ".join(told.stderr.split())
        )

    @property
    def _note(self) -> Path:
        return container_notes(self._context.runtime, self._context.svcname) / f"machine {self.name}"

    @property
    def may_have_moved(self) -> bool:
        """Whether the machine was started here and, by libvirt's last answer, may have migrated."""
        return self.is_off and self.reason in _MAY_RUN_ELSEWHERE and self._note.exists()

    def note(self, is_here: bool) -> None:
        """Record that the machine was started here, or remove that record."""
        if is_here:
            self._note.parent.mkdir(parents=True, exist_ok=True)
            self._note.touch()
        else:
            self._note.unlink(missing_ok=True)

    def processes(self) -> Tuple[Process, ...]:
        return machine_processes(self.name, self._top)

    def order_start(self, limit_s: float) -> None:
        told = self.virsh("start", self.called, "--force-boot", limit_s=limit_s)
        if told.status != 0:
            raise NotDoneError(f"virsh start {self.name}: {' '.join(told.stderr.split())}")

    def order_stop(self) -> None:
        """Ask the guest to shut down."""
        told = self.virsh("shutdown", self.called, limit_s=ORDER_LIMIT_S)
        if told.status != 0:
            raise NotDoneError(f"virsh shutdown {self.name}: {' '.join(told.stderr.split())}")


class KvmMachine(ExternallyManagedResource):
    """A virtual machine of libvirt: shut down cleanly, and killed if it does not end.

    Its disks are to be seen by both nodes. Its definition, and what its firmware keeps, go along with the
    service's file.
    """

    group = "container"
    type_name = "container.kvm"
    types = ("kvm",)
    sections = ("container",)
    questions_s = 4 * ASK_LIMIT_S + 2.5
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("kvm",)),
        scoped(
            "name",
            "The machine's name in virsh; by default the service's name.",
            convert=machine_name,
            default="",
            kind=Kind.WORD,
        ),
        CHECK,
        scoped(
            "timeout",
            "Seconds for its start, and for its stop; then it is killed. By default the service's "
            "start_timeout and stop_timeout.",
            convert=seconds,
            kind=Kind.NUMBER,
        ),
    )
    top: ClassVar[Path] = Path("/")

    @functools.cached_property
    def thing(self) -> Machine:
        return Machine(str(self.options["name"] or self.context.svcname), self.context, self.top)

    @property
    def _copy(self) -> Path:
        """The path of the copy of the machine's definition that is sent to the other nodes."""
        return Path(self.context.var) / f"{self.context.svcname}.{self.thing.name}.xml"

    @functools.cached_property
    def _copies(self) -> FirmwareCopies:
        return FirmwareCopies(self.thing.name, self.context)

    def prepare(self) -> None:
        """Check that the machine may start, define it if it is unknown, and disable its autostart."""
        machine = self.thing
        if self.lacks():
            raise CannotStartError(self.lacks())
        if machine.may_have_moved:
            raise CannotStartError(
                f"{machine.name} was started here, and may run on another node by now: if it does, "
                f"hbmgr switch {self.context.svcname}; if it runs nowhere, hbmgr off, then on"
            )
        if not machine.definition.exists():
            self.context.info(f"virsh define {self._copy}")
            told = machine.virsh("define", str(self._copy), limit_s=ORDER_LIMIT_S)
            if told.status != 0:
                raise CannotStartError(f"virsh define {self._copy}: {' '.join(told.stderr.split())}")
        if machine.boots_with_node.is_symlink():
            self.context.info(f"virsh autostart --disable {machine.name}")
            machine.virsh("autostart", "--disable", machine.called)
        if machine.saved.exists():
            self.context.warning(f"{machine.name} has a managed save, which is not resumed: {machine.saved}")

    def start(self) -> None:
        """Start the machine, and save a copy of its definition."""
        super().start()
        self.thing.note(is_here=True)
        self._copies.begin()
        self._keep_copy()

    def holds(self) -> Tuple[Holding, ...]:
        return (Holding(HoldingKind.MACHINE, self.thing.name),)

    def remind(self) -> None:
        """Send the firmware files if the running machine has changed them."""
        until = boottime() + SEND_LIMIT_S
        self._copies.send(self._firmware(), until, lambda: self.thing.ask().says is ReportedState.UP)

    def before_stop(self) -> None:
        if self.thing.processes():
            with contextlib.suppress(OSError):
                self._copies.begin()

    def ended(self) -> None:
        """Send the firmware's last state, unless the stop is urgent; a failure does not fail the stop."""
        if self.stop_by is not None and not self.thing.may_have_moved:
            try:
                until = min(self.stop_by, boottime() + 2 * SEND_LIMIT_S)
                self._copies.send(self._firmware(), until, self._copies.note.exists)
            except OSError as error:
                self.context.warning(f"the UEFI and TPM state of {self.thing.name} was not sent: {error}")
            for text in self._copies.failures():
                self.context.warning(text)
        self._copies.note.unlink(missing_ok=True)
        self.thing.note(is_here=False)

    def files_to_push(self) -> Tuple[str, ...]:
        """Return the definition's copy, refreshed if the machine runs here, and the firmware files."""
        if self.thing.processes():
            self._keep_copy()
        return (str(self._copy), *map(str, self._firmware()))

    def _firmware(self) -> List[Path]:
        """Return the files with the machine's boot entries and the keys of its TPM."""
        return [self.top / path.lstrip("/") for path in firmware_files(self._definition())]

    def _definition(self) -> str:
        with contextlib.suppress(OSError):
            return self._copy.read_text(encoding="utf-8", errors="replace")
        return ""

    def _keep_copy(self) -> None:
        """Copy the definition atomically; if that fails, the other nodes keep their old copy."""
        with contextlib.suppress(OSError):
            data = self.thing.definition.read_bytes()
            aside = self._copy.with_suffix(".new")
            descriptor = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600)
            with os.fdopen(descriptor, "wb") as file:  # the definition may contain passwords
                file.write(data)
            aside.replace(self._copy)

    def lacks(self) -> str:
        if self.thing.definition.exists() or self._copy.exists():
            return ""
        return f"libvirt has no machine {self.thing.name} here: virsh define FILE.xml"

    def dangers(self) -> Tuple[str, ...]:
        """Report libvirt's autostart, missing firmware files, and an outdated definition."""
        return (*self._dangers(), *self._copies.failures())

    def _dangers(self) -> Iterator[str]:
        machine = self.thing
        if machine.boots_with_node.is_symlink():
            yield f"libvirt starts {machine.name} at each boot: virsh autostart --disable {machine.name}"
        for path in () if machine.processes() else self._firmware():
            if not path.exists():
                send = f"where it runs: svcmgr -s {self.context.svcname} syncnodes --force"
                yield f"{path} is not here, without which {machine.name} may not boot: {send}"
        is_known_twice = self._copy.exists() and machine.definition.exists() and not machine.processes()
        if is_known_twice and self._copy.read_bytes() != machine.definition.read_bytes():
            yield f"{machine.name} is defined otherwise than where it ran last: virsh define {self._copy}"

    def concerns(self) -> Tuple[str, ...]:
        if not shutil.which("virsh"):
            needs = "apt install libvirt-clients libvirt-daemon-system"
            return (Concern(f"virsh is not on this node: {needs}", prevents=True),)
        found = list(self._check_concerns())
        try:
            told = self.thing.virsh("version")
            if told.status != 0:
                found.append(Concern(" ".join(told.stderr.split()), prevents=True))
        except ActionError as error:
            found.append(Concern(f"libvirt does not answer: {error}", prevents=True))
        absent = (self.lacks(), *(absence(self.context, path) for path in disk_files(self._definition())))
        found.extend(Concern(text, "name", prevents=True) for text in absent if text)
        return tuple(found)
