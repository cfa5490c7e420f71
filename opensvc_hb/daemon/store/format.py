"""What do the bytes of a store say? Encodes and decodes its two copies.

A copy is a header (magic, format, size of a copy, generation, size of the payload), a
checksum over header and payload, and the payload: the `Stored` record as JSON. A store is
two copies one behind the other; the newest valid one counts. Decoders take any bytes and
give a value or a reason. No file is touched here; `daemon/store/store_file.py` does that.
"""

from __future__ import annotations

import hashlib
import json
import struct
from dataclasses import dataclass
from itertools import compress
from operator import is_not
from typing import Any, Iterable, Mapping, Optional, Union

from opensvc_hb.core.model.standby import orders_from_json
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.stored_state import Stored, StoredInstance, StoredPeer
from opensvc_hb.core.model.target import TargetOrder, TargetState

MAGIC = b"OSVCHBst"
FORMAT = 1
# Magic, format, bytes per copy, generation, bytes of payload; then the checksum, then the payload.
HEADER = struct.Struct(">8sIIQI")
CHECKSUM_BYTES = 16
BLOCK_BYTES = 4096
# An instance with a name of 63 bytes takes under 300, its mention by a peer 70; the rest is for reasons.
BYTES_PER_SERVICE = 768
BYTES_FOR_PEERS = 4096
SERVICES_MIN = 64
# Who froze an instance or set a target, and why, matters only to people. These texts are shortened, then
# omitted, before a state is refused for lack of room.
NOTE_LENGTHS = (None, 80, 0)
_TARGET_STATES = {word.value: word for word in TargetState}


@dataclass(frozen=True)
class Copy:
    """One valid copy, as read."""

    generation: int
    copy_bytes: int
    stored: Stored


@dataclass(frozen=True)
class Unreadable:
    """An invalid copy, with the reason."""

    reason: str
    never_written: bool = False


def copy_bytes_for(services: int) -> int:
    """Return the bytes of one copy: whole blocks, with room for twice this many services."""
    needed = BYTES_FOR_PEERS + BYTES_PER_SERVICE * max(SERVICES_MIN, 2 * services)
    return -(-needed // BLOCK_BYTES) * BLOCK_BYTES


def _instance_as_json(instance: StoredInstance, text_length: Optional[int]) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "state": instance.state.name,
        "sequence": instance.state_sequence,
        "epoch": instance.epoch,
        "highest_epoch": instance.highest_epoch,
    }
    fields.update(_texts_of(instance, ("frozen_by", "frozen_reason", "frozen_wall"), text_length))
    if instance.frozen_taken:  # its presence drives decisions, so it is never shortened to ""
        fields["frozen_taken"] = instance.frozen_taken[:text_length] or "taken"
    if instance.lease_exempt:
        fields["excused"] = True
    if instance.until_on:
        fields["until_on"] = True
    if instance.ends_as is not None:
        fields["ends_as"] = instance.ends_as.name
    if instance.uninformed_peers:
        fields["unaware"] = list(instance.uninformed_peers)
    if instance.owed_to:
        fields["owed_to"] = list(instance.owed_to)
    if instance.moves:
        fields["moves"] = list(instance.moves)
    if instance.start_error is not None:
        fields["start_error"] = instance.start_error[:text_length]
    if instance.target is not None:
        fields["wish"] = _target_as_json(instance.target, text_length)
    return fields


def _target_as_json(target: TargetOrder, text_length: Optional[int]) -> dict[str, Any]:
    texts = _texts_of(target, ("who", "reason", "wall"), text_length)
    return {"word": target.state.value, "count": target.count, "node": target.node, **texts}


def _texts_of(record: object, names: Iterable[str], text_length: Optional[int]) -> dict[str, str]:
    return {name: text for name in names if (text := getattr(record, name)[:text_length])}


def _target_from_json(fields: Optional[Mapping[str, Any]]) -> Optional[TargetOrder]:
    """Return a stored target; None if there is none, or only a later release knows its value."""
    if fields is None or fields["word"] not in _TARGET_STATES:
        return None
    texts = [fields.get(name, "") for name in ("who", "reason", "wall")]
    return TargetOrder(_TARGET_STATES[fields["word"]], fields["count"], fields["node"], *texts)


