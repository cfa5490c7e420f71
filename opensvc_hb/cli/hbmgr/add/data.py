"""Whose data does a new service get? Pure.

Each of its directories may have files on several nodes, and on the disk. If they differ, only the operator
knows which are right.
"""

from __future__ import annotations

from typing import Collection, Dict, List, Mapping, NamedTuple

from opensvc_hb.cli.hbmgr.add.directories import Content
from opensvc_hb.cli.hbmgr.setup.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.setup.questions import size_text
from opensvc_hb.cli.hbmgr.text import duration_text

DISK = "disk"  # stands for the shared disk among the holders, next to the nodes' names


class Data(NamedTuple):
    """The files of a service's directories, before the service exists."""

    own: str
    held: Mapping[str, Mapping[str, Content]]  # by holder and directory; each has all directories

    def holders(self, directory: str = "") -> List[str]:
        """Return who has files in a directory, or in any."""
        return [
            holder
            for holder, contents in self.held.items()
            if any(content.files for each, content in contents.items() if directory in ("", each))
        ]

    @property
    def is_in_doubt(self) -> bool:
        """Whether a directory has different files in two places, or files on another node only."""
        for directory in self.held[self.own]:
            holders = self.holders(directory)
            digests = {self.held[holder][directory].digest or holder for holder in holders}
            if len(digests) > 1 or (holders and not {self.own, DISK}.intersection(holders)):
                return True
        return False

    @property
    def proposal(self) -> str:
        """This node, if it has more data than any other holder; else ""."""
        others = [self._size(holder) for holder in self.held if holder != self.own]
        return self.own if self._size(self.own) > max(others) else ""

    def _size(self, holder: str) -> int:
        return sum(content.size_bytes for content in self.held[holder].values())

    def lines(self, now: float) -> List[str]:
        """Return the size and the age of each directory, for each holder."""
        width = max(map(len, self.held))
        return [
            f"  {holder:<{width}}  {directory}: {amount(content)}, "
            f"last written {duration_text(max(0.0, now - content.changed_at))} ago"
            for holder, contents in self.held.items()
            for directory, content in contents.items()
            if content.files
        ]

    def to_copy(self, source: str, device: str) -> Dict[str, Content]:
        """Return this node's directories that go to the disk, if the data of `source` count; "" for any."""
        if source not in ("", self.own, DISK):
            raise SetupRefused(
                f"the data of {source} can only be copied there: type this command on {source}"
            )
        if source == DISK and DISK not in self.holders():
            raise SetupRefused(f"{device} has no data: name a node with --data-from")
        copied = {}
        for directory, content in self.held[self.own].items():
            on_disk = self.held[DISK][directory]
            if not on_disk.files:
                copied[directory] = content
            elif source == self.own and content.files and (content.digest or self.own) != on_disk.digest:
                raise SetupRefused(
                    f"{device} has other files of {directory}: name an empty disk, or --data-from disk"
                )
        return copied


def total_of(contents: Collection[Content]) -> Content:
    files, size, needs = (sum(getattr(each, name) for each in contents) for name in Content._fields[:3])
    return Content(files, size, needs)


def amount(content: Content) -> str:
    size = size_text(content.size_bytes) if content.size_bytes >= 1024 else f"{content.size_bytes} bytes"
    return f"{content.files:,} file{'s' * (content.files != 1)}, {size}"
