"""Which files does a virtual machine of libvirt's need, next to its definition?

Its disks; the boot entries of UEFI, and the keys of its TPM. It may not boot without the entries, and cannot
open an encrypted disk without the keys. If these two are missing, libvirt makes new ones, and says nothing:
they go to the other nodes with its definition.

Source: libvirt's formatdomain, "BIOS bootloader", "TPM device" and "Hard drives"; swtpm's state, by the
machine's UUID.
"""

from __future__ import annotations

import re
from typing import Iterator, List

_NVRAM = re.compile(r"<nvram\b[^>]*>\s*(?:<source\b[^>]*\bfile=['\"]([^'\"]+)|([^<\s][^<]*))")
_TPM = re.compile(r"<backend\b[^>]*\btype=['\"]emulator['\"]")
_DISK = re.compile(r"<disk\b.*?</disk>", re.DOTALL)
_FILE = re.compile(r"<source\b[^>]*\bfile=['\"]([^'\"]+)")
_UUID = re.compile(r"<uuid>\s*([\w-]+)\s*</uuid>")


def firmware_files(definition: str) -> Iterator[str]:
    """Yield the paths of the UEFI variables and the TPM state in a libvirt machine definition."""
    for in_source, plain in _NVRAM.findall(definition):
        yield (in_source or plain).strip()
    uuid = _UUID.search(definition)
    if uuid is not None and _TPM.search(definition):
        yield f"/var/lib/libvirt/swtpm/{uuid[1]}"


def disk_files(definition: str) -> List[str]:
    """Return the paths of the disk image files in a libvirt machine definition."""
    return [path for disk in _DISK.findall(definition) for path in _FILE.findall(disk)[:1]]
