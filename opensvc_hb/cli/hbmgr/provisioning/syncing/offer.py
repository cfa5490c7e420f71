"""What can this node give another one of a service? Its facts become paths, images and requirements."""

from __future__ import annotations

import grp
import os
import pwd
from dataclasses import replace
from pathlib import Path

from opensvc_hb.agent.adapters.comparison.facts import CONTENT_ORIGIN
from opensvc_hb.agent.adapters.comparison.probes import image_id, package_version
from opensvc_hb.agent.adapters.repairs import ENGINE_BY_KIND, REQUIREMENT_KINDS, package_command
from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.agent.sync.apply_changes import has_unapplied_changes
from opensvc_hb.cli.hbmgr.provisioning.syncing.entries import Scope, is_real_directory, read_entry
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import Entry, FileType, Image, Offer, SyncRequest
from opensvc_hb.cli.hbmgr.provisioning.syncing.needs import Services
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.comparison_records import DescribedFact
from opensvc_hb.node.paths import Root

TREE_KINDS = ("settings in", "too many files in")
_LINKS_MAX = 40  # as in the kernel
_PACKAGE_FOLDERS = ("/usr", "/opt", "/bin", "/sbin", "/lib", "/lib64")


def make_offer(root: Root, node: str, request: SyncRequest) -> Offer:
    svcname = request.service
    services = Services(root, node, request.text)
    skipped = (*services.skipped(svcname, node), *services.skipped(svcname, request.node))
    skipped += tuple(services.all_mount_points())
    accepted = services.accepted(svcname, request.node)
    collector = _Collector(root, Scope(root, skipped, accepted))
    for fact in services.facts(svcname, request.node):
        collector.add_fact(fact._replace(kind="file") if fact.name in request.further_files else fact)
    notes = []
    if not request.text:
        collector.add_service_files(Path(services.loader.file(svcname).path))
        if services.is_embedded and has_unapplied_changes(services.loader, svcname):
            apply = f"svcmgr -s {svcname} syncnodes --force"
            notes.append(
                f"{svcname} still runs with its former resources; to change them, on {node}: {apply}"
            )
    return replace(collector.offer(), source=node, skipped=skipped, accepted=accepted, notes=tuple(notes))