class RecordCache:
    """Caches the services' records as JSON, because few of them change between two writes.

    Not thread-safe.
    """

    def __init__(self) -> None:
        self._names: list[str] = []
        self._instances: list[StoredInstance] = []
        self._texts: list[str] = []

    def encode(self, instances: Mapping[str, StoredInstance]) -> str:
        """Return the records as one JSON object, without shortening their texts."""
        names, new = list(instances), list(instances.values())
        changed: Iterable[int] = range(len(names))
        if names == self._names:
            # no Python loop: a takeover of a thousand services compares them all at every write
            changed = compress(changed, map(is_not, self._instances, new))
        else:
            self._texts = [""] * len(names)
        self._names, self._instances = names, new
        for index in changed:
            self._texts[index] = _json_member(names[index], new[index], None)
        return "{" + ",".join(self._texts) + "}"


def _json_member(name: str, instance: StoredInstance, text_length: Optional[int]) -> str:
    return f"{_json(name)}:{_json(_instance_as_json(instance, text_length))}"


def _json(content: object) -> str:
    return json.dumps(content, ensure_ascii=False, separators=(",", ":"))


def _payload(stored: Stored, text_length: Optional[int], cache: RecordCache) -> bytes:
    if text_length is None:
        instances = cache.encode(stored.instances)
    else:
        members = [_json_member(name, instance, text_length) for name, instance in stored.instances.items()]
        instances = "{" + ",".join(members) + "}"
    peers = _json(
        {
            name: {
                "incarnation": peer.incarnation,
                "restarting_for_s": peer.restarting_for_s,
                "maintenance": list(peer.maintenance),
                "confirmed_dead": peer.confirmed_dead,
                "longest_timeout_s": peer.longest_timeout_s,
                "sequence": peer.sequence,
                **({} if peer.acquired_incarnation is None else {"taken_life": peer.acquired_incarnation}),
                **({"has_reset_us": True} if peer.has_reset_us else {}),
                **({"unended": list(peer.failed_to_stop)} if peer.failed_to_stop else {}),
            }
            for name, peer in stored.peers.items()
        }
    )
    orders = [order._replace(reason=order.reason[:text_length]) for order in stored.standby]
    standby = f',"standby":{_json(orders)}' if orders else ""
    content = f'{{"incarnation":{stored.incarnation},"instances":{instances},"peers":{peers}{standby}}}'
    # An operator's text may hold bytes that were no UTF-8 on the command line: keep them.
    return content.encode("utf-8", "surrogatepass")


def _decode_payload(payload: bytes) -> Stored:
    """Decode a payload; raises LookupError, TypeError, ValueError or AttributeError."""
    content = json.loads(payload.decode("utf-8", "surrogatepass"))
    return Stored(
        incarnation=content["incarnation"],
        standby=orders_from_json(content.get("standby", ())),
        instances={
            name: StoredInstance(
                state=State[fields["state"]],
                state_sequence=fields["sequence"],
                epoch=fields["epoch"],
                highest_epoch=fields["highest_epoch"],
                frozen_by=fields.get("frozen_by", ""),
                frozen_reason=fields.get("frozen_reason", ""),
                frozen_wall=fields.get("frozen_wall", ""),
                frozen_taken=fields.get("frozen_taken", ""),
                lease_exempt=bool(fields.get("excused", False)),
                until_on=bool(fields.get("until_on", False)),
                target=_target_from_json(fields.get("wish")),
                ends_as=State[fields["ends_as"]] if "ends_as" in fields else None,
                uninformed_peers=tuple(fields.get("unaware", ())),
                moves=tuple(map(float, fields.get("moves", ()))),
                owed_to=tuple(fields.get("owed_to", ())),
                start_error=fields.get("start_error"),
            )
            for name, fields in content["instances"].items()
        },
        peers={
            name: StoredPeer(
                incarnation=fields["incarnation"],
                restarting_for_s=fields["restarting_for_s"],
                maintenance=tuple(fields["maintenance"]),
                confirmed_dead=bool(fields.get("confirmed_dead", False)),
                longest_timeout_s=float(fields.get("longest_timeout_s", 0.0)),
                sequence=int(fields.get("sequence", 0)),
                acquired_incarnation=fields.get("taken_life"),
                has_reset_us=bool(fields.get("has_reset_us", False)),
                failed_to_stop=tuple(fields.get("unended", ())),
            )
            for name, fields in content["peers"].items()
        },
    )


