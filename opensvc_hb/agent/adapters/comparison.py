"""Describes a service that runs here, and compares this node with the description of another node.

A description is a list of facts. Most facts follow from the service's holdings, so they are the same for all
agents. Each has an origin: a resource's id, a unit, a script, or "". A node skips an origin that its own
reading of the service's file does not name. Runs in: a worker of the daemon's runner, which then exits.
"""

from __future__ import annotations

import contextlib
import glob
import grp
import hashlib
import os
import pwd
import re
import shutil
import sys
from functools import cache, cached_property, partial
from itertools import islice
from pathlib import Path
from typing import Callable, Iterable, Iterator, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.agent.adapters.installed_names import Unchecked
from opensvc_hb.agent.adapters.repairs import advice_for, is_synced
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.exclusions import is_accepted, is_node_identity
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import excluded_paths, read_paths, service_pids
from opensvc_hb.agent.service.ports import ServicePorts
from opensvc_hb.linux.kernel_files import command_line, open_files, text_of
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.systemd_unit import Run, paths_of_unit
from opensvc_hb.linux.managers.unit_graph import SAMPLE_INSTANCE, UnitGraph
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.managers.unit_settings import UnitSettings
from opensvc_hb.linux.network.listeners import TCP, Listener, read_listeners
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.linux.tracking.data_paths import is_below, written_files
from opensvc_hb.linux.tracking.settings import guess_config_paths, login_users, server_packages
from opensvc_hb.linux.tracking.used_files import UsedFiles, is_system_file
from opensvc_hb.node.comparison_records import (
    START_FAILS,
    UNLIKE,
    DescribedFact,
    Description,
    not_compared,
)
from opensvc_hb.node.finding.checks import sync_fix
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import Holding, HoldingKind

DIFFS_MAX = 5  # the most differences that one warning lists
FILES_MAX = 300  # the most files that are read in one directory tree
_ENTRIES_MAX = 30  # the most entries of one directory whose owners are read
_DYNAMIC_UIDS = range(61184, 65536)  # systemd's DynamicUser=, and nobody
# Older releases do not know these origins, and so skip their facts.
_SYSTEM_ORIGIN = "system"
_ADDRESS_ORIGIN = "at "  # followed by the address at which a port must be free
_SHELL = re.compile("(bash|dash|coreutils)[ -]")  # the versions of these packages are not compared
IGNORED_FILE = re.compile(
    r"(~|\.(bak|swp|orig|dpkg-\w+|ucf-\w+|rpm\w+)|snakeoil\.(pem|key)|/ssh_host_[\w.]+)$"
)


def _file_head(*paths: str) -> bytes:
    """Return the size and the first megabyte of each regular file."""
    file_bytes = b""
    for path in (Path(name) for name in paths if Path(name).is_file()):
        with path.open("rb") as file:
            file_bytes += b"%d " % path.stat().st_size + file.read(1 << 20)
    return file_bytes


class _Package(NamedTuple):
    """An installed package."""

    version: str  # the name and the version; "" for a file of no package
    config_files: Sequence[str]


@cache
def _package(path: str) -> _Package:
    """Return the package that has installed a file."""
    real = os.path.realpath(path)
    package_text = ""
    if re.match("/(opt|usr/(?!local/))", real) and Path("/var/lib/dpkg/status").exists():
        for name in re.findall(r"(?m)^([^\s,]+): /", run(("dpkg-query", "-S", real, real[4:])).stdout)[:1]:
            package_text = run(("dpkg-query", "-Wf", "${Package} ${Version}\n${Conffiles}", name)).stdout
    elif shutil.which("rpm"):
        result = run(("rpm", "-qf", "--qf", "%{NVR}\n", real))
        if result.status == 0:
            package_text = result.stdout + run(("rpm", "-qcf", real)).stdout
    return _Package(package_text.partition("\n")[0], re.findall(r"(?m)^ ?(/\S+)(?: \w+)?$", package_text))


def package_version(path: str) -> str:
    return _package(path).version


def image_id(engine: str, name: str) -> str:
    result = run((engine, "images", "--quiet", "--", name))
    if result.status != 0:
        raise ActionError(f"{engine} does not answer: start it")
    if not result.stdout.strip():  # docker lists nothing for an ID, or a name that begins with docker.io/
        result = run((engine, "image", "inspect", "--format={{.Id}}", "--", name))
    return result.stdout.strip().removeprefix("sha256:")[:12]


