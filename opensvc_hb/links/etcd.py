"""The `etcd` link: a slot that is a key of an etcd on a third machine, for nodes without a shared disk.

Like a disk slot, the key guarantees that a read returns the latest write. In addition, a write succeeds only
if the key is unchanged since our last read, so a delayed write never undoes a newer one. A read of an
unchanged key does not transfer its value.

The trailing zeros of a slot are left out; what is kept is read by `hbmgr decode`, too.

Runs in: the thread of one link.
"""

from __future__ import annotations

import base64
import contextlib
import errno
from typing import Any, Dict, Iterator, List, Optional, Sequence

from opensvc_hb.core.config import Link
from opensvc_hb.links.carrier import NATIVE_SHAPE, CarrierFormat, LinkRole, SlotCarrier
from opensvc_hb.links.etcd_access import NO_ACCESS, Access
from opensvc_hb.links.etcd_client import EtcdClient, RefusedError
from opensvc_hb.links.etcd_memory import Memory
from opensvc_hb.links.slot import SlotProblem, decode_slot

# Time limit of a request: this share of the timeout, but at most these seconds.
WITHIN_SHARE = 0.3
WITHIN_MAX_S = 3.0


@contextlib.contextmanager
def _must_make_sense() -> Iterator[None]:
    """Raise OSError if the answer lacks fields that every etcd returns."""
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        raise OSError(errno.EPROTO, f"what it answers is not of an etcd: {error!r}") from error


