"""The lease block: the 512 bytes of a slot by which its node proves that it is alive.

A node renews its lease by writing its slot, and every write has a new lease block (block 1, see `slot`). A
peer reads the block to see who wrote the slot, in which incarnation, and with which timeout. This module
encodes and verifies blocks; the core decides whether a lease has expired. Any bytes decode to a `LeaseBlock`,
or to a `NoLease` with the reason.

Layout, version 1, numbers big-endian: magic (8 bytes), version (1), flags (1), key id (2), cluster tag (8),
link tag (4), incarnation (8), sequence (8), write count (8), longest timeout in seconds (8, a double),
lengths of the node's name (1) and of the claimed node's name (1), both names, the number of nodes that the
writer has a waiver for (1), the tag of each (2), zeros, the run time in seconds (8, if the tags leave room),
one bit for each tag of a service in maintenance mode (56), and the seal (last 16). Flags 1, 2 and 4
are always set, flag 8 is `LeaseBlock.has_lease_level`, flag 16 is `has_lost_slot`, and flag 32 is
`replicas_in_step`. A release writes zeros for the flags and fields that it does not know, and ignores them.

The seal is a keyed BLAKE2b over the block and the digest of the slot's datagram, so a torn write never
verifies. Its key is derived from the cluster's key for one cluster, node and link. The block has no secret
and is not encrypted: `hbmgr decode` can show it without a key, but cannot verify it then.

Pure; a `LeaseSeal` belongs to the thread of one link.
"""

import hashlib
import hmac
import math
import struct
from dataclasses import dataclass

from opensvc_hb.core.model.messages import SERVICE_TAGS, LeaseBlock
from opensvc_hb.links.wire.head import NODE_NAME_MAX_BYTES
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES

LEASE_MAGIC = b"OSHBLEAS"
LEASE_VERSION = 1

_FIXED_FIELDS = struct.Struct("!8sBBH8sIQQQdBB")
# The two tags and the incarnation are the same in all writes of one daemon. The flags and the key are not.
WRITER_FIELDS = slice(struct.calcsize("!8sBBH"), struct.calcsize("!8sBBH8sIQ"))
# They tell release 0.9.0 that our lease counts from its beat, and that we obey waivers and promises.
_FIXED_FLAGS = 7
_FLAG_HAS_LEASE_LEVEL = 8
_FLAG_HAS_LOST_SLOT = 16
_FLAG_REPLICAS_IN_STEP = 32
_TAG = struct.Struct("!H")
_MAC_BYTES = 16
_MAC_POS = BLOCK_BYTES - _MAC_BYTES
_BITMAP_BYTES = SERVICE_TAGS // 8
_BITMAP_POS = _MAC_POS - _BITMAP_BYTES
_RUN_TIME = struct.Struct("!Q")
_RUN_TIME_POS = _BITMAP_POS - _RUN_TIME.size
_DIGEST_BYTES = 32
_ZERO_BLOCK = bytes(BLOCK_BYTES)
_PERSON = b"opensvc_hb lease"


@dataclass(frozen=True)
class NoLease:
    """A block without a valid lease; `reason` is one line about the slot."""

    reason: str


@dataclass(frozen=True)
class UnverifiedLease:
    """The content of a lease block, not verified."""

    key_id: int
    cluster_tag: bytes
    link_tag: int
    block: LeaseBlock