def _permissions_text(path: str) -> str:
    """Return a file's owner, group and mode, as in "postgres:adm 640"; "" if the file is missing."""
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        file_stat = Path(path).stat()
        try:
            owners = f"{pwd.getpwuid(file_stat.st_uid).pw_name}:{grp.getgrgid(file_stat.st_gid).gr_name}"
        except KeyError:
            owners = f"{file_stat.st_uid}:{file_stat.st_gid}"
        return f"{owners} {file_stat.st_mode & 0o7777:o}"
    return ""


def _groups_of(user: str) -> str:
    return " ".join(sorted(group.gr_name for group in grp.getgrall() if user in group.gr_mem)) or "none"


@cache
def _listeners() -> dict[str, Listener]:
    return read_listeners()


# How each kind of fact is probed. For a missing object a probe returns a false value, or raises KeyError.
KINDS: Mapping[str, Callable[[str], object]] = {
    "file": _file_head,
    "directory": os.path.isdir,
    "unit": lambda name: _file_head(*paths_of_unit(name, with_ours=False)),
    "program": lambda name: Path(name).is_file() and os.access(name, os.X_OK),
    "permissions of": _permissions_text,
    "groups of": _groups_of,
    "system file": os.path.isfile,
    "user": lambda name: bool(pwd.getpwnam(name)),
    "group": lambda name: bool(grp.getgrnam(name)),
    "uid of": lambda name: str(pwd.getpwnam(name).pw_uid),
    "gid of": lambda name: str(grp.getgrnam(name).gr_gid),
    "package of": package_version,
    "docker image": partial(image_id, "docker"),
    "podman image": partial(image_id, "podman"),
}


def probe(fact: Fact) -> object:
    with contextlib.suppress(KeyError):
        return KINDS[fact.kind](fact.name) if fact.value is None else fact.value
    return ""


def unit_prerequisites(unit: str, run_tool: Run) -> Iterator[Fact]:
    """Return the programs, files and accounts without which systemd cannot start a unit; asks systemd."""
    return _prerequisites(unit, UnitGraph(run_tool).settings_of(unit))


def _prerequisites(unit: str, settings: UnitSettings) -> Iterator[Fact]:
    paths = []
    for command in settings.commands:
        if command.key == "ExecStart" or not command.is_optional:
            paths.append(("program", command.argv[0]))
    paths += [("file", file.path) for file in settings.environment_files if not file.is_optional]
    if settings.needs_folder:
        paths.append(("directory", settings.folder))
    accounts = [("user", settings.user), ("group", settings.group)]
    needed = []
    if not settings.has_own_root:
        needed += [(kind, path) for kind, path in paths if re.fullmatch(r"/(?!run/)[^*]*", path)]
    if not settings.has_dynamic_user:
        needed += [(kind, name) for kind, name in accounts if name and not name.isdigit()]
    for kind, name in needed:
        if "@." not in unit or SAMPLE_INSTANCE not in name:
            yield Fact(kind, name, must_exist=True)


def _unit_facts(unit: str, settings: UnitSettings, running_programs: Iterable[str]) -> list[Fact]:
    """Return a unit's prerequisites, the packages of its file and programs, and its package's settings."""
    unit_files = paths_of_unit(unit)[:1]
    is_installed = any(not path.startswith("/run/") for path in unit_files)  # units in /run are temporary
    facts = [Fact("unit", unit, must_exist=is_installed), *_prerequisites(unit, settings)]
    paths = (*unit_files, *running_programs, *(fact.name for fact in facts if fact.kind == "program"))
    for path in paths:
        version = _package(path).version
        if version and not _SHELL.match(version):
            facts.append(Fact("package of", path))
    for unit_file in unit_files:
        facts += [Fact("file", path) for path in _package(unit_file).config_files]
    return facts