class EtcdCarrier(SlotCarrier):
    """One key of an etcd."""

    # A write takes three round trips, perhaps over a long distance; polling fast for it would load both
    # sides.
    written_in_s = 0.015
    late_in_s = 0.25

    def __init__(
        self,
        link: Link,
        cluster_tag: bytes,
        shape: CarrierFormat = NATIVE_SHAPE,
        access: Access = NO_ACCESS,  # certificates and credentials
        # what this link knows about its etcd, if that is to outlive the carrier
        memory: Optional[Memory] = None,
        distrust_s: float = 0.0,  # how long a replaced etcd is refused; at least the link's timeout
        others: Sequence[str] = (),  # the other nodes' keys in that etcd
    ) -> None:
        super().__init__(link, cluster_tag, shape)
        self._access = access
        self._memory = memory or Memory()
        self._distrust_s = max(distrust_s, link.timeout_s)
        self._others = [_look_at(key) for key in others]
        self._role = LinkRole.LISTENER
        self._key = key_of(link.address)["key"]
        self._addresses: Dict[str, List[str]] = {}
        self._client: Optional[EtcdClient] = None
        # The key's revision as last seen: 0 if the key does not exist, None before the first read.
        self._revision: Optional[int] = None
        self._content = bytes(self.slot_bytes)

    def open(self, role: LinkRole) -> None:
        """Create the client; a sender sets a note if its first write will replace foreign data."""
        self.close()
        self.note = ""
        self._role = role
        self._client = EtcdClient(
            self.link.device.split(","),
            self._access,
            min(WITHIN_SHARE * self.link.timeout_s, WITHIN_MAX_S),
            self._addresses,
            memory=self._memory,
            distrust_s=self._distrust_s,
        )
        if role is LinkRole.SENDER:
            found = decode_slot(self.read(), self.cluster_tag)
            if found in (SlotProblem.FOREIGN, SlotProblem.OTHER_CLUSTER):
                self.note = f"replaced a slot: {found.value}"

    @_must_make_sense()
    def read(self) -> bytes:
        """Return the slot by a quorum read; zeros if the key does not exist."""
        look = _look_at(self.link.address)
        if self._revision is None:
            self._take(self._ask("kv/range", look["request_range"]))
        else:
            answer = self._ask("kv/txn", {"compare": [self._as_known()], "failure": [look]})
            if not answer.get("succeeded"):
                self._take(answer["responses"][0]["response_range"])
        assert self._revision is not None, "just looked"
        self._memory.has_looked(self._revision)
        if self._role is LinkRole.LISTENER and self._memory.is_left_over(self._revision):
            return bytes(self.slot_bytes)
        return self._content

    @_must_make_sense()
    def write(self, content: bytes) -> None:
        """Write the slot if it is unchanged since our last read; return when a quorum has stored it."""
        if self._revision is None:
            self.read()
        value = base64.b64encode(content.rstrip(b"\0")).decode()
        put = {"request_put": {"key": self._key, "value": value}}
        look = _look_at(self.link.address)
        others = self._others if self._memory.is_alone else []
        question = {"compare": [self._as_known()], "success": [put, *others], "failure": [look]}
        answer = self._ask("kv/txn", question)
        if answer.get("succeeded"):
            self._revision, self._content = int(answer["header"]["revision"]), content
            self._memory.has_looked(self._revision, writes=1)
            if self._memory.is_alone:
                pairs = [each["response_range"].get("kvs") for each in answer["responses"][1:]]
                self._memory.saw_others([int(each[0]["mod_revision"]) if each else 0 for each in pairs])
        else:  # the change may be this very write: its reply was lost, and the request was repeated
            self._take(answer["responses"][0]["response_range"])
            if self._content != content:
                what = "written by another machine at the same moment" if self._revision else "deleted there"
                raise OSError(errno.EIO, f"{self.link.address} was {what}")
        if self._memory.is_alone:  # the write succeeded, but proves nothing
            what = "another etcd answers there than before, and the other node does not write to it"
            raise OSError(errno.EAGAIN, f"{self.link.device}: {what}")

    def try_writing(self) -> None:
        """Test write access with a transaction that never applies; raises OSError if etcd refuses."""
        # etcd checks permission and free space before it evaluates the condition.
        never = {"key": self._key, "target": "VERSION", "result": "LESS", "version": "0"}
        put = {"request_put": {"key": self._key, "value": ""}}
        self._ask("kv/txn", {"compare": [never], "success": [put]})

    def close(self) -> None:
        self._revision = None
        if self._client is not None:
            client, self._client = self._client, None
            client.close()

    def _ask(self, path: str, question: Dict[str, Any]) -> Dict[str, Any]:
        assert self._client is not None, "opened before it is used"
        return self._client.ask(path, question)

    def _as_known(self) -> Dict[str, Any]:
        """Return the condition that the key has not changed since our last read."""
        return {"key": self._key, "target": "MOD", "result": "EQUAL", "mod_revision": str(self._revision)}

    def _take(self, found: Dict[str, Any]) -> None:
        """Remember the state of the key that was just read."""
        pairs = found.get("kvs", ())
        value = base64.b64decode(pairs[0].get("value", "")) if pairs else b""
        if len(value) > self.slot_bytes:
            value = b"?" * self.slot_bytes  # too long for a slot: treat it as foreign content
        writes = int(pairs[0]["version"]) if pairs else 0
        if self._memory.misses(writes) and self._was_deleted():
            self._memory.was_deleted()
        self._revision = int(pairs[0]["mod_revision"]) if pairs else 0
        self._memory.saw_key(writes, self._revision)
        assert self._client is not None, "it has answered"
        self._client.must_be_known()
        self._content = value.ljust(self.slot_bytes, b"\0")

    def _was_deleted(self) -> bool:
        """Tell whether the key was deleted since our last read, in the same etcd."""
        # Operators delete the key of a node that is gone. Another etcd never had that key at that revision.
        looked_at, revision = self._memory.last_look
        try:
            found = self._ask("kv/range", {"key": self._key, "revision": str(looked_at)})
        except RefusedError:  # that revision is in the future, or compacted
            return False
        pairs = found.get("kvs", ())
        return bool(pairs) and int(pairs[0]["mod_revision"]) == revision


def key_of(name: str) -> Dict[str, str]:
    """Return how a request names a key."""
    return {"key": base64.b64encode(name.encode()).decode()}


def _look_at(key: str) -> Dict[str, Any]:
    return {"request_range": key_of(key)}