def encode_copy(
    stored: Stored, generation: int, copy_bytes: int, cache: Optional[RecordCache] = None
) -> Optional[bytes]:
    """Encode one copy in at most `copy_bytes`; None if it does not fit even with shortened texts."""
    # `cache` is kept between the writes to one store.
    cache = RecordCache() if cache is None else cache
    for text_length in NOTE_LENGTHS:
        payload = _payload(stored, text_length, cache)
        header = HEADER.pack(MAGIC, FORMAT, copy_bytes, generation, len(payload))
        checksum = hashlib.blake2b(header + payload, digest_size=CHECKSUM_BYTES).digest()
        encoded = header + checksum + payload
        if len(encoded) <= copy_bytes:
            return encoded
    return None


def decode_copy(data: bytes) -> Union[Copy, Unreadable]:
    """Return the copy at the start of `data`, or why there is none. Accepts any bytes."""
    head = data[: HEADER.size + CHECKSUM_BYTES]
    if len(head) < HEADER.size + CHECKSUM_BYTES:
        return Unreadable("cut short")
    if not any(head):
        return Unreadable("never written", never_written=True)
    magic, version, copy_bytes, generation, payload_bytes = HEADER.unpack_from(head)
    if magic != MAGIC:
        return Unreadable("not a store of opensvc_hb")
    if version != FORMAT:
        return Unreadable(f"format {version}, of another version of opensvc_hb")
    payload = data[len(head) : len(head) + payload_bytes]
    checksum = hashlib.blake2b(head[: HEADER.size] + payload, digest_size=CHECKSUM_BYTES).digest()
    if len(payload) != payload_bytes or checksum != head[HEADER.size :]:
        return Unreadable("checksum does not match")
    try:
        return Copy(generation, copy_bytes, _decode_payload(payload))
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        return Unreadable(f"checksum matches, content does not: {error!r}")


@dataclass(frozen=True)
class StoreContent:
    """A store file's content: the newest copy and which of the two it is, or the damage.

    `has_right_size` tells whether the file has the size that its copies state.
    """

    copy_bytes: int
    newest_index: int
    copy: Optional[Copy]
    has_right_size: bool
    is_fresh: bool = False
    damaged: Optional[str] = None


def _both_copies(data: bytes) -> tuple[Union[Copy, Unreadable], Union[Copy, Unreadable], int]:
    """Return the two copies in the bytes of a whole store, and the size of one."""
    first = decode_copy(data)
    copy_bytes = first.copy_bytes if isinstance(first, Copy) else len(data) // 2
    return first, decode_copy(data[copy_bytes:]), copy_bytes


def valid_copies(data: bytes) -> list[Copy]:
    return [copy for copy in _both_copies(data)[:2] if isinstance(copy, Copy)]


def parse_store(data: bytes) -> StoreContent:
    """Find the newest valid copy in the bytes of a whole store."""
    first, second, copy_bytes = _both_copies(data)
    newest, latest = 0, first
    if isinstance(second, Copy) and not (isinstance(first, Copy) and first.generation > second.generation):
        newest, latest = 1, second
    if isinstance(latest, Copy):
        if len(data) == 2 * latest.copy_bytes:
            return StoreContent(latest.copy_bytes, newest, latest, has_right_size=True)
        damaged = f"{len(data)} bytes instead of {2 * latest.copy_bytes}: its record may not be the last"
        return StoreContent(latest.copy_bytes, newest, latest, has_right_size=False, damaged=damaged)
    assert isinstance(first, Unreadable), "a first copy that counts is found above"
    assert isinstance(second, Unreadable), "a second copy that counts is found above"
    has_right_size = copy_bytes >= copy_bytes_for(0) and len(data) % (2 * BLOCK_BYTES) == 0
    if has_right_size and first.never_written and second.never_written:
        return StoreContent(copy_bytes, 1, None, has_right_size, is_fresh=True)
    damaged = f"no copy can be read (first: {first.reason}; second: {second.reason})"
    return StoreContent(copy_bytes, 1, None, has_right_size, damaged=damaged)
