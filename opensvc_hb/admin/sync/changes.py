"""Lists what must change on this node, so that it has what another one offers. Changes nothing."""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.admin.host.units import other_units
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.sync.entries import Scope, owner_ids, read_entry
from opensvc_hb.admin.sync.install import incoming_folder
from opensvc_hb.admin.sync.messages import Action, Change, Comparison, Doubt, Entry, FileType, Offer
from opensvc_hb.admin.sync.needs import Services
from opensvc_hb.agent.adapters.comparison.ages import has_never_run
from opensvc_hb.agent.adapters.comparison.facts import TREE_KINDS
from opensvc_hb.agent.adapters.comparison.node_addresses import AddressLine
from opensvc_hb.agent.adapters.comparison.probes import has_image_content, image_created_ns, image_id, probe
from opensvc_hb.agent.adapters.repairs import ENGINE_BY_KIND, REQUIREMENT_KINDS, requirement_command
from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.agent.run_tool import run
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.clients import DockerClient, client_of
from opensvc_hb.linux.kernel_files import command_line, open_files, text_of
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.process.table import list_processes, with_ancestors, with_descendants
from opensvc_hb.linux.safe_paths import UnsafeLink, real_path
from opensvc_hb.linux.tracking import settings
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.file_trees import files_in, holds_settings
from opensvc_hb.linux.tracking.last_equal import (
    MISSING,
    LastEqual,
    Newer,
    has_changed,
    image_name,
    is_of_new_node,
    newer_of,
    read_last_equal,
)
from opensvc_hb.node.finding.checks import fetch_fix
from opensvc_hb.node.paths import Root


class _Use(NamedTuple):
    """The paths and images of one service or program."""

    user: str
    names: frozenset[str]
    trees: frozenset[str] = frozenset()

    def covers(self, change: Change) -> bool:
        return change.name in self.names or is_below(change.name, self.trees)


def with_users(changes: Sequence[Change], services: Services, svcname: str) -> Iterator[Change]:
    """Name the users of each thing that exists here and would change."""
    if all(change.action is Action.CREATE for change in changes):
        yield from changes
        return
    of_services = list(_uses_of_services(services, svcname))
    of_programs = [*_uses_of_processes(), *_uses_of_units()]
    for change in changes:
        if change.action is Action.CREATE:
            yield change
            continue
        others = tuple(use.user for use in of_services if use.covers(change))
        programs = [use.user for use in of_programs if use.covers(change)]
        if change.image is not None:
            names = client_of(change.image.engine, run).containers_of_image(change.former)
            programs = [f"container {name}" for name in names]
        yield replace(change, services=others, programs=tuple(dict.fromkeys(programs)))


def _with_targets(names: Iterable[str]) -> frozenset[str]:
    unique = frozenset(names)
    return unique.union(os.path.realpath(name) for name in unique if name.startswith("/"))


def _uses_of_services(services: Services, own_svcname: str) -> Iterator[_Use]:
    for svcname in services.names:
        if svcname == own_svcname:
            continue
        with contextlib.suppress(HbError):  # if a service with an invalid file runs, its processes count
            facts = services.facts(svcname, services.loader.node, with_guesses=True)
            names = [fact.name for fact in facts if fact.kind in ("file", "program", *ENGINE_BY_KIND)]
            for fact in facts:
                if fact.kind == "unit":
                    names += paths_of_unit(fact.name)
            trees = [fact.name for fact in facts if fact.kind in TREE_KINDS]
            yield _Use(svcname, _with_targets(names), _with_targets(trees))


def _uses_of_processes() -> Iterator[_Use]:
    """Leave out the shell of this command, and our runner, whose checks read the files all the time."""
    processes = list_processes()
    runners = [
        pid for pid in processes if any(word.startswith("opensvc_hb.runner") for word in command_line(pid))
    ]
    ours = with_ancestors(os.getpid()).union(with_descendants(runners, processes))
    for pid, process in processes.items():
        if pid not in ours:
            names = {path for _, path in open_files(pid)}
            names.update(re.findall(r"(?m) (/.*)$", text_of(f"/proc/{pid}/maps")))
            names.update(settings.paths_in(" ".join(command_line(pid))))
            yield _Use(f"the program {process.name}", frozenset(names))