class LeaseSeal:
    """Makes the lease blocks of one node's slot on one link, and checks them."""

    # `node` is the node that writes the slot. `link_tag` is the 32-bit hash of the link's ID.
    def __init__(self, keyring: Keyring, node: str, link_tag: int) -> None:
        self._keyring = keyring
        self._node = node
        self._link_tag = link_tag

    def encode(self, block: LeaseBlock, datagram: bytes) -> bytes:
        """Return the lease block (`BLOCK_BYTES` long) to be written together with this datagram."""
        node_names = (block.node.encode(), block.claimed_node.encode())
        assert block.node == self._node, "a node writes its own slot only"
        assert all(len(name) <= NODE_NAME_MAX_BYTES for name in node_names), "names of nodes are short"
        key = self._keyring.sealing_key
        flags = _FIXED_FLAGS
        flags |= _FLAG_HAS_LEASE_LEVEL if block.has_lease_level else 0
        flags |= _FLAG_REPLICAS_IN_STEP if block.replicas_in_step else 0
        flags |= _FLAG_HAS_LOST_SLOT if block.has_lost_slot else 0
        packed_fields = _FIXED_FIELDS.pack(
            LEASE_MAGIC,
            LEASE_VERSION,
            flags,
            key.id,
            self._keyring.cluster_tag,
            self._link_tag,
            block.incarnation,
            block.sequence,
            block.write_count,
            block.longest_timeout_s,
            *map(len, node_names),
        )
        packed_tags = bytes([len(block.dead_node_tags)]) + b"".join(
            map(_TAG.pack, sorted(block.dead_node_tags))
        )
        unsigned_block = (packed_fields + b"".join(node_names) + packed_tags).ljust(_RUN_TIME_POS, b"\0")
        if len(unsigned_block) == _RUN_TIME_POS:
            unsigned_block += _RUN_TIME.pack(block.run_time_s)
        unsigned_block = unsigned_block.ljust(_BITMAP_POS, b"\0") + _encode_bitmap(block.maintenance_tags)
        assert len(unsigned_block) == _MAC_POS, "the tags of all nodes of a cluster fit"
        return unsigned_block + self._mac(key, unsigned_block, datagram)

    def decode(self, block_bytes: bytes, datagram: bytes) -> LeaseBlock | NoLease:
        """Verify and decode a lease block that was read with this datagram. Accepts any bytes."""
        parsed_block = parse_unverified(block_bytes)
        if isinstance(parsed_block, NoLease):
            return parsed_block
        if parsed_block.cluster_tag != self._keyring.cluster_tag:
            return NoLease(f"its lease is of the cluster with tag {parsed_block.cluster_tag.hex()}")
        if parsed_block.block.node != self._node:
            # The name is unauthenticated: it is shown quoted, and never used.
            return NoLease(f"the line is {self._node}'s, its lease says {parsed_block.block.node!a}")
        if parsed_block.link_tag != self._link_tag:
            return NoLease(f"its lease is of another link (tag {parsed_block.link_tag:08x})")
        key = self._keyring.key(parsed_block.key_id)
        if key is None:
            return NoLease(f"its lease is sealed with key {parsed_block.key_id}, which we do not have")
        if not hmac.compare_digest(block_bytes[_MAC_POS:], self._mac(key, block_bytes[:_MAC_POS], datagram)):
            return NoLease("its lease is of another write, or not authentic")
        return parsed_block.block

    def _mac(self, key: ClusterKey, unsigned_block: bytes, datagram: bytes) -> bytes:
        digest = hashlib.blake2b(datagram, digest_size=_DIGEST_BYTES).digest()
        return hashlib.blake2b(
            unsigned_block + digest, digest_size=_MAC_BYTES, key=self._derived_key(key), person=_PERSON
        ).digest()

    def _derived_key(self, key: ClusterKey) -> bytes:
        """Return the key for this cluster, node and link, derived from a cluster key."""
        # Each input is prefixed with its length, so that different inputs never give the same bytes.
        kdf_inputs = (self._keyring.cluster_id, self._node.encode(), self._link_tag.to_bytes(4, "big"))
        hkdf_info = b"".join(len(part).to_bytes(4, "big") + part for part in kdf_inputs)
        return hashlib.blake2b(hkdf_info, digest_size=32, key=key.secret, person=_PERSON).digest()


def parse_unverified(block_bytes: bytes) -> UnverifiedLease | NoLease:
    """Decode a lease block for display, without a key and without verifying it."""
    if block_bytes == _ZERO_BLOCK:
        return NoLease("written by a version without lease")
    if len(block_bytes) != BLOCK_BYTES or not block_bytes.startswith(LEASE_MAGIC):
        return NoLease("foreign content where its lease should be")
    _, version, flags, key_id, cluster_tag, link_tag, *other_fields = _FIXED_FIELDS.unpack_from(block_bytes)
    incarnation, sequence, write_count, longest_timeout_s, node_length, claimed_name_len = other_fields
    if version != LEASE_VERSION:
        return NoLease(f"its lease is of format version {version}, {LEASE_VERSION} is known here")
    if not 1 <= node_length <= NODE_NAME_MAX_BYTES or claimed_name_len > NODE_NAME_MAX_BYTES:
        return NoLease("its lease is malformed: a name is too long, or missing")
    if not math.isfinite(longest_timeout_s) or longest_timeout_s < 0:
        return NoLease("its lease is malformed: its timeout is not a number of seconds")
    node_name_end = _FIXED_FIELDS.size + node_length
    names_end = node_name_end + claimed_name_len
    try:
        node = block_bytes[_FIXED_FIELDS.size : node_name_end].decode()
        claimed_node = block_bytes[node_name_end:names_end].decode()
    except UnicodeDecodeError:
        return NoLease("its lease is malformed: a name is not UTF-8")
    tags_start = names_end + 1
    tags_end = tags_start + _TAG.size * block_bytes[names_end]
    if tags_end > _BITMAP_POS:
        return NoLease("its lease is malformed: it lists too many dead nodes")
    block = LeaseBlock(
        node,
        incarnation,
        sequence,
        write_count,
        longest_timeout_s,
        claimed_node,
        dead_node_tags=frozenset(tag for (tag,) in _TAG.iter_unpack(block_bytes[tags_start:tags_end])),
        has_lease_level=bool(flags & _FLAG_HAS_LEASE_LEVEL),
        replicas_in_step=bool(flags & _FLAG_REPLICAS_IN_STEP),
        has_lost_slot=bool(flags & _FLAG_HAS_LOST_SLOT),
        maintenance_tags=_decode_bitmap(block_bytes[_BITMAP_POS:_MAC_POS]),
        run_time_s=_RUN_TIME.unpack_from(block_bytes, _RUN_TIME_POS)[0] if tags_end <= _RUN_TIME_POS else 0,
    )
    return UnverifiedLease(key_id, cluster_tag, link_tag, block)


def _encode_bitmap(tags: frozenset[int]) -> bytes:
    return sum(1 << tag for tag in tags).to_bytes(_BITMAP_BYTES, "big")


def _decode_bitmap(bitmap: bytes) -> frozenset[int]:
    bits = int.from_bytes(bitmap, "big")
    return frozenset(tag for tag in range(bits.bit_length()) if bits & (1 << tag))
