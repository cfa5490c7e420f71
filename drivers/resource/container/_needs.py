"""Lists what each node must have for docker's containers: facts for the comparison, and a start's guard.

Docker makes an empty directory in place of a missing source of a bind mount. A database would then begin with
nothing. So such a container is kept from starting with the engine.
"""

import contextlib
import ipaddress
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import Fact, HoldingKind, ResourceContext, read_mounts
from opensvc_hb.linux.containers.stored_containers import Bind, StoredContainer
from opensvc_hb.linux.network.addresses import all_records, read_network
from opensvc_hb.linux.tracking.data_paths import DataFinder, is_below
from opensvc_hb.linux.tracking.file_trees import holds_settings
from opensvc_hb.linux.tracking.outside_needs import ContainerPaths, comparable_parts
from opensvc_hb.linux.tracking.settings import small_text

from .._path_mounts import fs_mounts, locate

# A start of the engine makes these, or a boot empties them; so does a cleaner of logs and caches.
_MADE_ANEW = re.compile(r"/(var/)?(tmp|log|cache)(/|$)|/dev/shm(/|$)|/(var/)?run/(docker|containerd)")
_GONE_AFTER_BOOT = re.compile(r"/(var/)?run/")
ENGINE_INTERFACE = re.compile(r"docker0|br-[0-9a-f]{12}")
# Where the link that stands for a missing path leads. Nobody can make a directory there.
_NOWHERE = "/proc/missing-on-this-node/opensvc-hb-keeps-docker-from-creating-it"
# Compose resolves `env_file`, `extends` and `include`, and does not tell which files it has read for them.
# With a colon after it, a path is the source of a mount.
_FILE_ELSEWHERE = re.compile(
    r"""(?<![^\s"'\[,])(\.\./[^\s"',:\]]+|/[^\s"',:\]]*\.(?:env|ya?ml))(?![^\s"',\]])"""
)
_COMMENT = re.compile(r"(?m)(^|\s)#.*")


def files_elsewhere(context: ResourceContext, compose_file: str, folder: str) -> Iterator[str]:
    """Yield the further files that a compose file names outside the service's disk."""
    for name in _FILE_ELSEWHERE.findall(_COMMENT.sub("", small_text(Path(compose_file)) or "")):
        path = os.path.normpath(Path(folder, name))
        if os.path.isfile(path) and not locate(context, path).mount_points:  # noqa: PTH113 - any text
            yield path


def compose_facts(context: ResourceContext, containers: Sequence[StoredContainer]) -> Iterator[Fact]:
    """Yield those files for all stacks. Docker starts a container without them, but compose does not."""
    folder_by_file: dict[str, str] = {}
    for stored in containers:
        if stored.stack_folder is not None:
            folder_by_file.update(dict.fromkeys(stored.stack_files, stored.stack_folder))
    for file, folder in folder_by_file.items():
        for path in files_elsewhere(context, file, folder):
            yield Fact("file", path, fix=f"{file} needs it")


def path_facts(context: ResourceContext, containers: Sequence[StoredContainer]) -> Iterator[Fact]:
    """Yield the paths outside the service's disk that must exist; data and compared paths are left out."""
    mount_points = [os.path.realpath(mnt) for _, mnt in fs_mounts(context.service_resources())]
    node_paths = [os.path.realpath(path) for path in context.default("node_paths") or ()]
    finder = DataFinder(read_mounts(), [*mount_points, *node_paths])
    paths = ContainerPaths(containers, finder, context.run)

    def has_other_check(bind: Bind, container_name: str) -> bool:
        path = os.path.realpath(bind.source)
        is_data = any(paths.places_of(bind, container_name))
        return is_data or (comparable_parts(bind.source, finder) == [bind.source] and holds_settings(path))

    for stored in containers:
        for bind in stored.binds if stored.is_deployed else ():
            path = os.path.realpath(bind.source)
            is_on_disk = is_below(bind.source, mount_points) and is_below(path, mount_points)
            if is_on_disk or bind.source in missing_sources(stored):  # a missing one is this node's alarm
                continue
            if is_below(path, mount_points):
                yield Fact("target of", bind.source, fix=f"{stored.name} mounts it: make the same link")
                continue
            if not _MADE_ANEW.match(path) and not has_other_check(bind, stored.name):
                name = path if is_below(bind.source, mount_points) else bind.source
                yield _path_fact(bind._replace(source=name), stored.name, is_below(path, node_paths))


def _path_fact(bind: Bind, container_name: str, is_nodes_own: bool) -> Fact:
    if is_nodes_own and bind.is_written:
        return Fact("needed path", bind.source, fix=f"{container_name} does not start without it: create it")
    return Fact("mounted path", bind.source, fix=f"{container_name} mounts it: copy or mount it there")


def hardware_facts(context: ResourceContext, containers: Sequence[StoredContainer]) -> Iterator[Fact]:
    for stored in filter(lambda each: each.is_deployed, containers):
        for device in stored.devices:
            advice = f"{stored.name} does not start without it: connect it to each node"
            yield Fact("device", device, fix=advice)
        for address in stored.addresses:
            if _is_nodes_own(context, address):
                advice = f"{stored.name} publishes a port there: name the service's address, or none"
                yield Fact("own address", address, fix=advice)


def _is_nodes_own(context: ResourceContext, text: str) -> bool:
    address = ipaddress.ip_address(text)
    if address.is_unspecified or address.is_loopback:
        return False
    of_services = {str(record.address) for record in all_records(context.runtime)}
    for resource in context.service_resources():
        holdings = resource.holds() if resource.group == "ip" else ()
        of_services.update(held.address for held in holdings if held.kind is HoldingKind.ADDRESS)
    interfaces = [entry.interface for entry in read_network().entries_of(address)]
    return str(address) not in of_services and not any(map(ENGINE_INTERFACE.fullmatch, interfaces))


def missing_sources(stored: StoredContainer) -> list[str]:
    """Return the sources of a container's mounts that this node lacks, and that may have had data."""
    sources = [bind.source for bind in stored.binds]
    lasting = [path for path in sources if not (_MADE_ANEW.match(path) or _GONE_AFTER_BOOT.match(path))]
    return [path for path in lasting if not os.path.exists(path)]  # noqa: PTH110 - any error means missing


def missing_text(stored: StoredContainer, paths: Sequence[str]) -> str:
    problem = f"the container {stored.name} is not started, because this node lacks {' and '.join(paths)}"
    return f"{problem}: put that there, and only then run  {shlex.join(['docker', 'start', stored.name])}"


@contextlib.contextmanager
def without_empty_folders(containers: Sequence[StoredContainer]) -> Iterator[None]:
    """Within the block, docker fails to make each missing source, because a link to nowhere is in its way."""
    links = set()
    try:
        for stored in containers:
            for source in map(Path, missing_sources(stored)):
                first_missing = next(
                    path for path in (*reversed(source.parents), source) if not path.exists()
                )
                if not first_missing.is_symlink():  # a killed start may have left the link
                    with contextlib.suppress(OSError):  # docker cannot make a directory there either
                        first_missing.symlink_to(_NOWHERE)
                links.add(first_missing)
        yield
    finally:
        for link in links:
            if link.is_symlink() and str(link.readlink()) == _NOWHERE:
                link.unlink()
