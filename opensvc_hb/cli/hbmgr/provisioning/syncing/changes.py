"""What must change on this node, so that it has what another one offers? Changes nothing."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Iterator, Optional

from opensvc_hb.agent.adapters.comparison.probes import has_image_content, image_id, probe
from opensvc_hb.agent.adapters.repairs import REQUIREMENT_KINDS, requirement_command
from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.cli.hbmgr.provisioning.syncing.entries import Scope, owner_ids, read_entry
from opensvc_hb.cli.hbmgr.provisioning.syncing.install import incoming_folder
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import (
    Action,
    Change,
    Comparison,
    Entry,
    FileType,
    Offer,
    SyncRequest,
)
from opensvc_hb.cli.hbmgr.provisioning.syncing.needs import Services
from opensvc_hb.cli.hbmgr.provisioning.syncing.users import with_users
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.paths import Root


def compare_offer(root: Root, node: str, request: SyncRequest) -> Comparison:
    offer = request.offer
    services = Services(root, node)
    skipped = [*offer.skipped, *services.all_mount_points()]
    accepted = list(offer.accepted)
    with contextlib.suppress(HbError):  # this node's version of the file may be missing or invalid
        accepted += services.accepted(request.service, node)
        skipped += services.skipped(request.service, node)
    finder = _ChangeFinder(offer, Scope(root, skipped, accepted))
    changes = [*finder.of_entries(), *finder.removals(), *finder.of_images()]
    return Comparison(
        changes=tuple(with_users(changes, services, request.service)),
        manual=tuple(dict.fromkeys((*_unmet_requirements(offer), *finder.manual))),
        missing_system_files=tuple(path for path in offer.system_files if not Path(path).is_file()),
        is_unfinished=incoming_folder(root, request.service).exists(),
    )


def _unmet_requirements(offer: Offer) -> Iterator[str]:
    """Yield each command once, although several files have one package."""
    commands = set()
    for fact in sorted(offer.requirements, key=lambda fact: REQUIREMENT_KINDS.index(fact.kind)):
        own_value = probe(Fact(fact.kind, fact.name))
        if not fact.value or own_value is True or own_value == fact.value:
            continue
        command = requirement_command(fact, str(own_value or ""))
        if command not in commands:
            commands.add(command)
            state = f"is {own_value} ({offer.source}: {fact.value})" if own_value else "is missing"
            yield f"{fact.kind} {fact.name} {state}: {command}"


class _ChangeFinder:
    """One offer, compared with this node."""

    def __init__(self, offer: Offer, scope: Scope) -> None:
        self._offer = offer
        self._scope = scope
        self._offered = {scope.etc / entry.path: entry for entry in offer.entries}
        self._blocked: list[str] = []  # the paths that stay as they are, with all below them
        self.manual: list[str] = []

    def _may_touch(self, path: Path) -> bool:
        if self._scope.etc in path.parents and path.suffix in SUFFIXES and not self._tree_of(path):
            return True  # no pattern accepts a difference of the service's file
        is_in_scope = self._scope.has(path) and self._scope.has(
            Path(os.path.realpath(path.parent), path.name)
        )
        return is_in_scope and not is_below(str(path), self._blocked)

    def _tree_of(self, path: Path) -> Optional[str]:
        return next((tree for tree in self._offer.trees if self._scope.etc / tree in path.parents), None)

    def _block(self, path: Path, reason: str) -> None:
        self._blocked.append(str(path))
        self.manual.append(f"{path} {reason}")

    def of_entries(self) -> Iterator[Change]:
        for path, theirs in self._offered.items():
            if theirs.type is FileType.OTHER or not self._may_touch(path):
                continue
            change = self._change(path, theirs)
            if change is None:
                continue
            if owner_ids(theirs) is None:
                self._block(path, f"needs the owner {theirs.user}:{theirs.group}: create it, and sync again")
            else:
                yield change

    def _change(self, path: Path, theirs: Entry) -> Optional[Change]:
        is_directory = theirs.type is FileType.DIRECTORY
        if (is_directory or theirs.remedy) and path.exists():  # this node may keep it behind a link
            path = _followed(path)
        ours = read_entry(path, theirs.path, theirs.remedy)
        if ours is None and theirs.remedy:
            self._block(path, f"is missing: {theirs.remedy}")
        elif ours is None:
            return Change(Action.CREATE, str(path), theirs)
        elif ours.type is not theirs.type and {ours.type, theirs.type} != {FileType.FILE, FileType.LINK}:
            self._block(
                path, f"is a {ours.type.value} ({self._offer.source}: {theirs.type.value}): move it away"
            )
        elif ours.content != theirs.content and not theirs.remedy:
            return Change(Action.REPLACE, str(path), theirs, is_newer=ours.mtime_ns > theirs.mtime_ns)
        elif (
            ours.permissions != theirs.permissions
            and ours.type is not FileType.LINK
            and self._may_touch(path)
        ):
            return Change(Action.PERMIT, str(path), theirs, former=ours.permissions)
        return None

    def removals(self) -> Iterator[Change]:
        candidates = [self._scope.etc / name for name in self._offer.absent]
        for folder in (self._scope.etc / name for name in self._offer.trees):
            if folder.is_dir():
                candidates += self._scope.walk(folder)
        for unit in self._offer.units:
            paths = paths_of_unit(unit, with_ours=False)
            candidates += [Path(path) for path in paths if is_below(path, ["/etc", "/usr/local"])]
        # On this node a link may lead to an offered file by another way.
        needed = {Path(os.path.realpath(path.parent), path.name) for path in self._offered}
        for path in dict.fromkeys(candidates):
            is_further = Path(os.path.realpath(path.parent), path.name) not in needed
            if is_further and (path.is_file() or path.is_symlink()) and self._may_touch(path):
                yield Change(Action.REMOVE, str(path), is_newer=self._may_be_new(path))

    def _may_be_new(self, path: Path) -> bool:
        """If the source has deleted a file, its directory there has changed later than the file here."""
        folder = self._offered.get(path.parent) if self._tree_of(path) else None
        return folder is None or path.lstat().st_mtime_ns >= folder.mtime_ns

    def of_images(self) -> Iterator[Change]:
        for image in self._offer.images:
            try:
                own_id = image_id(image.engine, image.name)
            except ActionError as error:
                self.manual.append(f"image {image.name} cannot be sent: {error}")
                continue
            content = self._offer.image_contents.get(image.name, "") if image.engine == "docker" else ""
            if own_id != image.id and not has_image_content(image.engine, image.name, content):
                action = Action.REPLACE if own_id else Action.CREATE
                yield Change(action, image.name, image=image, former=own_id, image_content=content)


def _followed(path: Path) -> Path:
    """Follow a link of root's. Another user's link could lead the change to any file of the node."""
    while path.is_symlink() and path.lstat().st_uid in (0, os.geteuid()):
        path = path.parent / path.readlink()
    return path
