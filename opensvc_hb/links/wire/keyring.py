"""The `key` file: who belongs to the cluster, and how a key is replaced without a gap.

Copying this one file joins a node. Never logs or shows a secret.

    # opensvc_hb cluster key
    version 1
    cluster 5f0c...   (16 bytes in hexadecimal digits)
    key 1 8d1b...     (id, then 32 bytes in hexadecimal digits)

The first key seals, all keys open. A rotation takes three steps, and after each of them the
file is copied to every node and reloaded there, in any order, while beats go on: the new key
is added behind the old one (all can open it), then put first (all begin to seal with it),
then the old one is dropped. `rotate` takes the next step.

Called by the daemon, which reads, and by `hbmgr keygen`, which writes.
"""

import enum
import hashlib
import os
import re
import secrets
import stat
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.parsing.text_file import MAX_BYTES, character_error, check_size, decode, split_columns

CLUSTER_ID_BYTES = 16
SECRET_BYTES = 32
KEY_ID_MAX = 65535
KEYS_MAX = 2
FINGERPRINT_BYTES = 4
FORMAT_VERSION = 1

_HEX_PATTERN = re.compile(r"([0-9a-fA-F]{2})+")
_KEY_ID_PATTERN = re.compile(r"[0-9]{1,5}")
_KEY_FILE_HEADER = (
    "# opensvc_hb cluster key: anybody who reads it can speak for any node.\n"
    "# The same file on every node, mode 0600. The first key seals, all keys open.\n"
)


class KeyFileExistsError(HbError):
    """The key file exists, and `write` was not told to replace it."""

    exit_code = ExitCode.REFUSED

    def __init__(self, path: Path) -> None:
        super().__init__(f"{path}: exists already, and every node of its cluster needs it: not overwritten")


class RotationStage(enum.Enum):
    """The stage of a key rotation; the value is shown to users."""

    ONE_KEY = "step 3 of 3: the old key is dropped"
    NEW_KEY_ADDED = "step 1 of 3: the new key is accepted; heartbeats still use the old one"
    NEW_SEALS = "step 2 of 3: heartbeats use the new key; the old one is still accepted"


@dataclass(frozen=True)
class ClusterKey:
    """One key of the cluster. Ids grow: the higher of two is the newer."""

    id: int
    secret: bytes = field(repr=False)

    @property
    def fingerprint(self) -> bytes:
        """A fingerprint that identifies this key without revealing it."""
        return hashlib.blake2b(self.secret, digest_size=FINGERPRINT_BYTES, person=b"hb key mark").digest()


@dataclass(frozen=True)
class Keyring:
    """The content of a key file."""

    cluster_id: bytes  # `CLUSTER_ID_BYTES` random bytes
    keys: tuple[ClusterKey, ...]  # one or two keys; the first one encrypts outgoing beats

    @property
    def sealing_key(self) -> ClusterKey:
        return self.keys[0]

    @property
    def key_ids(self) -> tuple[int, ...]:
        """The ids of the keys; the key that encrypts comes first."""
        return tuple(key.id for key in self.keys)

    @property
    def fingerprints(self) -> dict[int, bytes]:
        """The fingerprints of the keys by id; the key that encrypts comes first."""
        return {key.id: key.fingerprint for key in self.keys}

    @property
    def cluster_tag(self) -> bytes:
        """8 unencrypted bytes that identify the cluster on the network and on disk."""
        return hashlib.blake2b(self.cluster_id, digest_size=8, person=b"hb cluster tag").digest()

    @property
    def rotation(self) -> RotationStage:
        if len(self.keys) == 1:
            return RotationStage.ONE_KEY
        return RotationStage.NEW_KEY_ADDED if self.keys[0].id < self.keys[1].id else RotationStage.NEW_SEALS

    def key(self, key_id: int) -> ClusterKey | None:
        """Return the key with this id; None if the keyring does not have it."""
        return next((key for key in self.keys if key.id == key_id), None)


def accepted_key_ids(peer_fps: bytes, fingerprints: Mapping[int, bytes]) -> tuple[int, ...] | None:
    """Return the ids of our keys that a peer accepts, in the peer's order; None if it reports none."""
    # `peer_fps` is the peer's `Beat.key_fingerprints`; `fingerprints` are our own, by key ID.
    id_of = {fingerprint: key_id for key_id, fingerprint in fingerprints.items()}
    positions = range(0, len(peer_fps), FINGERPRINT_BYTES)
    prints = (peer_fps[position : position + FINGERPRINT_BYTES] for position in positions)
    return tuple(id_of[fingerprint] for fingerprint in prints if fingerprint in id_of) if peer_fps else None


def generate() -> Keyring:
    return Keyring(secrets.token_bytes(CLUSTER_ID_BYTES), (ClusterKey(1, secrets.token_bytes(SECRET_BYTES)),))


def rotate(keyring: Keyring) -> Keyring:
    """Return the keyring after the next step of a rotation (see the module's text)."""
    # Each step of a key rotation must have reached all nodes before the next step is taken.
    if keyring.rotation is RotationStage.ONE_KEY:
        old = keyring.keys[0]
        if old.id == KEY_ID_MAX:
            raise HbError(f"key id {KEY_ID_MAX} is the last one: generate a new cluster key")
        return Keyring(keyring.cluster_id, (old, ClusterKey(old.id + 1, secrets.token_bytes(SECRET_BYTES))))
    if keyring.rotation is RotationStage.NEW_KEY_ADDED:
        return Keyring(keyring.cluster_id, (keyring.keys[1], keyring.keys[0]))
    return Keyring(keyring.cluster_id, (keyring.keys[0],))


