"""Encodes and decodes the two copies of a store.

A copy is a header (magic, format, size of a copy, generation, size of the payload), a
checksum over header and payload, and the payload: the `Stored` record as JSON. A store is
two copies one behind the other; the newest valid one counts. Decoders take any bytes and
give a value or a reason. No file is touched here; `daemon/store/store_file.py` does that.
"""

import hashlib
import json
import struct
from collections.abc import Container, Iterable, Mapping
from dataclasses import astuple, dataclass
from itertools import compress
from operator import is_not
from typing import Any

from opensvc_hb.core.model.messages import Pledge
from opensvc_hb.core.model.stored_state import Stored, StoredInstance, StoredPeer
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.errors import plain_text
from opensvc_hb.node.json_records import read_record

FILE_MAGIC = b"OSVCHBst"
FORMAT_VERSION = 1
# The header holds magic, format version, copy size, generation and payload size. Checksum and payload follow.
HEADER = struct.Struct(">8sIIQI")
CHECKSUM_BYTES = 16
BLOCK_BYTES = 4096
# A service with a 63-byte name needs under 300 bytes, plus 70 in a peer's record. The rest is for reasons.
BYTES_PER_SERVICE = 768
PEER_DATA_BYTES = 4096
CAPACITY_MIN_SERVICES = 64
# If the states do not fit, informative texts (who froze a service or set its target, and why) are first cut
# to 80 characters, then omitted. None means no limit.
TEXT_LENGTH_LIMITS = (None, 80, 0)
_TARGET_WORDS = {target.value for target in TargetState}
_INFORMATIVE_FIELDS = ("frozen_by", "frozen_reason", "frozen_wall", "start_error", "early_death")
# The keys of the format that differ from the names of their fields.
_KEY_BY_FIELD = {
    "state_sequence": "sequence",
    "lease_exempt": "excused",
    "target": "wish",
    "uninformed_peers": "unaware",
    "runs_on_good_replica": "good_replica",
    "early_death": "died",
    "acquired_incarnation": "taken_life",
    "failed_to_stop": "unended",
}
_MANDATORY_OF_PEER = ("incarnation", "restarting_for_s", "maintenance")


@dataclass(frozen=True)
class Copy:
    """One valid copy, as read."""

    generation: int
    copy_size: int
    stored: Stored


@dataclass(frozen=True)
class UnreadableCopy:
    """An invalid copy, with the reason."""

    reason: str
    never_written: bool = False