def _process_facts(pids: Sequence[int]) -> Iterator[Fact]:
    """Yield what these processes use: programs, and directories for logs."""
    programs: set[str] = set()
    for pid in pids:
        programs.update(command_line(pid)[:1])
    for path in programs - {sys.executable}:  # skip our helpers
        if path.startswith("/") and os.access(path, os.X_OK):
            yield Fact("program", path, must_exist=True)
    for pid in pids:
        for _, path in open_files(pid):
            log_directory = re.match("(/var/log/(?!opensvc/)[^/]+)/", path)
            if log_directory:
                yield Fact("directory", log_directory[1])


def _is_installed(path: str) -> bool:
    """Tell whether a file comes from a package, and is no setting."""
    vendor_folder = re.match("/opt/[^/]+(?=/)", path)
    if vendor_folder and (os.access(path, os.X_OK) or re.search(r"\.(so|jar)\b", path)):
        return bool(_package(vendor_folder[0]).version)
    return is_system_file(path)


def _log_facts(uids: Sequence[int], logs: Path = Path("/var/log")) -> Iterator[Fact]:
    """Yield the directories for logs that belong to these users; a program may open its log only briefly."""
    if not any(uids):
        return
    for entry in logs.iterdir():
        with contextlib.suppress(FileNotFoundError):  # a log is being rotated
            owner = entry.stat().st_uid
            if owner != 0 and owner in uids and entry.is_dir():
                yield Fact("directory", str(entry))


def _permission_facts(facts: Iterable[Fact]) -> Iterator[Fact]:
    """Yield the permissions of each file, program and directory, and of the directories above them."""
    for path in (Path(fact.name) for fact in facts if fact.kind in ("file", "program", "directory")):
        yield from (Fact("permissions of", str(entry)) for entry in (path, *path.parents) if entry.name)


def _files_in(path: str) -> list[str]:
    """Return the first files of a tree, without backup copies and the keys that each node generates."""
    files = []
    for folder, _, names in os.walk(path):
        for name in names:
            if not IGNORED_FILE.search(os.path.realpath(f"{folder}/{name}")):
                files.append(f"{folder}/{name}")
            if len(files) == FILES_MAX:
                return files
    return files


def _owner_facts(top_dir: Path, uids: list[int], has_containers: bool) -> Iterator[Fact]:
    """Yield the owners of the first files of a file system. In a container, numbers have other names."""
    paths = [top_dir]
    for path in islice(paths, FILES_MAX):  # the loop appends the entries of each directory
        with contextlib.suppress(FileNotFoundError, KeyError):  # skip a uid or gid that has no name
            file_stat = path.lstat()
            is_folder = path.is_dir() and not path.is_symlink()
            if is_folder:
                entries = glob.iglob(f"{glob.escape(str(path))}/*")  # noqa: PTH207 - lazy
                paths += map(Path, islice(entries, _ENTRIES_MAX))
            uid = file_stat.st_uid
            if uid == 0 or uid in _DYNAMIC_UIDS or (has_containers and uid not in uids):
                continue
            # Count a private directory's owner as a user: the service may run as that user only briefly.
            is_private = is_folder and top_dir in (path, path.parent) and not file_stat.st_mode & 0o7
            is_used = uid in uids or is_private
            user = pwd.getpwuid(uid).pw_name
            yield Fact("uid of", user, must_match=is_used)
            if is_used:
                yield Fact("groups of", user)
            yield Fact("gid of", grp.getgrgid(file_stat.st_gid).gr_name)


def _fact_finding(theirs: DescribedFact, variant: str, prevents: bool, **facts: str) -> Finding:
    """Return the finding about one fact. Its subject is the word that `accept_differences` takes."""
    finding = START_FAILS if prevents else UNLIKE
    return finding._replace(subject=theirs.name, variant=variant).with_facts(kind=theirs.kind, **facts)


def _other_value(theirs: DescribedFact, own_value: str, owner: str) -> Finding:
    here = _shown(own_value)
    there = _shown(theirs.value)
    variant = "content" if here == there else "value"
    prevents = _prevents_start(theirs, own_value)
    return _fact_finding(
        theirs, variant, prevents, here=here, there=there, peer=owner, advice=advice_for(theirs, own_value)
    )


def _shown(value: str) -> str:
    """Return a fact's value for a person, to whom a digest means nothing."""
    return "present" if value.startswith("#") else value or "missing"


