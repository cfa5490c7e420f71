"""A RAID array of the kernel's md on disks that both nodes see: `[disk#N] type = md`.

A start assembles it, a stop ends it. A node writes to the members of an assembled array even if nothing is
mounted: so only one node at a time may assemble it, and no node at boot (`findings`).
/dev/md/UUID is our link to udev's link, which exists while the array is here: mdadm takes no name of more
than 32 characters, and some releases no colon (https://github.com/md-raid-utilities/mdadm/pull/160).
"""

import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Finding,
    Holding,
    HoldingKind,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    scoped,
)
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.storage.device_use import is_claimed

from .._commands import require_ok, run_ok, run_retrying
from .._findings import is_installed
from .._keywords import required_word
from .._reservation_check import require_reservation

QUERY_TIMEOUT_S = 30.0
MAX_TRIES = 5  # tries to stop or find the array: udev, or the last user, may still have the device open
LINK_POLL_S = 0.02
NAME_CHARS = 16  # how many characters of the UUID go into the array's name for mdadm
_ARRAY_UUID = re.compile(r"[0-9a-f]{8}(:[0-9a-f]{8}){3}")
_ABSENT_STATES = ("", "clear")
# The states of a running array; it is `read-auto` until the first write.
_RUNNING_STATES = frozenset({"clean", "active", "active-idle", "write-pending", "read-auto"})


def parse_uuid(text: str) -> str:
    if not _ARRAY_UUID.fullmatch(text.lower()):
        raise ValueError(f"'{text}' is not the UUID of an array: mdadm --detail DEVICE shows it")
    return text.lower()