class _Collector:
    """The growing lists of one offer."""

    def __init__(self, root: Root, scope: Scope) -> None:
        self._etc = root.etc
        self._scope = scope
        self._entries: dict[Path, Entry] = {}
        self._trees: list[str] = []
        self._needed_folders: set[Path] = set()
        self._units: list[str] = []
        self._system_files: list[str] = []
        self._absent: list[str] = []
        self._images: dict[tuple[str, str], Image] = {}
        self._image_contents: dict[str, str] = {}
        self._requirements: list[DescribedFact] = []

    def offer(self) -> Offer:
        return Offer(
            entries=tuple(map(self._offered_entry, self._entries)),
            trees=tuple(self._trees),
            units=tuple(self._units),
            system_files=tuple(self._system_files),
            absent=tuple(self._absent),
            images=tuple(image for image in self._images.values() if image.id),
            image_contents=self._image_contents,
            requirements=(*self._requirements, *self._owner_facts()),
        )

    def _offered_entry(self, path: Path) -> Entry:
        """If a service needs a directory, a copy without its files would only hide that they are missing."""
        entry = self._entries[path]
        if entry.type is not FileType.DIRECTORY or is_below(entry.path, ["/var/log", *self._trees]):
            return entry
        if all(path / name in self._entries for name in names_in(path)):
            return entry
        if path in self._needed_folders:
            return replace(entry, remedy="add it to config_paths, or move it to the service's disk")
        return replace(entry, is_partial=True)

    def add_fact(self, fact: DescribedFact) -> None:
        if fact.origin == CONTENT_ORIGIN:
            self._image_contents[fact.name] = fact.value
        elif fact.kind in ENGINE_BY_KIND:
            engine = ENGINE_BY_KIND[fact.kind]
            self._images[engine, fact.name] = Image(engine, fact.name, image_id(engine, fact.name))
        elif fact.kind in REQUIREMENT_KINDS:
            self._requirements.append(fact)
        elif fact.kind == "system file":
            self._system_files.append(fact.name)
        elif fact.kind == "unit":
            self._add_unit(fact.name)
        elif fact.name.startswith("/") and self._scope.has(Path(fact.name)):
            self._add_path_fact(fact, Path(fact.name))

    def add_service_files(self, file: Path) -> None:
        """Add its scripts and then its file, so that a daemon which reads the file finds the scripts."""
        file = file.parent.resolve() / file.name
        for folder in map(file.with_suffix, (".dir", ".d")):
            if is_real_directory(folder):
                self._add_tree(folder)
            else:
                self._add(folder)
        self._add(file)
        self._record(file)  # even if a pattern of `accept_differences` matches it
        for other in map(file.with_suffix, SUFFIXES):
            if not os.path.lexists(other):
                self._absent.append(self._scope.portable(other))

    def _add_path_fact(self, fact: DescribedFact, path: Path) -> None:
        if fact.kind in TREE_KINDS:
            self._add_tree(path)
        elif fact.kind in ("file", "program", "directory"):
            self._add(path)
        is_setting = fact.kind == "file" and not fact.must_exist and fact.origin != fact.name
        if is_setting and not os.path.lexists(path):  # the last copy of a script is never removed
            self._absent.append(self._scope.portable(path))

    def _add_unit(self, unit: str) -> None:
        paths = paths_of_unit(unit, with_ours=False)
        for path in paths:
            self._add(Path(path))
        if paths:
            self._units.append(unit)

    def _add_tree(self, path: Path) -> None:
        self._add(path)
        folder = Path(os.path.realpath(path))
        if folder in self._entries and folder.is_dir():
            self._trees.append(self._scope.portable(folder))
            for entry in self._scope.walk(folder):
                self._add(entry)

    def _add(self, path: Path) -> None:
        """Add a path with each directory and link on the way to it, as far as they are in the scope."""
        if not is_below(str(path), ["/usr/local", "/opt", *self._trees]) and _package_remedy(path):
            path = path.resolve()  # its package makes the links
        position = Path("/")
        if self._etc in path.parents:
            position = self._scope.etc
            path = path.relative_to(self._etc)
        parts = list(path.parts)
        links_left = _LINKS_MAX
        while parts and links_left:
            step = Path(os.path.normpath(position / parts.pop(0)))
            if step.name and not (self._scope.has(step) and self._record(step)):
                return
            if step.is_symlink():
                parts[:0] = step.readlink().parts
                links_left -= 1
            else:
                position = step
        if position.is_dir():
            self._needed_folders.add(position)

    def _record(self, path: Path) -> bool:
        """Note one path, and tell whether it exists."""
        if path not in self._entries:
            remedy = "" if path.is_symlink() else _package_remedy(path)
            entry = read_entry(path, self._scope.portable(path), remedy)
            if entry is None:
                return False
            self._entries[path] = entry
        return True

    def _owner_facts(self) -> list[DescribedFact]:
        """Return the accounts of the entries. They must exist, but their numbers may differ."""
        facts = set()
        for entry in self._entries.values():
            if not entry.group.isdigit():
                facts.add(DescribedFact("", "group", entry.group, str(grp.getgrnam(entry.group).gr_gid)))
            if not entry.user.isdigit():
                facts.add(DescribedFact("", "user", entry.user, str(pwd.getpwnam(entry.user).pw_uid)))
        return sorted(facts)


def _package_remedy(path: Path) -> str:
    """Return the command that installs a package's file; "" for a setting, or a file of no package."""
    if not (is_below(str(path), _PACKAGE_FOLDERS) and path.is_file()):
        return ""
    version = package_version(str(path))
    return package_command(version, again=True) if version else ""