def _prevents_start(theirs: DescribedFact, own_value: str) -> bool:
    """Tell whether a value that differs from the running node's makes a start fail."""
    if not theirs.value:
        return False
    if theirs.kind == "sectors of" and int(own_value or 0) > int(theirs.value):
        return False
    return theirs.must_match or (theirs.must_exist and not own_value)


class NodeComparison:
    """One service on this node; `key` keeps others from guessing a file's content by its digest."""

    def __init__(self, loader: Loader, name: str, uses: Sequence[Holding], key: bytes) -> None:
        self._loader = loader
        self._held = uses
        self._digest_key = key
        self._graph = UnitGraph(run)
        self.config = loader.read_config(name)
        self.section = loader.settings_section
        needed = [
            member for member in loader.service(name).members if not (member.disable or member.optional)
        ]
        self._resources = [member.resource for member in needed if not isinstance(member.resource, Unchecked)]
        self._scripts: list[str] = []
        self._driver_facts: dict[tuple[str, str, str], Fact] = {}  # by origin, kind and name
        for resource in self._resources:
            self._scripts += [path for _, path in resource.programs() if path.startswith("/")]
            for fact in resource.facts():
                self._driver_facts[resource.rid, fact.kind, fact.name] = fact
        self._accepted = read_paths(self.config, self.section, "accept_differences")
        self._mounts = [holding.name for holding in uses if holding.kind is HoldingKind.MOUNT_POINT]
        self._skipped_paths = [*self._mounts, *excluded_paths(self.config), str(loader.root.etc)]

    @cached_property
    def _ports(self) -> ServicePorts:
        return ServicePorts(self._loader.root, self.config.svcname, self._held, _listeners(), run)

    def _is_compared(self, name: str) -> bool:
        return not name.startswith("/") or not is_below(os.path.realpath(name), self._skipped_paths)

    def _is_accepted(self, name: str) -> bool:
        return is_accepted(name, self._accepted)

    def _is_followed(self, path: str) -> bool:
        return self._is_compared(path) and not self._is_accepted(path) and not is_node_identity(path)

    def _fact_value(self, fact: Fact) -> str:
        fact_value = probe(fact)
        if fact_value and isinstance(fact_value, bytes):
            return f"#{hashlib.blake2b(fact_value, key=self._digest_key, digest_size=8).hexdigest()}"
        return "present" if fact_value is True else str(fact_value or "")[:200]

    def _config_facts(self, units: Sequence[str], pids: Sequence[int]) -> Iterator[Fact]:
        paths = read_paths(self.config, self.section, "config_paths")
        if not paths:
            servers = server_packages(Packages(run), units, pids) if units else []
            paths = tuple(guess_config_paths(units, pids, servers))
        for user in login_users(list(filter(self._is_compared, paths))):
            yield Fact("uid of", user)
            yield Fact("groups of", user)
        for path in filter(self._is_compared, (file.rstrip("/") for file in paths)):
            files = _files_in(path)
            yield from (Fact("file", file) for file in files or [path])
            yield Fact("settings in" if len(files) < FILES_MAX else "too many files in", path, "")

    def _general_facts(self) -> list[Fact]:
        """Return the facts that follow from the service's data, containers and processes."""
        containers = self._ports.containers
        pids = []
        uids: list[int] = []
        for pid in service_pids(self._loader.root, self.config.svcname, self._held):
            status = text_of(f"/proc/{pid}/status")
            is_in_container = re.search(r"\nNSpid:\s+\d+\t", status)
            if not is_in_container:
                pids.append(pid)
                uids += map(int, re.findall(r"\nUid:\s+(\d+)", status))
        facts: list[Fact] = []
        for mount_point in self._mounts:
            facts += _owner_facts(Path(mount_point), uids, bool(containers))
        for container in containers:
            if container.is_alive:
                facts.append(Fact(f"{container.engine} image", container.image, must_exist=True))
        config_facts = list(self._config_facts(units_of(self._held), pids))
        facts += config_facts
        facts += self._used_file_facts([fact.name for fact in config_facts if fact.kind == "file"], pids)
        facts += _process_facts(pids)
        facts += _log_facts(uids)
        return [
            fact for fact in facts if not (fact.kind == "directory" and self._is_made_at_start(fact.name))
        ]

    def _is_made_at_start(self, folder: str) -> bool:
        for unit in units_of(self._held):
            if any(is_below(made, [folder]) for made in self._graph.settings_of(unit).log_folders):
                return True
        return False

    def _used_file_facts(self, config_files: Sequence[str], pids: Sequence[int]) -> Iterator[Fact]:
        """Yield the files that the settings and the units name, and those that the processes have mapped."""
        sources = [path for path in config_files if "-available/" not in path]  # these count by their links
        for unit in units_of(self._held):
            sources += paths_of_unit(unit, with_ours=False)
            sources += [file.path for file in self._graph.settings_of(unit).environment_files]
        written = {write.path for write in recent_writes.read(self._loader.root, self.config.svcname)}
        for pid in pids:
            written.update(path for path, _ in written_files(pid))
        finder = UsedFiles(read_mounts(), self._is_followed)
        paths = finder.named_in(sources)
        paths += finder.mapped_by(pid for pid in pids if not is_our_cmd(command_line(pid)))
        read_count = 0
        for path in dict.fromkeys(paths):
            if path in written or path in config_files:
                continue
            if _is_installed(path) or read_count == FILES_MAX:
                yield Fact("system file", path)
            else:
                read_count += 1
                yield Fact("file", path)

    def _facts_by_origin(self) -> dict[str, list[Fact]]:
        general_facts = self._general_facts()
        programs = [fact.name for fact in general_facts if fact.kind == "program"]
        by_origin = {
            "": [fact for fact in general_facts if fact.kind != "system file"],
            _SYSTEM_ORIGIN: [fact for fact in general_facts if fact.kind == "system file"],
        }
        for unit in units_of(self._held):
            by_origin[unit] = _unit_facts(unit, self._graph.settings_of(unit), programs)
        for script in self._scripts:
            by_origin[script] = [Fact("file", script)]
        return by_origin

    def _holding_facts(self) -> list[DescribedFact]:
        """Return the facts that no driver gives; of two facts about one object, the stricter one counts."""
        strictest: dict[tuple[str, str], tuple[str, Fact]] = {}
        for origin, facts in self._facts_by_origin().items():
            compared = [fact for fact in facts if self._is_compared(fact.name)]
            for fact in (*compared, *_permission_facts(compared)):
                _, rival = strictest.get((fact.kind, fact.name), (origin, fact))
                if (fact.must_exist, fact.must_match) >= (rival.must_exist, rival.must_match):
                    strictest[fact.kind, fact.name] = (origin, fact)
        return [self._described(origin, fact) for origin, fact in strictest.values()]

    def _synced_script_facts(self) -> Iterator[DescribedFact]:
        """Yield the scripts beside the service's file, as in SVC.d. Their next sync may be a day away."""
        etc = os.path.realpath(self._loader.root.etc)
        for script in dict.fromkeys(self._scripts):
            if not self._is_compared(script) and is_below(os.path.realpath(script), [etc]):
                yield self._described(script, Fact("file", script))

    def _described(self, origin: str, fact: Fact) -> DescribedFact:
        value = self._fact_value(fact)
        return DescribedFact(origin, fact.kind, fact.name, value, fact.fix, fact.must_exist, fact.must_match)

    def _port_facts(self) -> Iterator[DescribedFact]:
        # Docker's driver checks the ports that its section publishes.
        has_own_check = any(resource.type_name == "container.docker" for resource in self._resources)
        for listener in self._ports.needed(with_published=not has_own_check):
            yield DescribedFact(
                _ADDRESS_ORIGIN + listener.address, "port", listener.name, "free", must_match=True
            )
            if listener.protocol == TCP:  # the form that older releases compare
                yield DescribedFact("", "port", listener.name, "free")

    def describe(self) -> Description:
        facts = self._holding_facts()
        facts += self._synced_script_facts()
        for (origin, _, _), fact in self._driver_facts.items():
            facts.append(self._described(origin, fact))
        facts += set(self._port_facts())
        endpoints = [endpoint for endpoint in self._ports.endpoints() if not self._is_accepted(endpoint.port)]
        return Description(sorted(facts), endpoints)

    def _facts_to_compare(self, described: Sequence[DescribedFact]) -> list[DescribedFact]:
        """Return the facts whose origins this node has, and one for each file that only this node has."""
        origins = {"", *units_of(self._held), *self._scripts, *(resource.rid for resource in self._resources)}
        origins.add(_SYSTEM_ORIGIN)
        facts = [
            fact for fact in described if fact.origin in origins or fact.origin.startswith(_ADDRESS_ORIGIN)
        ]
        own_files: set[str] = set()
        for fact in facts:
            if fact.kind == "settings in":
                own_files.update(_files_in(fact.name))
        for path in sorted(own_files - {fact.name for fact in described}):
            if self._is_compared(path):
                facts.append(DescribedFact("", "file", path))
        return facts

    def _port_difference(self, owner: str, theirs: DescribedFact) -> Optional[Finding]:
        """A port can be accepted, because the settings of this node may name another one."""
        address = theirs.origin.removeprefix(_ADDRESS_ORIGIN)
        if self._is_accepted(theirs.name) or not self._ports.is_taken(theirs.name, address):
            return None
        return _other_value(theirs, "in use", owner)

    def _difference(self, owner: str, theirs: DescribedFact) -> Optional[Finding]:
        kind = theirs.kind
        name = theirs.name
        is_of_driver = "#" in theirs.origin
        if kind == "port" and not is_of_driver:
            return self._port_difference(owner, theirs)
        if kind == "too many files in":
            return _fact_finding(theirs, "large-tree", prevents=False, count=str(FILES_MAX))
        if kind not in (*KINDS, "settings in") and not is_of_driver:
            return _fact_finding(theirs, "unread", prevents=False, reason="not compared")
        own_fact = self._driver_facts.get((theirs.origin, kind, name), Fact(kind, name))
        try:
            own_value = self._fact_value(own_fact)
        except ActionError as error:  # the probe's tool fails, so a start would fail too
            return _fact_finding(theirs, "unread", prevents=theirs.must_exist, reason=str(error))
        if own_value == theirs.value:
            return None
        if kind in ("permissions of", "address of") and not (own_value and theirs.value):
            return None  # a missing file or name is reported elsewhere
        finding = _other_value(theirs, own_value, owner)
        return finding._replace(fix=sync_fix(self.config.svcname)) if is_synced(theirs) else finding

    def differences(self, owner: str, description: Description) -> Iterator[Finding]:
        """Yield a finding for each fact that differs here. Only a harmless one can be accepted."""
        for fact in self._facts_to_compare(description.facts):
            difference = self._difference(owner, fact)
            if difference is not None and (difference.prevents or not self._is_accepted(fact.name)):
                yield difference

    def compare(self, owner: str, description: Description) -> list[Finding]:
        """Return the differences as one finding for each level."""
        differences = list(self.differences(owner, description))
        errors = [difference for difference in differences if difference.prevents]
        failing = {error.subject for error in errors}
        warnings = [difference for difference in differences if difference.subject not in failing]
        findings = []
        if errors:
            causes = "; ".join(dict.fromkeys(error.cause for error in errors))
            findings.append(self._joined(START_FAILS, errors).with_facts(peer=owner, causes=causes))
        if warnings:
            findings.append(self._joined_warnings(owner, warnings))
        if description.failure:
            findings.append(not_compared(description.failure))
        return findings

    def _joined(self, kind: Finding, differences: Sequence[Finding]) -> Finding:
        fix = next((difference.fix for difference in differences if difference.fix), None)
        return kind._replace(subject=self._loader.node, fix=fix, variant="sync" if fix else "")

    def _joined_warnings(self, owner: str, warnings: Sequence[Finding]) -> Finding:
        shown = warnings[:DIFFS_MAX]
        causes = "; ".join(warning.cause for warning in shown)
        if len(warnings) > DIFFS_MAX:
            causes += "; and more"
        # An accepted tree would be neither compared nor sent any more.
        patterns = [warning.subject.replace(" ", "?") for warning in shown if warning.variant != "large-tree"]
        accepted = " ".join(dict.fromkeys((*self._accepted, *patterns))) if patterns else ""
        finding = self._joined(UNLIKE, warnings)
        return finding.with_facts(peer=owner, causes=causes, accepted=accepted, section=self.section)
