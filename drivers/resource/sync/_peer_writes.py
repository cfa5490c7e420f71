"""Records what this node knows of another node's writes.

After a takeover the running node has the older data. The daemon's epochs tell whether the other node has run
the service since this node last examined its files. Files that only that node has, and that it does not
set aside, stay in their place there, and are listed here.

Runs in: a child process of a sync action; a status.
"""

from collections.abc import Collection, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import CopyNote, ResourceContext, synchronize
from opensvc_hb.linux.kernel_files import bytes_of, text_of
from opensvc_hb.node.state_file import StateFile

LISTED_NEWLINE = rb"\#012"  # stands for a newline in a list with one name on each line
_ACTIVE_STATES = ("STARTING", "STARTED", "STOPPING", "FROZEN_START")


class PeerWrites:
    """The records about one other node, for one [sync#N]. The methods that write raise OSError."""

    def __init__(self, context: ResourceContext, rid: str, node: str) -> None:
        self._context = context
        self._node = node
        self._folder = Path(context.var, "sync", node)
        self._prefix = f"{context.svcname}.{rid.replace('#', '.')}"
        has_heartbeat = any(resource.group == "hb" for resource in context.service_resources())
        instance = context.ask_daemon({"request": "instance", "service": context.svcname})
        state = instance.get("nodes", {}).get(node)
        self.is_watched = node in context.nodes and (has_heartbeat or "epochs" in instance)
        self.epoch: int | None = instance.get("epochs", {}).get(node)  # of its last run; 0 for none
        self._slot_epoch: int | None = instance.get("slot_epochs", {}).get(node)
        self.is_silent = state == "UNKNOWN"
        self.is_active = state in _ACTIVE_STATES
        self.has_daemon = bool(instance.get("running", True))

    def path(self, suffix: str) -> Path:
        return self._folder / f"{self._prefix}.{suffix}"

    def kept(self) -> list[bytes] | None:
        """Return the files that stay on the node; None without a list."""
        return self._read_list("kept")

    def doubted(self) -> list[bytes]:
        """Return those of the kept files about which only a person can decide."""
        return self._read_list("doubted") or []

    def emptied(self) -> list[bytes]:
        """Return the directories whose deletions wait for a person."""
        return bytes_of(self.path("emptied")).split(b"\0")[:-1]

    def note_emptied(self, folders: Collection[bytes], notes: Sequence[CopyNote]) -> None:
        if sorted(folders) != self.emptied():
            replace_record(self.path("emptied"), b"".join(folder + b"\0" for folder in sorted(folders)))
        self.store_notes("waits", notes)

    def _list_path(self, kind: str) -> Path:
        """A further run of the other node needs new lists."""
        return self.path(f"{kind}-{self.epoch or 0}")

    def _read_list(self, kind: str) -> list[bytes] | None:
        try:
            lines = self._list_path(kind).read_bytes().split(b"\n")
        except FileNotFoundError:
            return None
        return [line.replace(LISTED_NEWLINE, b"\n") for line in lines if line]

    def has_unexamined_run(self) -> bool:
        """Tell whether the node is known to have run the service since this node last looked at its files."""
        return bool(self.epoch) and str(self.epoch) != text_of(self.path("examined")).strip()

    def may_have_run_unheard(self) -> bool:
        """Only for a warning: the slot of a node that was never heard may be outdated."""
        settled_epochs = ("0", text_of(self.path("examined")).strip(), self._last_copy_epoch())
        return self.epoch is None and self.is_silent and str(self._slot_epoch) not in settled_epochs

    def has_sent_last_copy(self) -> bool:
        return self._last_copy_epoch() == str(self.epoch)

    def _last_copy_epoch(self) -> str:
        path = Path(self._context.var, synchronize.last_copy_name(self._node, self._context.svcname))
        return text_of(path).strip()

    def is_unsettled(self) -> bool:
        """Tell whether the node may have files of a run that this node lacks."""
        has_files = bool(self.kept() or self.notes("waits"))
        return has_files or (self.has_unexamined_run() and not self.has_sent_last_copy())

    def note_examined(self, kept: Collection[bytes], doubted: Collection[bytes], was_due: bool) -> None:
        """What the following copy brings must not count as the node's own, even if it is interrupted."""
        if kept or self.kept() or was_due:
            for kind, names in (("doubted", doubted), ("kept", kept)):
                lines = [name.replace(b"\n", LISTED_NEWLINE) + b"\n" for name in sorted(names)]
                replace_record(self._list_path(kind), b"".join(lines))
        if self.has_unexamined_run():
            replace_record(self.path("examined"), b"%d\n" % (self.epoch or 0))

    def forget_lists(self) -> None:
        """After a complete copy."""
        for kind in ("kept-*", "doubted-*", "sending", "emptied", "waits"):
            for path in self._folder.glob(f"{self._prefix}.{kind}"):
                path.unlink(missing_ok=True)

    def notes(self, kind: str) -> list[CopyNote]:
        return StateFile(self.path(kind), list[CopyNote]).read([])

    def store_notes(self, kind: str, notes: Sequence[CopyNote]) -> None:
        if list(notes) != self.notes(kind):
            StateFile(self.path(kind), list[CopyNote], mode=0o600, durable=True).write(list(notes))


def replace_record(path: Path, content: bytes) -> None:
    """Write a record whole: a list that a power cut has emptied would count as a consent."""
    StateFile(path, bytes, mode=0o600, durable=True).write(content)
