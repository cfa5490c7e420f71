"""Which files on another node must a copy leave alone, because only that node has them?

After a takeover the running node has the older data. So once another node has run the service, the next copy
asks it which files it has changed since its last copy. These stay in their place, and are listed here until
they are equal or an operator empties the list. The daemon's epochs tell who has run the service, also of a
node with an older release. The first copy to a node replaces only what is older there.

Runs in: a child process of a sync action; a status.
"""

from __future__ import annotations

import os
import re
import tempfile
from pathlib import Path
from typing import Callable, Collection, NamedTuple, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, CommandResult, Peer, ResourceContext, remote, synchronize
from opensvc_hb.linux.kernel_files import text_of

_NEWLINE = rb"\#012"  # as rsync lists it
_WILDCARD = re.compile(rb"[*?\[]|\\#012")
_SPECIAL = re.compile(rb"\\#012|[*?\[\\]")
# The script that runs on the peer. It prints a line for each record: its time and its text. Then it reads
# file names, and prints the time of the last change of each one that is no directory.
# It asks find, because the stat of older uutils drops the fraction of a second from that time.
_QUERY_SCRIPT = r"""set -e; dst=$1; shift
for record; do
    if test -f "$record"; then echo "record $(find "$record" -printf %T@) $(cat "$record")"
    else echo record; fi
done
print_times='find "$@" -maxdepth 0 -printf "%C@ %M %p\0"'
if test -d "$dst"; then cd "$dst"; xargs -r -0 sh -c "$print_times" sh 2>/dev/null || test $? = 123
elif test -e "$dst"; then find "$dst" -printf '%C@ %M '; cat; fi
"""
_NAME_PREFIX = b"./"  # without it, find would take some names for options
_RECORD_LINE = re.compile(rb"^record(?: (\d+\.\d+) (.*))?\n", re.MULTILINE)
_RECORD_COUNT = 3


class _PeerFacts(NamedTuple):
    """What a node says of its files; the times are those of its own clock."""

    equal_at: float  # when its last copy was received or begun; 0 without one
    stamp: str  # the stamp of that copy; "" without one
    was_sender: bool  # whether it has sent that copy
    last_copy_epoch: str  # the run that has ended with a copy of all its data; "" if there is none
    changed_at: dict[bytes, float]  # by file name