def render(keyring: Keyring) -> str:
    lines = [f"version {FORMAT_VERSION}", f"cluster {keyring.cluster_id.hex()}"]
    lines += [f"key {key.id} {key.secret.hex()}" for key in keyring.keys]
    return _KEY_FILE_HEADER + "\n".join(lines) + "\n"


def parse(file_text: str, path: str) -> Keyring:
    # Raises ConfigurationError for the first invalid or missing line; the message never contains a secret.
    version: int | None = None
    cluster_id: bytes | None = None
    keys: list[ClusterKey] = []
    for line_number, columns in split_columns(file_text):
        keyword = columns[0]
        reason = character_error(" ".join(columns))
        if reason:
            raise ConfigurationError(path, line_number, "", reason)
        if keyword == "version" and len(columns) == 2 and version is None:
            if columns[1] != str(FORMAT_VERSION):
                raise ConfigurationError(path, line_number, "version", f"only {FORMAT_VERSION} is known here")
            version = FORMAT_VERSION
        elif keyword == "cluster" and len(columns) == 2 and cluster_id is None:
            cluster_id = _parse_hex(columns[1], CLUSTER_ID_BYTES, path, line_number, "cluster")
        elif keyword == "key" and len(columns) == 3:
            keys.append(_parse_key(columns[1], columns[2], keys, path, line_number))
        else:
            problem = "not one of `version 1`, `cluster HEX`, `key ID HEX`, or there twice"
            raise ConfigurationError(path, line_number, "", problem)
    if version is None:
        remedy_text = f"`version {FORMAT_VERSION}` comes first; copy the whole file from another node"
        raise ConfigurationError(path, 0, "version", f"is missing: {remedy_text}")
    if cluster_id is None:
        raise ConfigurationError(path, 0, "cluster", "is missing: copy the whole file from another node")
    if not 1 <= len(keys) <= KEYS_MAX:
        raise ConfigurationError(path, 0, "key", f"{len(keys)} keys, 1 to {KEYS_MAX} are allowed")
    return Keyring(cluster_id, tuple(keys))


def read(path: Path) -> Keyring:
    # Raises ConfigurationError if the file is missing, unreadable, readable by others, not ours, or invalid.
    try:
        # O_NONBLOCK: a FIFO at this path must not block us.
        file_fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            # Check the open file, not the path, so that nobody can swap it in between.
            _check_permissions(path, os.fstat(file_fd))
            file_bytes = os.read(file_fd, MAX_BYTES + 1)
        finally:
            os.close(file_fd)
    except FileNotFoundError:
        problem = "does not exist: run `hbmgr keygen` on one node, then copy it to the others"
        raise ConfigurationError(str(path), 0, "", problem) from None
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from error
    return parse(decode(check_size(file_bytes, str(path)), str(path)), str(path))


def _check_permissions(path: Path, file_stat: os.stat_result) -> None:
    """Raise ConfigurationError unless this is a regular file that we own and nobody else can access."""
    if not stat.S_ISREG(file_stat.st_mode):
        raise ConfigurationError(str(path), 0, "", "is not a regular file")
    permissions = stat.S_IMODE(file_stat.st_mode)
    if permissions & 0o077:
        cause = f"{permissions:04o} lets others read the key: run `chmod 600 {path}`"
        raise ConfigurationError(str(path), 0, "mode", cause)
    uid = os.geteuid()
    if file_stat.st_uid != uid:
        cause = f"uid {file_stat.st_uid} is not ours ({uid}): run `chown {uid} {path}` and `chmod 600 {path}`"
        raise ConfigurationError(str(path), 0, "owner", cause)


def write(path: Path, keyring: Keyring, *, replace: bool = False) -> None:
    """Write the key file atomically with mode 0600; a missing directory is created."""
    # Raises KeyFileExistsError if the file exists and `replace` is False, and WriteError if it could not be
    # written.
    if not replace and os.path.lexists(path):
        raise KeyFileExistsError(path)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise WriteError(path, error) from error
    replace_file(path, render(keyring).encode("ascii"), 0o600)


def _parse_hex(hex_text: str, size: int, path: str, line_number: int, field_name: str) -> bytes:
    if not _HEX_PATTERN.fullmatch(hex_text) or len(hex_text) != 2 * size:
        raise ConfigurationError(path, line_number, field_name, f"{2 * size} hexadecimal digits are needed")
    return bytes.fromhex(hex_text)


def _parse_key(id_text: str, hex_text: str, keys: list[ClusterKey], path: str, line_no: int) -> ClusterKey:
    key_id = int(id_text) if _KEY_ID_PATTERN.fullmatch(id_text) else 0
    if not 1 <= key_id <= KEY_ID_MAX:
        raise ConfigurationError(path, line_no, "key", f"id {id_text!r}: 1 to {KEY_ID_MAX} is allowed")
    if any(key.id == key_id for key in keys):
        raise ConfigurationError(path, line_no, "key", f"id {key_id} is there twice")
    return ClusterKey(key_id, _parse_hex(hex_text, SECRET_BYTES, path, line_no, "key"))