class DiskMd(Resource):
    """A RAID array: up when it is assembled. Create it first, with `mdadm --create`."""

    group = "disk"
    type_name = "disk.md"
    tells_activation = True
    types = ("md",)
    sections = ("disk",)
    keywords = (
        scoped("type", "Chooses this driver: md.", required=True, candidates=types),
        required_word(
            "uuid",
            "The array's UUID in mdadm --detail. The device is /dev/md/UUID.",
            parse_uuid,
            names=Names.OTHER,
        ),
        *(
            scoped(name, "Not used here; the agents create the array with it.", names=Names.NOTHING)
            for name in ("devs", "level", "layout", "chunk", "spares", "shared")
        ),
    )

    sys_path: ClassVar[Path] = Path("/sys")
    dev_path: ClassVar[Path] = Path("/dev")
    configuration: ClassVar[tuple[Path, ...]] = (Path("/etc/mdadm/mdadm.conf"), Path("/etc/mdadm.conf"))
    retry_s: ClassVar[float] = 1.0  # the pause between attempts to stop the array, or to find its name

    @property
    def uuid(self) -> str:
        return str(self.options["uuid"])

    @property
    def label(self) -> str:
        return f"md {self.uuid}"

    def status(self) -> Status:
        """Return the array's status; a degraded array is up."""
        name, array_state = self._name_and_state()
        if array_state in _ABSENT_STATES:
            return Status.DOWN
        if array_state not in _RUNNING_STATES:
            return self.report(Status.WARN, f"{array_state}: see mdadm --detail /dev/{name}")
        if self._md_attr(name, "degraded") not in ("", "0"):
            self.say(f"lacks {self._md_attr(name, 'degraded')} of its disks: see mdadm --detail /dev/{name}")
        return Status.UP

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.ARRAY, self.uuid),)

    def held(self) -> tuple[str, ...]:
        return () if self._name_and_state()[1] in _ABSENT_STATES else (f"array {self.uuid}",)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        """Report if mdadm or the array's disks are missing, or if a boot would assemble the array."""
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        if not is_installed("mdadm"):
            yield Finding("mdadm is not installed", install_command("mdadm"), keyword="type")
            return
        if self._name_and_state()[1] in _ABSENT_STATES and not self.reservable_disks():
            yield Finding(f"no disk here belongs to array {self.uuid}", keyword="uuid")
        path, conf_text = self._settings()
        conf_rows = [line.split("#")[0].split() for line in conf_text.lower().splitlines()]
        array_lines = [line for line in conf_rows if line[:1] == ["array"] and f"uuid={self.uuid}" in line]
        auto_is_off = any(line[:1] == ["auto"] and "-all" in line for line in conf_rows) and not array_lines
        if not auto_is_off and not any("<ignore>" in line for line in array_lines):
            problem_text = (
                "a boot assembles it on this node, too, and both nodes write to its disks: add the line "
                f"'ARRAY <ignore> UUID={self.uuid}' to {path}, then update-initramfs -u (dracut -f)"
            )
            yield Finding(problem_text, "", Severity.WARNING, "uuid")

    def reservable_disks(self) -> tuple[str, ...]:
        name, array_state = self._name_and_state()
        if array_state not in _ABSENT_STATES:
            return (f"/dev/{name}",)
        output = self.context.run(["mdadm", "--examine", "--scan", "--verbose"], QUERY_TIMEOUT_S).stdout
        array_entries = re.split(r"^(?=ARRAY )", output, flags=re.MULTILINE)
        entry = next((text for text in array_entries if f"uuid={self.uuid}" in text.lower().split()), "")
        devices: list[str] = []
        for device_list in re.findall(r"\sdevices=(\S+)", entry):
            devices += device_list.split(",")
        return tuple(devices)

    def start(self) -> None:
        self.activated = False
        require_reservation(self)
        if self.context.cluster:
            self._stop_if_unused()
        if self._name_and_state()[1] in _RUNNING_STATES:
            self._create_link()
            self.context.info(f"{self.label} is already up")
            return
        device = f"/dev/md/{self.uuid.replace(':', '')[:NAME_CHARS]}"
        argv = ["mdadm", "--assemble", device, f"--uuid={self.uuid}"]
        run_ok(self.context, argv, self.context.limit_s("start"))
        for _ in range(MAX_TRIES):
            self.activated = self._name_and_state()[1] not in _ABSENT_STATES
            if self.activated:
                break
            time.sleep(self.retry_s)  # udev creates the array's link a moment later
        if self._name_and_state()[1] not in _RUNNING_STATES:
            raise ActionError(f"{self.label} does not run, though mdadm has assembled it")
        self._create_link()

    def stop(self) -> None:
        name, array_state = self._name_and_state()
        if array_state in _ABSENT_STATES:
            self.context.info(f"{self.label} is already down")
            return
        require_ok(self._try_to_stop(name))
        if self._name_and_state()[1] not in _ABSENT_STATES:
            raise ActionError(f"{self.label} is still here, though mdadm has stopped it")

    def _stop_if_unused(self) -> None:
        """Another node may have dropped a disk since the array was assembled here. Its data are then old."""
        name, array_state = self._name_and_state()
        if array_state in _ABSENT_STATES or is_claimed(str(self.dev_path / name)):
            return
        # mdadm refuses if a program has the device open. That may be the service itself.
        if self._try_to_stop(name).status != 0:
            self.context.warning(
                f"{self.label} was assembled here before the start, and mdadm cannot stop it: it is used as "
                f"it is. Compare mdadm --detail /dev/{name} with mdadm --examine of its disks"
            )
            return
        self.context.warning(f"{self.label} was assembled here before the start: it is assembled again")
        # Otherwise udev could remove the old link just when the service mounts it.
        wait_until(lambda: not self._name_and_state()[0], MAX_TRIES * self.retry_s, LINK_POLL_S)

    def _try_to_stop(self, name: str) -> CommandResult:
        argv = ["mdadm", "--stop", f"/dev/{name}"]
        return run_retrying(self.context, argv, self.context.limit_s("stop"), self.retry_s, MAX_TRIES)

    def _create_link(self) -> None:
        """Create the link /dev/md/UUID, which the service's file uses."""
        link_path = self.dev_path / "md" / self.uuid
        if not os.path.lexists(link_path):
            link_path.parent.mkdir(exist_ok=True)
            link_path.symlink_to(f"../disk/by-id/md-uuid-{self.uuid}")

    def _name_and_state(self) -> tuple[str, str]:
        """Return the array's kernel name and state; both are "" if it is not here."""
        link_path = self.dev_path / f"disk/by-id/md-uuid-{self.uuid}"
        if not os.path.lexists(link_path):
            return "", ""
        name = os.path.basename(os.path.realpath(link_path))  # noqa: PTH119
        return name, self._md_attr(name, "array_state")

    def _md_attr(self, name: str, attribute: str) -> str:
        return text_of(self.sys_path / "block" / name / "md" / attribute)

    def _settings(self) -> tuple[Path, str]:
        for path in self.configuration:
            if path.exists():
                return path, path.read_text(errors="replace")
        return self.configuration[0], ""