class PeerWrites:
    """What this node knows of the writes of one other node, for one [sync#N]."""

    def __init__(self, context: ResourceContext, rid: str, node: str) -> None:
        self._context = context
        self._rid = rid
        self._node = node
        self._folder = Path(context.var, "sync", node)
        self._prefix = f"{context.svcname}.{rid.replace('#', '.')}"
        self._examined_path = self._folder / f"{self._prefix}.examined"
        has_heartbeat = any(resource.group == "hb" for resource in context.service_resources())
        instance = context.ask_daemon({"request": "instance", "service": context.svcname})
        self._is_watched = node in context.nodes and (has_heartbeat or "epochs" in instance)
        self._epoch: Optional[int] = instance.get("epochs", {}).get(node)

    @property
    def list_path(self) -> Path:
        """The list of the kept files. A further run of the other node needs a new list."""
        return self._folder / f"{self._prefix}.kept-{self._epoch or 0}"

    def listed(self) -> Optional[list[bytes]]:
        """Return the kept files; None without a list."""
        try:
            return [name for name in self.list_path.read_bytes().split(b"\n") if name]
        except FileNotFoundError:
            return None

    def has_unexamined_run(self) -> bool:
        """Tell whether the node is known to have run the service since this node last looked at its files."""
        return self._epoch is not None and str(self._epoch) != (_text_of(self._examined_path) or "0")

    def has_sent_last_copy(self) -> bool:
        path = Path(self._context.var, synchronize.last_copy_name(self._node, self._context.svcname))
        return _text_of(path) == str(self._epoch)

    def files_to_keep(
        self,
        peer: Peer,
        dst: str,
        doomed: Sequence[bytes],
        is_source_empty: bool,
        files_not_older: Callable[[], Collection[bytes]],
        limit_s: float,
    ) -> list[bytes]:
        """Return and record those of the `doomed` files that must stay; raises ActionError."""
        try:
            listed = self.listed()
            if listed is not None:
                kept = sorted(set(listed).intersection(doomed))
            elif doomed:
                facts = self._ask(peer, dst, doomed, limit_s)
                since = 0.0 if is_source_empty else self._own_writes_since(facts)
                kept = [name for name, at in facts.changed_at.items() if since is not None and at > since]
                if since is None and peer.has_stamps and not facts.stamp:  # no copy has brought these files
                    kept = sorted(facts.changed_at.keys() & files_not_older())
            else:
                kept = []
            self._folder.mkdir(parents=True, exist_ok=True)
            if kept:
                _replace(self.list_path, b"\n".join(kept) + b"\n")
            if self.has_unexamined_run():
                # What this copy brings must not count as the node's own, even if the copy is interrupted.
                _replace(self._examined_path, b"%d\n" % (self._epoch or 0))
        except OSError as error:
            raise ActionError(f"{error.filename}: {error.strerror}") from None
        return kept

    def change_times(
        self, peer: Peer, dst: str, names: Sequence[bytes], limit_s: float
    ) -> dict[bytes, float]:
        """Return when each of these files was last changed on the node; raises ActionError."""
        return self._ask(peer, dst, names, limit_s).changed_at

    def forget_lists(self) -> None:
        """After a complete copy."""
        for path in self._folder.glob(f"{self._prefix}.kept-*"):
            path.unlink(missing_ok=True)

    def _own_writes_since(self, facts: _PeerFacts) -> Optional[float]:
        """Return the time after which the node's changes are missing here; None if none can be."""
        context = self._context
        own_stamp = Path(
            context.var, "sync", context.node, synchronize.stamp_name(context.svcname, self._rid)
        )
        own_copy_at = synchronize.stamp_time(_text_of(own_stamp)) or 0.0
        if (synchronize.stamp_time(facts.stamp) or 0.0) > own_copy_at:  # this node has missed a copy
            return min(own_copy_at, facts.equal_at)
        if self._epoch is None:
            may_have_run = self._is_watched or facts.was_sender
        else:
            may_have_run = self.has_unexamined_run() and facts.last_copy_epoch != str(self._epoch)
        return facts.equal_at if may_have_run else None

    def _ask(self, peer: Peer, dst: str, names: Sequence[bytes], limit_s: float) -> _PeerFacts:
        svcname = self._context.svcname
        records = (
            f"sync/{peer.node}/{synchronize.stamp_name(svcname, self._rid)}",
            synchronize.last_sent_name(svcname, self._rid),
            synchronize.last_copy_name(peer.node, svcname),
        )
        paths = [str(Path(peer.top, "var/lib/opensvc", record)) for record in records]
        argv = remote.ssh_argv(peer.node, ("env", "LC_ALL=C", "sh", "-c", _QUERY_SCRIPT, "ask", dst, *paths))
        question = b"".join(_NAME_PREFIX + name.replace(_NEWLINE, b"\n") + b"\0" for name in names)
        result, answer = run_with_files(self._context, argv, question, limit_s)
        lines = list(_RECORD_LINE.finditer(answer))[:_RECORD_COUNT]
        if result.status != 0 or len(lines) < _RECORD_COUNT:
            reason = remote.reason_of(result.stderr, status=result.status)
            raise ActionError(f"it is unknown which files only {peer.node} has: {reason}")
        stamp, last_sent, last_copy_epoch = ((line[2] or b"").decode("ascii", "replace") for line in lines)
        changed_at = {}
        for entry in filter(None, answer[lines[-1].end() :].split(b"\0")):
            time_text, mode, name = entry.split(b" ", 2)
            if not mode.startswith(b"d"):
                changed_at[name.removeprefix(_NAME_PREFIX).replace(b"\n", _NEWLINE)] = float(time_text)
        was_sender = bool(stamp) and stamp == last_sent
        return _PeerFacts(float(lines[0][1] or 0.0), stamp, was_sender, last_copy_epoch, changed_at)


def run_with_files(
    context: ResourceContext, argv: Sequence[str], given: bytes, limit_s: float
) -> tuple[CommandResult, bytes]:
    """Run a program, and return its whole output too: `run` cuts a long list, and decodes its names."""
    with tempfile.NamedTemporaryFile() as input_file, tempfile.NamedTemporaryFile() as output_file:
        input_file.write(given)
        input_file.flush()
        redirect = 'output=$1; shift; exec "$@" <"$0" >"$output"'
        result = context.run(["sh", "-c", redirect, input_file.name, output_file.name, *argv], limit_s)
        return result, output_file.read()


def filter_rules(names: Sequence[bytes]) -> bytes:
    """Return rsync's rules that neither send nor delete these files, even with --delete-excluded."""
    rules = []
    for name in names:
        pattern = name
        if _WILDCARD.search(name):  # in any other pattern a backslash stands for itself
            pattern = _SPECIAL.sub(lambda found: b"?" if found[0] == _NEWLINE else b"\\" + found[0], name)
        rules.append(b"-sr /%b\n" % pattern)
    return b"".join(rules)


def _text_of(path: Path) -> str:
    return text_of(path).strip()


def _replace(path: Path, content: bytes) -> None:
    """Write a record whole: a list that a power cut has emptied would count as a consent."""
    new_path = path.with_name(f".{path.name}.new")
    with new_path.open("wb") as file:
        os.fchmod(file.fileno(), 0o600)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    new_path.replace(path)
