"""A virtual machine of libvirt's: `[container#N] type = kvm`.

The node that starts the machine keeps a copy of its definition, which is sent to the other nodes with the
service's file. Each start defines the machine again, from that copy if it has a later edit. The machine's
process also shows whether it runs, because libvirtd does not answer while it is restarted.
A managed save is never resumed: if another node has run the machine since, the disk has changed.
Libvirt is given the machine's UUID, because it would take a numeric name for another machine's id.
A guest that has shut down, or was saved or migrated, counts as stopped by hand.
After `virsh migrate` a machine is off here and runs elsewhere. So if a machine that was started here is off
by migration or for an unknown reason, it is not started again until the service has been stopped.
"""

import contextlib
import functools
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Finding,
    Holding,
    HoldingKind,
    Keyword,
    Named,
    Names,
    Occasion,
    ResourceContext,
    Severity,
    container_notes,
    scoped,
)
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.external_manager import (
    CannotStartError,
    ExternallyManaged,
    ManagerError,
    ManagerReply,
    ReportedState,
)
from opensvc_hb.linux.managers.libvirt_files import (
    bridges,
    disk_devices,
    disk_files,
    firmware_files,
    machine_processes,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.table import Process
from opensvc_hb.node.state_file import StateFile

from .._external_manager import ExternallyManagedResource, reply_without_manager
from .._findings import findings_of
from .._keywords import CHECK, TIMEOUT_KEYWORD, optional_word, regex_converter
from ._firmware import FirmwareCopies

QUERY_LIMIT_S = 4.0
COMMAND_LIMIT_S = 60.0
SEND_LIMIT_S = 10.0  # time limit to send the firmware files to all nodes
# The states as `virsh domstate` prints them.
_DOMAIN_STATES = {
    **dict.fromkeys(("running", "idle", "blocked", "paused", "pmsuspended", "in shutdown"), ReportedState.UP),
    **dict.fromkeys(("shut off", "crashed"), ReportedState.DOWN),
}
_DOMSTATE = re.compile(r"([a-z ]*[a-z])(?: \((.*?)\))?")  # the output of `virsh domstate --reason`
# The "shut off" reasons that may mean a migration. "unknown" is among them, because libvirtd forgets the
# reason when it is restarted.
_MAYBE_MOVED_REASONS = ("migrated", "unknown", "")
_ORDERED_REASONS = ("shutdown", "saved")
_PAUSED_REASONS = ("user", "migrating", "saving")  # in contrast to an I/O error or a watchdog
_LIST_ARGS = ("list", "--all", "--uuid", "--name")
_NULL_UUID = "00000000-0000-0000-0000-000000000000"
_UUID_TAG = re.compile(r"<uuid>\s*([0-9A-Fa-f-]{32,36})\s*</uuid>")
parse_vm_name = regex_converter(r"(?!-)[^/]*", "is not the name of a machine, as `virsh list --all` has it")


class Machine(ExternallyManaged):
    """A machine, as libvirt calls it."""

    repeat_stop_s = 30.0  # repeat a shutdown request only rarely: a guest may treat a second one differently

    def __init__(self, name: str, context: ResourceContext, top: Path = Path("/")) -> None:
        self.name = name
        self._context = context
        self._root_dir = str(top)
        self.definition = top / f"etc/libvirt/qemu/{name}.xml"
        self.autostart_link = top / f"etc/libvirt/qemu/autostart/{name}.xml"
        self.saved = top / f"var/lib/libvirt/qemu/save/{name}.save"
        self.is_off = False
        self.reason = ""  # libvirt's reason for the machine's state

    @property
    def virsh_id(self) -> str:
        """The machine's identifier for virsh: its UUID, or else its name unless that is numeric."""
        uuid_match = _UUID_TAG.search(text_of(self.definition))
        if uuid_match is not None:
            return uuid_match.group(1)
        if not self.name.strip().lstrip("+").isdigit():
            return self.name
        list_rows = (line.split(maxsplit=1) for line in self.virsh(*_LIST_ARGS).stdout.splitlines())
        return next((row[0] for row in list_rows if row[1:] == [self.name]), _NULL_UUID)

    def virsh(self, *args: str, limit_s: float = QUERY_LIMIT_S) -> CommandResult:
        """Run virsh; raises ActionError on timeout."""
        return self._context.run(["virsh", "--connect", "qemu:///system", *args], limit_s)

    def query(self) -> ManagerReply:
        """Return the state; if libvirt does not answer, a machine without a process is down."""
        try:
            result = self.virsh("domstate", self.virsh_id, "--reason")
        except ActionError as error:
            return reply_without_manager(self, str(error))
        match = _DOMSTATE.match(result.stdout.strip())
        domain_state, self.reason = match.groups("") if match is not None else (result.stdout.strip(), "")
        is_undefined = result.status != 0 and not self.definition.exists()  # as after --undefinesource
        self.is_off = (domain_state == "shut off" or is_undefined) and not self.processes()
        if self.is_off:
            self._remember_reason()
        if self.may_have_moved:
            return ManagerReply(ReportedState.DOWN, "it may have been moved to another node", is_by_hand=True)
        if result.status != 0:
            return reply_without_manager(self, result.error_text)
        if self.is_off and self.reason in _ORDERED_REASONS and self._started_flag.exists():
            return ManagerReply(ReportedState.DOWN, f"libvirt's reason is {self.reason}", is_by_hand=True)
        state_note = "" if domain_state in ("running", "shut off") else f"libvirt calls it {domain_state}"
        is_stopping = domain_state == "in shutdown"
        is_by_hand = is_stopping or (domain_state == "paused" and self.reason in _PAUSED_REASONS)
        state = _DOMAIN_STATES.get(domain_state, ReportedState.UNKNOWN)
        return ManagerReply(state, state_note, is_stopping, is_by_hand=is_by_hand)

    def _remember_reason(self) -> None:
        """Keep why a machine has stopped on this node: libvirtd forgets that when it is restarted."""
        known_reason = self._started_flag.read("")
        if self.reason in _MAYBE_MOVED_REASONS and self.reason != "migrated":
            self.reason = known_reason or self.reason
        elif self.reason != known_reason and self._started_flag.exists():
            self._started_flag.try_write(self.reason)

    @property
    def _started_flag(self) -> StateFile[str]:
        folder = container_notes(self._context.runtime, self._context.svcname)
        return StateFile(folder / f"machine {self.name}", str)

    @property
    def may_have_moved(self) -> bool:
        """Whether the machine was started here and, by libvirt's last answer, may have migrated."""
        return self.is_off and self.reason in _MAYBE_MOVED_REASONS and self._started_flag.exists()

    def set_started(self, started: bool) -> None:
        if started:
            self._started_flag.write("")
        else:
            self._started_flag.remove()

    def processes(self) -> tuple[Process, ...]:
        return machine_processes(self.name, self._root_dir)

    def order_start(self, limit_s: float) -> None:
        result = self.virsh("start", self.virsh_id, "--force-boot", limit_s=limit_s)
        if result.status != 0:
            raise ManagerError(f"virsh start {self.name}: {result.error_text}")

    def order_stop(self) -> None:
        result = self.virsh("shutdown", self.virsh_id, limit_s=COMMAND_LIMIT_S)
        if result.status != 0:
            raise ManagerError(f"virsh shutdown {self.name}: {result.error_text}")


class KvmMachine(ExternallyManagedResource):
    """A virtual machine of libvirt: shut down cleanly, and killed if it does not end.

    Its disks are to be seen by both nodes. Its definition, and what its firmware keeps, go along with the
    service's file.
    """

    group = "container"
    type_name = "container.kvm"
    hosts_programs = True
    types = ("kvm",)
    sections = ("container",)
    query_limit_s = 4 * QUERY_LIMIT_S + 2.5
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("kvm",)),
        optional_word(
            "name",
            "The machine's name in virsh; by default the service's name.",
            parse_vm_name,
            names=Names.OTHER,
        ),
        CHECK,
        TIMEOUT_KEYWORD,
    )
    top: ClassVar[Path] = Path("/")

    @functools.cached_property
    def managed(self) -> Machine:
        return Machine(str(self.options["name"] or self.context.svcname), self.context, self.top)

    @property
    def _xml_copy(self) -> Path:
        """The path of the copy of the machine's definition that is sent to the other nodes."""
        return Path(self.context.var) / f"{self.context.svcname}.{self.managed.name}.xml"

    @functools.cached_property
    def _fw_sync(self) -> FirmwareCopies:
        return FirmwareCopies(self.managed.name, self.context)

    def prepare(self) -> None:
        """Check that the machine may start, define it, and disable its autostart."""
        machine = self.managed
        if self._definition_error():
            raise CannotStartError(self._definition_error())
        if machine.may_have_moved:
            raise CannotStartError(
                f"{machine.name} was started here, and may run on another node by now: if it does, "
                f"hbmgr switch {self.context.svcname}; if it runs nowhere, hbmgr off, then on"
            )
        if not machine.processes():  # libvirt does not notice a file that an agent's sync has replaced
            source = self._latest_definition()
            self.context.info(f"virsh define {source}")
            result = machine.virsh("define", str(source), limit_s=COMMAND_LIMIT_S)
            if result.status != 0:
                raise CannotStartError(f"virsh define {source}: {result.error_text}")
        if machine.autostart_link.is_symlink():
            self.context.info(f"virsh autostart --disable {machine.name}")
            machine.virsh("autostart", "--disable", machine.virsh_id)
        if machine.saved.exists():
            self.context.warning(f"{machine.name} has a managed save, which is not resumed: {machine.saved}")

    def _latest_definition(self) -> Path:
        """Return libvirt's own file, or the copy from the node where the machine has run since."""
        files = filter(Path.exists, (self.managed.definition, self._xml_copy))
        return max(files, key=lambda file: file.stat().st_mtime_ns, default=self._xml_copy)

    def start(self) -> None:
        super().start()
        self.managed.set_started(started=True)
        self._fw_sync.mark_current()
        self._save_definition()

    def protect(self) -> None:
        if self.managed.processes():  # it was adopted, or a person has started it again
            with contextlib.suppress(OSError):  # the next status tries again
                self.managed.set_started(started=True)

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.MACHINE, self.managed.name),)

    def remind(self) -> None:
        until = boottime() + SEND_LIMIT_S
        self._fw_sync.send(self._nvram_files(), until, lambda: self.managed.query().state is ReportedState.UP)

    def before_stop(self) -> None:
        if self.managed.processes():
            with contextlib.suppress(OSError):
                self._fw_sync.mark_current()

    def after_stop(self) -> None:
        """Send the firmware's last state, unless the stop is urgent; a failure does not fail the stop."""
        if self.stop_by is not None and not self.managed.may_have_moved:
            try:
                deadline = min(self.stop_by, boottime() + 2 * SEND_LIMIT_S)
                self._fw_sync.send(self._nvram_files(), deadline, self._fw_sync.record.exists)
            except OSError as error:
                self.context.warning(f"the UEFI and TPM state of {self.managed.name} was not sent: {error}")
            for problem in self._fw_sync.failures():
                self.context.warning(problem)
        self._fw_sync.record.unlink(missing_ok=True)
        if not (self.stays_here and self.managed.may_have_moved):
            self.managed.set_started(started=False)

    def files_to_push(self) -> tuple[str, ...]:
        """Return the definition's copy, refreshed if the machine runs here, and the firmware files."""
        if self.managed.processes():
            self._save_definition()
        return (str(self._xml_copy), *map(str, self._nvram_files()))

    def _nvram_files(self) -> list[Path]:
        """Return the files with the machine's boot entries and the keys of its TPM."""
        return [self.top / path.lstrip("/") for path in firmware_files(text_of(self._xml_copy))]

    def _save_definition(self) -> None:
        """Copy the definition atomically; if that fails, the other nodes keep their old copy."""
        with contextlib.suppress(OSError):
            xml_bytes = self.managed.definition.read_bytes()
            temp_path = self._xml_copy.with_suffix(".new")
            StateFile(temp_path, bytes, mode=0o600).write(xml_bytes)  # it may contain passwords
            edited_ns = self.managed.definition.stat().st_mtime_ns
            os.utime(temp_path, ns=(edited_ns, edited_ns))
            temp_path.replace(self._xml_copy)

    def _definition_error(self) -> str:
        if self.managed.definition.exists() or self._xml_copy.exists():
            return ""
        return f"libvirt has no machine {self.managed.name} here: virsh define FILE.xml"

    def _danger_texts(self) -> Iterator[str]:
        machine = self.managed
        if machine.autostart_link.is_symlink():
            yield f"libvirt starts {machine.name} at each boot: virsh autostart --disable {machine.name}"
        if not machine.processes():
            for path in self._nvram_files():
                if not path.exists():
                    sync_hint = f"where it runs: svcmgr -s {self.context.svcname} syncnodes --force"
                    yield f"{path} is not here, without which {machine.name} may not boot: {sync_hint}"
        ignores_copy = self._xml_copy.exists() and self._latest_definition() != self._xml_copy
        is_other = ignores_copy and self._xml_copy.read_bytes() != machine.definition.read_bytes()
        if is_other and not machine.processes():
            yield f"{machine.name} had another definition where it last ran: virsh define {self._xml_copy}"

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.wants_dangers:
            yield from findings_of(Severity.DANGER, (*self._danger_texts(), *self._fw_sync.failures()))
        yield from findings_of(Severity.ERROR, [self._definition_error()], "name")
        if not occasion.is_thorough:
            return
        if shutil.which("virsh"):
            yield from findings_of(Severity.ERROR, [self._libvirt_error()])
        else:
            fix = install_command("libvirt-clients libvirt-daemon-system")
            yield Finding("virsh is not on this node", fix)

    def _libvirt_error(self) -> str:
        try:
            result = self.managed.virsh("version")
        except ActionError as error:
            return f"libvirt does not answer: {error}"
        return "" if result.status == 0 else result.error_text

    def named_by(self, keyword: Keyword) -> Iterable[Named]:
        """A machine's name stands for the disks and bridges of the definition that a start would use."""
        if keyword.name != "name":
            return super().named_by(keyword)
        definition = text_of(self._latest_definition())
        return [
            *(Named(Names.FILE, path, keyword.name, is_data=True) for path in disk_files(definition)),
            *(Named(Names.DEVICE, path, keyword.name) for path in disk_devices(definition)),
            *(Named(Names.INTERFACE, bridge, keyword.name) for bridge in bridges(definition)),
        ]