def copy_size_for(service_count: int) -> int:
    """Return the bytes of one copy: whole blocks, with room for twice this many services."""
    needed_size = PEER_DATA_BYTES + BYTES_PER_SERVICE * max(CAPACITY_MIN_SERVICES, 2 * service_count)
    return -(-needed_size // BLOCK_BYTES) * BLOCK_BYTES


def _stated_fields(record: object, mandatory: Container[str] = ()) -> dict[str, Any]:
    """Return the fields that differ from their defaults, which a dataclass has as attributes of its class."""
    cls = type(record)
    values = vars(record).items()
    return {name: value for name, value in values if value != getattr(cls, name, ...) or name in mandatory}


def _by_key(by_field: Mapping[str, Any]) -> dict[str, Any]:
    return {_KEY_BY_FIELD.get(name, name): value for name, value in by_field.items()}


def _by_field(by_key: Mapping[str, Any]) -> dict[str, Any]:
    return {**by_key, **{name: by_key[key] for name, key in _KEY_BY_FIELD.items() if key in by_key}}


def _instance_as_json(instance: StoredInstance, max_chars: int | None) -> dict[str, Any]:
    values = _stated_fields(instance)
    values["state"] = instance.state.name
    for name in values.keys() & _INFORMATIVE_FIELDS:
        values[name] = values[name][:max_chars]
        if values[name] == getattr(StoredInstance, name):
            del values[name]
    if instance.frozen_taken:  # decisions depend on this being non-empty, so it is never cut to ""
        values["frozen_taken"] = instance.frozen_taken[:max_chars] or "taken"
    if instance.ends_as is not None:
        values["ends_as"] = instance.ends_as.name
    if instance.copy_gaps:
        values["copy_gaps"] = dict(instance.copy_gaps)
    if instance.target is not None:
        values["target"] = _target_as_json(instance.target, max_chars)
    return _by_key(values)


def _target_as_json(order: TargetOrder, max_chars: int | None) -> dict[str, Any]:
    texts = {name: getattr(order, name)[:max_chars] for name in ("who", "reason", "wall")}
    stated_texts = {name: text for name, text in texts.items() if text}
    return {"word": order.state.value, "count": order.count, "node": order.node, **stated_texts}


def _peer_as_json(peer: StoredPeer) -> dict[str, Any]:
    values = _stated_fields(peer, _MANDATORY_OF_PEER)
    if peer.pledge is not None:
        values["pledge"] = astuple(peer.pledge)
    return _by_key(values)


def _instance_fields(by_key: Mapping[str, Any]) -> dict[str, Any]:
    """Return what the codec reads. A target that only a later release knows is left out."""
    values = _by_field(by_key)
    values["copy_gaps"] = list(map(list, by_key.get("copy_gaps", {}).items()))
    target = values.pop("target", None)
    if target is not None and target["word"] in _TARGET_WORDS:
        values["target"] = {**target, "state": target["word"]}
    return values


def _peer_fields(by_key: Mapping[str, Any]) -> dict[str, Any]:
    values = _by_field(by_key)
    if "pledge" in values:
        values["pledge"] = vars(Pledge(*values["pledge"]))
    return values


class RecordCache:
    """Caches the services' records as JSON, because few of them change between two writes.

    Not thread-safe.
    """

    def __init__(self) -> None:
        self._service_names: list[str] = []
        self._instances: list[StoredInstance] = []
        self._instance_jsons: list[str] = []

    def encode(self, instances: Mapping[str, StoredInstance]) -> str:
        """Return the records as one JSON object, without shortening their texts."""
        names = list(instances)
        new_instances = list(instances.values())
        changed_indexes: Iterable[int] = range(len(names))
        if names == self._service_names:
            # `compress` avoids a Python loop: a takeover of 1000 services compares all records at each write
            changed_indexes = compress(changed_indexes, map(is_not, self._instances, new_instances))
        else:
            self._instance_jsons = [""] * len(names)
        self._service_names = names
        self._instances = new_instances
        for index in changed_indexes:
            self._instance_jsons[index] = _instance_entry(names[index], new_instances[index], None)
        return "{" + ",".join(self._instance_jsons) + "}"


def _instance_entry(name: str, instance: StoredInstance, max_chars: int | None) -> str:
    return f"{_to_json(name)}:{_to_json(_instance_as_json(instance, max_chars))}"


def _to_json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _encode_payload(stored: Stored, max_chars: int | None, record_cache: RecordCache) -> bytes:
    if max_chars is None:
        instances = record_cache.encode(stored.instances)
    else:
        entries = [_instance_entry(name, instance, max_chars) for name, instance in stored.instances.items()]
        instances = "{" + ",".join(entries) + "}"
    peers = _to_json({name: _peer_as_json(peer) for name, peer in stored.peers.items()})
    standby_orders = [order._replace(reason=order.reason[:max_chars]) for order in stored.standby]
    optional_keys = f',"standby":{_to_json(standby_orders)}' if standby_orders else ""
    if stored.suspects_duplicate:
        optional_keys += ',"suspects_duplicate":true'
    if stored.remembered_run_time_s:
        optional_keys += f',"remembered_run_time_s":{stored.remembered_run_time_s}'
    body = f'{{"incarnation":{stored.incarnation},"instances":{instances},"peers":{peers}{optional_keys}}}'
    # An operator's text may contain command-line bytes that are not valid UTF-8; they are preserved.
    return body.encode("utf-8", "surrogatepass")


def _decode_payload(payload: bytes) -> Stored:
    """Decode a payload; raises LookupError, TypeError, ValueError or AttributeError."""
    values = json.loads(payload.decode("utf-8", "surrogatepass"))
    values["instances"] = {name: _instance_fields(each) for name, each in values["instances"].items()}
    values["peers"] = {name: _peer_fields(each) for name, each in values["peers"].items()}
    return read_record(Stored, values)


def encode_copy(
    stored_state: Stored, generation: int, copy_size: int, record_cache: RecordCache | None = None
) -> bytes | None:
    """Encode one copy in at most `copy_size`; None if it does not fit even with shortened texts."""
    # The caller passes the same `record_cache` for all writes to one store.
    record_cache = RecordCache() if record_cache is None else record_cache
    for max_chars in TEXT_LENGTH_LIMITS:
        payload = _encode_payload(stored_state, max_chars, record_cache)
        header = HEADER.pack(FILE_MAGIC, FORMAT_VERSION, copy_size, generation, len(payload))
        checksum = hashlib.blake2b(header + payload, digest_size=CHECKSUM_BYTES).digest()
        encoded_copy = header + checksum + payload
        if len(encoded_copy) <= copy_size:
            return encoded_copy
    return None


def decode_copy(raw_copy: bytes) -> Copy | UnreadableCopy:
    """Return the copy at the start of `raw_copy`, or why there is none. Accepts any bytes."""
    header_bytes = raw_copy[: HEADER.size + CHECKSUM_BYTES]
    if len(header_bytes) < HEADER.size + CHECKSUM_BYTES:
        return UnreadableCopy("cut short")
    if not any(header_bytes):
        return UnreadableCopy("never written", never_written=True)
    magic, version, copy_size, generation, payload_size = HEADER.unpack_from(header_bytes)
    if magic != FILE_MAGIC:
        return UnreadableCopy("not a store of opensvc_hb")
    if version != FORMAT_VERSION:
        return UnreadableCopy(f"format {version}, of another version of opensvc_hb")
    payload = raw_copy[len(header_bytes) : len(header_bytes) + payload_size]
    checksum = hashlib.blake2b(header_bytes[: HEADER.size] + payload, digest_size=CHECKSUM_BYTES).digest()
    if len(payload) != payload_size or checksum != header_bytes[HEADER.size :]:
        return UnreadableCopy("checksum does not match")
    try:
        return Copy(generation, copy_size, _decode_payload(payload))
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        return UnreadableCopy(f"checksum matches, content does not: {plain_text(error)}")


@dataclass(frozen=True)
class StoreContent:
    """A store file's content: the newest copy and which of the two it is, or the damage.

    `has_right_size` tells whether the file has the size that its copies state.
    """

    copy_size: int
    newest_index: int
    copy: Copy | None
    has_right_size: bool
    damaged: str | None = None


def _decode_copies(blob: bytes) -> tuple[Copy | UnreadableCopy, Copy | UnreadableCopy, int]:
    """Return the two copies in the bytes of a whole store, and the size of one."""
    first_copy = decode_copy(blob)
    copy_size = first_copy.copy_size if isinstance(first_copy, Copy) else len(blob) // 2
    return first_copy, decode_copy(blob[copy_size:]), copy_size


def valid_copies(file_bytes: bytes) -> list[Copy]:
    return [copy for copy in _decode_copies(file_bytes)[:2] if isinstance(copy, Copy)]


def parse_store(raw_bytes: bytes) -> StoreContent:
    """Find the newest valid copy in the bytes of a whole store."""
    copy1, copy2, copy_size = _decode_copies(raw_bytes)
    newest_index = 0
    newest = copy1
    if isinstance(copy2, Copy) and not (isinstance(copy1, Copy) and copy1.generation > copy2.generation):
        newest_index = 1
        newest = copy2
    if isinstance(newest, Copy):
        if len(raw_bytes) == 2 * newest.copy_size:
            return StoreContent(newest.copy_size, newest_index, newest, has_right_size=True)
        problem = f"{len(raw_bytes)} bytes instead of {2 * newest.copy_size}: its record may not be the last"
        return StoreContent(newest.copy_size, newest_index, newest, has_right_size=False, damaged=problem)
    assert isinstance(copy1, UnreadableCopy), "a first copy that counts is found above"
    assert isinstance(copy2, UnreadableCopy), "a second copy that counts is found above"
    has_right_size = copy_size >= copy_size_for(0) and len(raw_bytes) % (2 * BLOCK_BYTES) == 0
    if has_right_size and copy1.never_written and copy2.never_written:
        return StoreContent(copy_size, 1, None, has_right_size)
    problem = f"no copy can be read (first: {copy1.reason}; second: {copy2.reason})"
    return StoreContent(copy_size, 1, None, has_right_size, damaged=problem)
