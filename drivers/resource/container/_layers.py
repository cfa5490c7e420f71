"""Detects images damaged by a power cut. Docker records a new layer at once, and syncs none of its files.

A stamp in the data directory tells when the disk last had all files. A start examines the younger layers, and
lists those whose files are incomplete. A layer stays on the list until docker has removed it.
The classic store records the size of each file. Containerd's store does not, so it is only synced.
"""

import base64
import gzip
import hashlib
import json
import os
import shlex
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from opensvc_hb.linux.containers.node_engine import EngineFolders
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.node.state_file import StateFile

UNPACK_LIMIT_S = 3600.0  # so long may containerd write the files of one layer
_FILE_ENTRY = 1  # the type of a file's entry in tar-split.json
_SNAPSHOTS = "io.containerd.snapshotter.v1.overlayfs/snapshots"


class Layers:
    """The layers of both stores. The methods raise OSError."""

    def __init__(self, folders: EngineFolders) -> None:
        self._data = Path(folders.data)
        self._classic = self._data / "image/overlay2"
        self._snapshots = Path(folders.containerd or self._data / "containerd/daemon", _SNAPSHOTS)
        self._stamp = self._data / "opensvc-hb.synced"
        self._list = StateFile(self._data / "opensvc-hb.damaged", dict[str, str], durable=True)

    @property
    def stores(self) -> tuple[Path, Path]:
        """The directories that get an entry for each layer."""
        return self._classic / "layerdb/sha256", self._snapshots

    def sync(self, sync_disk: Callable[[Path], None]) -> None:
        """Have the disk take all files, and renew the stamp."""
        draft = self._stamp.with_suffix(".syncing")
        draft.touch()
        for store in filter(Path.exists, self.stores):
            sync_disk(store)
        draft.replace(self._stamp)

    @property
    def needs_sync(self) -> bool:
        changed_at = max(map(_changed_at, self.stores))
        return _changed_at(self._stamp) < changed_at + UNPACK_LIMIT_S

    def examine(self) -> None:
        """Before the engine starts, list the layers that have not reached the disk whole."""
        synced_at = _changed_at(self._stamp)
        if not synced_at:
            return
        damaged = self._damaged()
        for layer in _younger_than(self.stores[0], synced_at):
            folder = self._data / "overlay2" / text_of(layer / "cache-id")
            file = _incomplete_file(layer, folder)
            if file is not None:
                damaged[str(folder)] = file
        if damaged != self._damaged():
            self._list.write(damaged)

    def _damaged(self) -> dict[str, str]:
        """Return an incomplete file of each listed layer that still exists, by the layer's directory."""
        listed: dict[str, str] = self._list.read({})
        return {folder: file for folder, file in listed.items() if Path(folder).exists()}

    def problems(self) -> Iterator[str]:
        """Yield a line for each damaged image. A pull uses a layer that exists, so the image has to go."""
        for folder, file in sorted(self._damaged().items()):
            images = self._images_with(Path(folder).name)
            if images:  # otherwise the pull was interrupted, and only the next one will use the layer
                yield (
                    f"the image {', '.join(images)} is damaged ({file} is incomplete), because its node "
                    f"failed during or just after its pull: remove its containers, run  "
                    f"{shlex.join(['docker', 'rmi', *images])}  and pull it again"
                )

    def _images_with(self, cache_id: str) -> list[str]:
        tags: dict[str, list[str]] = {}
        for references in _json_of(self._classic / "repositories.json").get("Repositories", {}).values():
            for reference, image_id in references.items():
                if "@" not in reference:
                    tags.setdefault(image_id.removeprefix("sha256:"), []).append(reference)
        names = []
        configs = self._classic / "imagedb/content/sha256"
        for image_id in names_in(configs):
            chain_ids = _chain_ids(_json_of(configs / image_id).get("rootfs", {}).get("diff_ids", ()))
            if any(text_of(self.stores[0] / chain_id / "cache-id") == cache_id for chain_id in chain_ids):
                names += tags.get(image_id, [image_id[:12]])
        return sorted(names)


def _json_of(path: Path) -> Mapping[str, Any]:
    return StateFile(path, dict[str, Any]).read({})


def _chain_ids(diff_ids: Iterable[str]) -> Iterator[str]:
    """Yield the name of each layer of an image. Source: the OCI image specification, "ChainID"."""
    chain_id = None
    for diff_id in diff_ids:
        if chain_id is None:
            chain_id = diff_id
        else:
            chain_id = f"sha256:{hashlib.sha256(f'{chain_id} {diff_id}'.encode()).hexdigest()}"
        yield chain_id.removeprefix("sha256:")


def _changed_at(path: Path) -> float:
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0.0


def _younger_than(store: Path, moment: float) -> list[Path]:
    return [store / name for name in names_in(store) if _changed_at(store / name) >= moment]


def _incomplete_file(layer: Path, folder: Path) -> str | None:
    """Return a file that is shorter than the layer's archive says. The size grows only with written data."""
    if not text_of(folder / "link"):
        return "its link"
    try:
        with gzip.open(layer / "tar-split.json.gz") as entries:
            sizes = {}
            for entry in map(json.loads, entries):
                if entry["type"] == _FILE_ENTRY:  # of two entries with one name, the later one counts
                    name = entry.get("name") or os.fsdecode(base64.b64decode(entry["name_raw"]))
                    sizes[os.path.normpath(f"/{name}")] = entry.get("size", 0)
    except (OSError, EOFError, ValueError, KeyError, zlib.error):
        return "its list of files"
    for name, size in sizes.items():
        try:
            if size and Path(f"{folder}/diff{name}").stat().st_size < size:
                return name
        except OSError:
            return name
    return None