def _uses_of_units() -> Iterator[_Use]:
    """A server reads its settings and certificates at its start, and does not keep them open."""
    for unit, pids in other_units(()).items():
        trees = settings.guess_config_paths([unit], pids, ())
        names = paths_of_unit(unit)
        for _, text in settings.settings_texts(trees):
            names += filter(os.path.isfile, settings.paths_in(text))
        yield _Use(unit, _with_targets(names), _with_targets(trees))


@request("service sync compare")
def compare_offer(root: Root, node: str, service: str, offer: Offer) -> Comparison:
    """Tell what an offer would change on the receiving node."""
    services = Services(root, node)
    skipped = [*offer.skipped, *services.all_mount_points()]
    accepted = list(offer.accepted)
    with contextlib.suppress(HbError):  # this node's version of the file may be missing or invalid
        accepted += services.accepted(service, node)
        skipped += services.skipped(service, node)
    is_unused = has_never_run(services.loader, service)
    finder = _ChangeFinder(
        offer, Scope(root, skipped, accepted), read_last_equal(root, offer.source), is_unused
    )
    changes = [*finder.of_entries(), *finder.removals(), *finder.of_images()]
    manual = [*_unmet_requirements(offer), *finder.manual]
    for tree, paths in finder.kept.items():
        files = paths[0] if len(paths) == 1 else f"{len(paths)} files in {tree}"
        fetch = fetch_fix(service, node).line
        manual.append(
            f"{offer.source} lacks {files}. Sync does not remove that; delete it yourself, or: {fetch}"
        )
    return Comparison(
        changes=tuple(with_users(changes, services, service)),
        manual=tuple(dict.fromkeys(manual)),
        missing_system_files=tuple(path for path in offer.system_files if not Path(path).is_file()),
        is_unfinished=incoming_folder(root, service).exists(),
        kept=tuple(chain.from_iterable(finder.kept.values())),
        equal=finder.equal(),
        libraries=tuple(finder.libraries),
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


class _Version(NamedTuple):
    """One node's file or image."""

    version: str
    written_ns: int | None


class _ChangeFinder:
    """One offer, compared with this node."""

    def __init__(self, offer: Offer, scope: Scope, last_equal: LastEqual, is_unused: bool) -> None:
        self._is_unused = is_unused  # whether this node has never run the service
        self._offer = offer
        self._records = [last_equal, offer.last_equal]
        self._scope = scope
        self._offered = {scope.etc / entry.path: entry for entry in offer.entries}
        self._blocked: list[str] = []  # the paths that stay as they are, with all below them
        self._leading_to_files: set[Path] = set()  # the directories with an offered file or link below them
        for path, entry in self._offered.items():
            if entry.type is not FileType.DIRECTORY:
                self._leading_to_files.update(path.parents)
        self._equal_versions: dict[str, str] = {}
        self._differing: list[str] = []  # the portable names of the paths whose contents differ
        self.manual: list[str] = []
        self.libraries: list[str] = []
        self.kept: dict[Path, list[str]] = {}  # by tree, the files that the source lacks, and that stay

    def _may_touch(self, path: Path) -> bool:
        if self._scope.etc in path.parents and path.suffix in SUFFIXES and not self._tree_of(path):
            return True  # no pattern accepts a difference of the service's file
        is_in_scope = self._scope.has(path) and self._scope.has(_in_real_folder(path))
        return is_in_scope and not is_below(str(path), self._blocked)

    def _tree_of(self, path: Path) -> str | None:
        return next((tree for tree in self._trees if self._scope.etc / tree in path.parents), None)

    @property
    def _trees(self) -> tuple[str, ...]:
        return (*self._offer.trees, *self._offer.guarded_trees)

    def _block(self, path: Path, reason: str) -> None:
        self._blocked.append(str(path))
        self._differing.append(self._scope.portable(path))
        self.manual.append(f"{path} {reason}")

    def of_entries(self) -> Iterator[Change]:
        for path, theirs in self._offered.items():
            if theirs.type is FileType.OTHER or not self._may_touch(path):
                continue
            try:
                change = self._change(path, theirs)
            except UnsafeLink as error:
                self._block(path, f"stays: {error}")
                continue
            if change is None:
                continue
            if owner_ids(theirs) is None:
                self._block(path, f"needs the owner {theirs.user}:{theirs.group}: create it, and sync again")
            elif change.needs_content:
                lines = (line for line in self._offer.address_lines if line.path == theirs.path)
                yield replace(change, address_line=next(filter(AddressLine.is_foreign, lines), None))
            else:
                yield change

    def _change(self, path: Path, theirs: Entry) -> Change | None:
        is_directory = theirs.type is FileType.DIRECTORY
        is_without_files = is_directory and path not in self._leading_to_files and not theirs.remedy
        if (is_directory or theirs.remedy) and path.exists():  # this node may keep it behind a link
            path = real_path(path)
        ours = read_entry(path, theirs.path, theirs.remedy)
        if ours is None and theirs.remedy:
            self._block(path, f"is missing: {theirs.remedy}")
        elif ours is None:
            self._differing.append(theirs.path)
            return Change(Action.CREATE, str(path), theirs, record_name=theirs.path, found_version=MISSING)
        elif ours.type is not theirs.type and {ours.type, theirs.type} != {FileType.FILE, FileType.LINK}:
            self._block(path, self._other_type(ours, theirs, is_without_files))
        elif ours.version != theirs.version and not theirs.remedy:
            self._differing.append(theirs.path)
            change = Change(
                Action.REPLACE, str(path), theirs, record_name=theirs.path, found_version=ours.version
            )
            doubt = self._doubt(
                theirs.path, _Version(theirs.version, theirs.mtime_ns), _Version(ours.version, ours.mtime_ns)
            )
            return replace(change, doubt=doubt or (Doubt.EMPTY_SOURCE if theirs.is_empty_file else None))
        else:
            if theirs.version:
                self._equal_versions[theirs.path] = theirs.version
            # Docker makes a missing directory, with root as the owner.
            is_stand_in = is_without_files and not theirs.is_partial and self._has_files_of_a_tree(path)
            is_permitted = ours.permissions == theirs.permissions or ours.type is FileType.LINK
            if not (is_permitted or is_stand_in) and self._may_touch(path):
                return Change(Action.PERMIT, str(path), theirs, former=ours.permissions)
        return None

    def _other_type(self, ours: Entry, theirs: Entry, is_without_files: bool) -> str:
        source = self._offer.source
        if is_without_files and ours.type is FileType.FILE:  # docker makes a directory for a missing file
            return f"is a file, but an empty directory on {source}: if it is needed, put a copy in its place"
        return f"is a {ours.type.value} ({source}: {theirs.type.value}): move it away"

    def _has_files_of_a_tree(self, folder: Path) -> bool:
        trees = (self._scope.etc / tree for tree in self._offer.guarded_trees)
        return any(is_below(str(tree), [str(folder)]) and files_in(str(tree)) for tree in trees)

    def _is_reinstalled(self, name: str) -> bool:
        """Tell whether only the source remembers that both nodes were equal."""
        own_record, source_record = self._records
        was_equal = has_changed([source_record], name, MISSING) is not None
        return was_equal and is_of_new_node(self._is_unused, own_record, name)

    def _doubt(self, name: str, theirs: _Version, ours: _Version) -> Doubt | None:
        if self._is_reinstalled(name):
            return None
        is_changed_there = has_changed(self._records, name, theirs.version)
        is_changed_here = has_changed(self._records, name, ours.version)
        newer = newer_of(is_changed_there, is_changed_here, theirs.written_ns, ours.written_ns)
        return {Newer.RECEIVER: Doubt.NEWER, Newer.UNKNOWN: Doubt.UNKNOWN}.get(newer)

    def removals(self) -> Iterator[Change]:
        # On this node a link may lead to an offered file by another way.
        seen = {_in_real_folder(path) for path in self._offered}
        for path, tree in self._candidates():
            is_file = path.is_file() or path.is_symlink()
            if _in_real_folder(path) in seen or not (is_file and self._may_touch(path)):
                continue
            seen.add(_in_real_folder(path))
            try:
                change = self._removal(path, tree)
            except UnsafeLink as error:
                self._block(error.link, f"stays: {error}")
                continue
            if change is not None:
                yield change

    def _candidates(self) -> Iterator[tuple[Path, str | None]]:
        """Yield the paths that the source may lack, each with its tree; the stricter rule comes first."""
        for name in self._offer.absent:
            yield self._scope.etc / name, None
        for tree in (*self._offer.guarded_trees, *self._offer.trees):
            folder = self._scope.etc / tree
            if not (folder.is_dir() and self._may_touch(folder)):
                continue
            if tree in self._offer.guarded_trees and not holds_settings(str(folder)):
                self.libraries.append(str(folder))
                self._block(
                    folder, f"has far more files than on {self._offer.source}: --fetch-from adds them"
                )
            else:
                yield from ((path, tree) for path in self._scope.walk(folder))
        for unit in self._offer.units:
            for name in paths_of_unit(unit, with_ours=False):
                if is_below(name, ["/etc", "/usr/local"]):
                    yield Path(name), None

    def _removal(self, path: Path, tree: str | None) -> Change | None:
        name = self._scope.portable(path)
        ours = read_entry(path, name)
        if ours is None:
            return None
        self._differing.append(name)
        is_changed = has_changed(self._records, name, ours.version)
        if tree is not None and tree in self._offer.guarded_trees:
            folder = self._scope.etc / tree
            if is_changed is not False or folder not in self._leading_to_files:
                self.kept.setdefault(folder, []).append(str(path))
                return None
        is_deleted_there = self._is_provably_older(path, ours) if is_changed is None else not is_changed
        is_deleted_there = is_deleted_there or self._is_reinstalled(name)
        doubt = None if is_deleted_there and name not in self._offer.absent else Doubt.ONLY_THERE
        return Change(Action.REMOVE, str(path), doubt=doubt, record_name=name, found_version=ours.version)

    def _is_provably_older(self, path: Path, ours: Entry) -> bool:
        """If the source has deleted a file, its directory there has changed later than the file here."""
        tree = self._tree_of(path)
        if tree is None or path.parent not in self._offered:
            return False
        # An empty directory may be a stand-in. A link has no content to lose, and is often the only entry
        # of its directory, as in sites-enabled.
        must_have_files = self._scope.etc / tree if ours.type is FileType.LINK else path.parent
        if must_have_files not in self._leading_to_files:
            return False
        return ours.mtime_ns < self._offered[path.parent].mtime_ns

    def of_images(self) -> Iterator[Change]:
        for image in self._offer.images:
            try:
                own_id = image_id(image.engine, image.name)
            except ActionError as error:
                self.manual.append(f"image {image.name} cannot be sent: {error}")
                continue
            name = image_name(image.engine, image.name)
            content = (
                self._offer.image_contents.get(image.name, "") if image.engine == DockerClient.engine else ""
            )
            if own_id == image.id or has_image_content(image.engine, image.name, content):
                self._equal_versions[name] = own_id
                continue
            change = Change(Action.CREATE, image.name, image=image, image_content=content, record_name=name)
            if own_id:
                theirs = _Version(image.id, self._offer.images_created_ns.get(image.name))
                ours = _Version(own_id, image_created_ns(image.engine, image.name))
                doubt = self._doubt(name, theirs, ours)
                change = replace(change, action=Action.REPLACE, former=own_id, doubt=doubt)
            yield change

    def equal(self) -> LastEqual:
        """Return what the other methods have found equal."""
        trees = []
        for tree in self._trees:
            is_compared = self._may_touch(self._scope.etc / tree)
            if is_compared and not any(is_below(name, [tree]) for name in self._differing):
                trees.append(tree)
        return LastEqual(self._equal_versions, tuple(trees))


def _in_real_folder(path: Path) -> Path:
    return Path(os.path.realpath(path.parent), path.name)
