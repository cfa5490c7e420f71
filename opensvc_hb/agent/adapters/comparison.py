"""One round of the comparison: describe the services that run here, and compare this node with the others.

A description is a list of facts. Most facts follow from the service's holdings, so they are the same for all
agents. Each has an origin: a resource's id, a unit, a script, or "". A node skips an origin that its own
reading of the service's file does not name. Runs in: a worker of the daemon's runner, which then exits.
"""

from __future__ import annotations

import contextlib
import glob
import grp
import hashlib
import json
import os
import pwd
import re
import shutil
import sys
from fnmatch import fnmatch
from functools import cache, partial
from itertools import islice
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, Mapping, Sequence

from opensvc_hb.agent.adapters.script_services import find_script_service
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.monitoring.resource_monitor import is_svc_busy
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.holdings import run_limited
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import excluded_paths, local_data_warnings, read_paths, service_pids
from opensvc_hb.agent.service.observation import Declared, Observer
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.managers.systemd_unit import Run, paths_of_unit
from opensvc_hb.linux.managers.unit_graph import SAMPLE_INSTANCE, UnitGraph
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.tracking.belongings import Belongings
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.strangers import tcp_listeners
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind
from opensvc_hb.parsing.printable import printable

COMPARE_LIMIT_S = 15.0
_NOT_OBSERVED = "its processes were not observed: see whether its file is valid, and its engine answers"
DIFFS_MAX = 5  # the most differences that one warning lists
FILES_MAX = 300  # the most files that are read in one directory tree
FIRST_RANDOM_PORT = 32768  # the lowest ephemeral port of the kernel
_SHELL = re.compile("(bash|dash|coreutils)[ -]")  # the versions of these packages are not compared
_IGNORED_FILE = re.compile(
    r"(~|\.(bak|swp|orig|dpkg-\w+|ucf-\w+|rpm\w+)|snakeoil\.(pem|key)|/ssh_host_[\w.]+)$"
)


def _file_head(*paths: str) -> bytes:
    """Return the size and the first megabyte of each regular file."""
    file_bytes = b""
    for path in (Path(name) for name in paths if Path(name).is_file()):
        with path.open("rb") as file:
            file_bytes += b"%d " % path.stat().st_size + file.read(1 << 20)
    return file_bytes


@cache
def _package(path: str) -> tuple[str, list[str]]:
    """Return the name and version of the package that has installed a file, and its configuration files."""
    real = os.path.realpath(path)
    package_text = ""
    if re.match("/(opt|usr/(?!local/))", real) and Path("/var/lib/dpkg/status").exists():
        for name in re.findall(r"(?m)^([^\s,]+): /", run(("dpkg-query", "-S", real, real[4:])).stdout)[:1]:
            package_text = run(("dpkg-query", "-Wf", "${Package} ${Version}\n${Conffiles}", name)).stdout
    elif shutil.which("rpm") and (cmd_result := run(("rpm", "-qf", "--qf", "%{NVR}\n", real))).status == 0:
        package_text = cmd_result.stdout + run(("rpm", "-qcf", real)).stdout
    return package_text.partition("\n")[0], re.findall(r"(?m)^ ?(/\S+)(?: \w+)?$", package_text)


def _image_id(engine: str, name: str) -> str:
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
        user, group = str(file_stat.st_uid), str(file_stat.st_gid)
        with contextlib.suppress(KeyError):
            user, group = pwd.getpwuid(file_stat.st_uid).pw_name, grp.getgrgid(file_stat.st_gid).gr_name
        return f"{user}:{group} {file_stat.st_mode & 0o7777:o}"
    return ""


def _groups_of(user: str) -> str:
    return " ".join(sorted(group.gr_name for group in grp.getgrall() if user in group.gr_mem)) or "none"


_listeners = cache(tcp_listeners)


def _port_of(socket_address: str) -> str:
    return str(int(socket_address[-4:], 16))


def _port_state(port: str) -> str:
    """Tell whether a program listens on a TCP port of all addresses, so that no other one can bind it."""
    wildcard_addrs = (address for address in _listeners().values() if address.strip("0")[0] == ":")
    return "in use" if port in map(_port_of, wildcard_addrs) else "free"


# For each kind of fact: its probe and a fix. A probe of a missing object returns false or raises KeyError.
KINDS: dict[str, tuple[Callable[[str], object], str]] = {
    "file": (_file_head, "copy it from {owner}"),
    "directory": (os.path.isdir, "copy it from {owner}"),
    "unit": (lambda it: _file_head(*paths_of_unit(it, with_ours=False)), "unmask it, or see `systemctl cat`"),
    "program": (lambda name: Path(name).is_file() and os.access(name, os.X_OK), "install it, or chmod +x"),
    "permissions of": (_permissions_text, "chown and chmod it"),
    "groups of": (_groups_of, "usermod -aG GROUP {name}"),
    "port": (_port_state, "stop the program that `ss -ltnp sport = {name}` shows"),
    "user": (lambda name: bool(pwd.getpwnam(name)), "useradd --system {name}"),
    "group": (lambda name: bool(grp.getgrnam(name)), "groupadd --system {name}"),
    "uid of": (
        lambda name: str(pwd.getpwnam(name).pw_uid),
        "usermod (or useradd) -u {value} {name}; chown its files",
    ),
    "gid of": (lambda name: str(grp.getgrnam(name).gr_gid), "groupmod (or groupadd) -g {value} {name}"),
    "package of": (lambda name: _package(name)[0], "install the same version"),
    "docker image": (partial(_image_id, "docker"), "docker pull {name}, or docker save and docker load"),
    "podman image": (partial(_image_id, "podman"), "podman pull {name}, or podman save and podman load"),
}


def probe(fact: Fact) -> object:
    with contextlib.suppress(KeyError):
        return KINDS[fact.kind][0](fact.name) if fact.value is None else fact.value
    return ""


def unit_prerequisites(unit: str, run_tool: Run) -> Iterator[Fact]:
    """Yield the programs, files and accounts without which systemd cannot start a unit; asks systemd."""
    settings = UnitGraph(run_tool).settings_of(unit)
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


def _unit_facts(unit: str, running_programs: Iterable[str]) -> list[Fact]:
    """Return a unit's prerequisites, the packages of its file and programs, and its package's settings."""
    unit_files = paths_of_unit(unit)[:1]
    is_installed = any(not path.startswith("/run/") for path in unit_files)  # units in /run are temporary
    facts = [Fact("unit", unit, must_exist=is_installed), *unit_prerequisites(unit, run)]
    paths = (*unit_files, *running_programs, *(fact.name for fact in facts if fact.kind == "program"))
    facts += [Fact("package of", it) for it in paths if _package(it)[0] and not _SHELL.match(_package(it)[0])]
    return facts + [Fact("file", path) for file in unit_files for path in _package(file)[1]]


def _process_facts(pids: Sequence[int]) -> Iterator[Fact]:
    """Yield what these processes use: programs, ports, and directories for logs."""
    programs = {path for pid in pids for path in command_line(pid)[:1]} - {sys.executable}  # skip our helpers
    for path in programs:
        if path.startswith("/") and os.access(path, os.X_OK):
            yield Fact("program", path, must_exist=True)
    for fd_link in (fd_link for pid in pids for fd_link in Path(f"/proc/{pid}/fd").glob("*")):
        with contextlib.suppress(OSError):
            open_path = str(fd_link.readlink())
            if open_path in _listeners() and int(_port_of(_listeners()[open_path])) < FIRST_RANDOM_PORT:
                yield Fact("port", _port_of(_listeners()[open_path]), "free")
            elif log_dir_match := re.match("(/var/log/(?!opensvc/)[^/]+)/", open_path):
                yield Fact("directory", log_dir_match[1])


def _log_facts(uids: Sequence[int], logs: Path = Path("/var/log")) -> Iterator[Fact]:
    """Yield the directories for logs that belong to these users; a program may open its log only briefly."""
    for entry in logs.iterdir() if any(uids) else ():
        with contextlib.suppress(FileNotFoundError):  # a log is being rotated
            owner = entry.stat().st_uid
            if owner != 0 and owner in uids and entry.is_dir():
                yield Fact("directory", str(entry))


def _permission_facts(facts: Iterable[Fact]) -> Iterator[Fact]:
    """Yield the permissions of each file, program and directory, and of the directories above them."""
    for path in (Path(fact.name) for fact in facts if fact.kind in ("file", "program", "directory")):
        yield from (Fact("permissions of", str(entry)) for entry in (path, *path.parents) if entry.name)


def guess_config_paths(units: Sequence[str], pids: Sequence[int]) -> list[str]:
    """Return the places in /etc that are named like a unit, or that the command line of a process names."""
    named = (path for pid in pids for path in re.findall(r"[ =](/etc/\S+)", " ".join(command_line(pid))))
    paths = {str(file if len(file.parts) < 5 else file.parent) for file in map(Path, named) if file.is_file()}
    return sorted(paths.union(filter(os.path.isdir, (f"/etc/{file.rpartition('.')[0]}" for file in units))))


def _files_in(path: str) -> list[str]:
    """Return the first files of a tree, without backup copies and the keys that each node generates."""
    files = (f"{folder}/{name}" for folder, _, names in os.walk(path) for name in names)
    return list(islice((it for it in files if not _IGNORED_FILE.search(os.path.realpath(it))), FILES_MAX))


def _owner_facts(top_dir: Path, uids: list[int], has_containers: bool) -> Iterator[Fact]:
    """Yield the owners of the first files of a file system. In a container, numbers have other names."""
    for path in islice(paths := [top_dir], FILES_MAX):  # the loop appends subdirectories
        with contextlib.suppress(FileNotFoundError, KeyError):  # skip a uid or gid that has no name
            st, is_folder = path.lstat(), path.is_dir() and not path.is_symlink()
            paths += map(Path, islice(glob.iglob(f"{glob.escape(str(path))}/*"), 30 * is_folder))  # noqa: PTH207 - lazy
            # Count a private directory's owner as a user: the service may run as that user only briefly.
            is_private = is_folder and top_dir in (path, path.parent) and not st.st_mode & 0o7
            is_used = st.st_uid in uids or (is_private and not has_containers)
            if st.st_uid > 0 and st.st_uid not in range(61184, 65536) and (is_used or not has_containers):
                yield Fact("uid of", pwd.getpwuid(st.st_uid).pw_name, must_match=is_used)
                if is_used:
                    yield Fact("groups of", pwd.getpwuid(st.st_uid).pw_name)
                yield Fact("gid of", grp.getgrgid(st.st_gid).gr_name)


def run_comparisons(
    loader: Loader,
    is_embedded: bool,
    applications_of: Callable[[str], Mapping[str, Belongings]],
    findings_of: Callable[[str], Sequence[Mapping[str, str]]],
) -> dict[str, Any]:
    """Do the tasks that the daemon has left in a file. A service that hangs has no result."""
    tasks, holds, secret_key = json.loads((loader.root.run / "hb.comparison").read_text())
    result: dict[str, Any] = {"running": {}, "described": {}, "checked": {}, "local": []}
    holdings_by_service = {
        name: [Holding(HoldingKind(kind), text) for kind, text in rows] for name, rows in holds.items()
    }
    observer = Observer(loader.root, holdings_by_service)

    def observe(name: str) -> list[str]:
        if find_script_service(loader.root, name) is not None:
            return []
        section = "DEFAULT" if is_embedded else "env"
        accepted = read_paths(loader.read_config(name), section, "accept_differences")
        applications = {rid: belongings.declaration for rid, belongings in applications_of(name).items()}
        return observer.observe(
            name, Declared(applications, accepted, section), partial(is_svc_busy, loader.root, name)
        )

    def run_task(task_kind: str, name: str) -> Any:
        if task_kind == "checked":
            return findings_of(name)
        holdings = holdings_by_service.get(name, [])
        try:
            if find_script_service(loader.root, name) is not None:
                return {}  # a script-driven service has no file that lists its needs
            comparison = _NodeComparison(loader, name, holdings, is_embedded, bytes.fromhex(secret_key))
            if task_kind == "described":
                owner_node, rows = tasks[task_kind][name]  # `rows` is a dict if the owner has no facts
                return rows if isinstance(rows, dict) else comparison.compare(owner_node, rows)
            warnings = local_data_warnings(loader.root, comparison.config, holdings, comparison.section)
            result["local"] += [(name, text) for text in warnings]
            return comparison.describe()
        except DRIVER_ERRORS as error:  # a driver may raise anything
            error_text = error if isinstance(error, ActionError) else format_fault(error)
            return {"unknown": f"the nodes were not compared: {loader.node}: {error_text}"}

    # Observation comes first: the guardian relies on it, and a description may take seconds.
    for name in tasks.get("running", ()):
        warnings = run_limited({name: partial(observe, name)}, COMPARE_LIMIT_S).get(name, [_NOT_OBSERVED])
        result["local"] += [(name, text) for text in warnings]
    for task_kind, names in tasks.items():
        for name in names:
            result[task_kind].update(run_limited({name: partial(run_task, task_kind, name)}, COMPARE_LIMIT_S))
    return {**result, "cpu_s": sum(os.times()[:4])}


class _NodeComparison:
    """One service on this node; `key` keeps others from guessing a file's content by its digest."""

    def __init__(self, loader: Loader, name: str, uses: Sequence[Holding], is_ours: bool, key: bytes) -> None:
        self._loader = loader
        self._held = uses
        self._digest_key = key
        self.config = loader.read_config(name)
        self.section = "DEFAULT" if is_ours else "env"
        resources = loader.service(name).members if is_ours else ()
        self._resources = [member.resource for member in resources if not (member.disable or member.optional)]
        self._scripts = [
            path for member in self._resources for _, path in member.programs() if path[0] == "/"
        ]
        self._driver_facts = {
            (member.rid, *fact[:2]): fact for member in self._resources for fact in member.facts()
        }
        self._accepted = read_paths(self.config, self.section, "accept_differences")
        self._mounts = [holding.name for holding in uses if holding.kind is HoldingKind.MOUNT_POINT]
        self._skipped_paths = [*self._mounts, *excluded_paths(self.config), str(loader.root.etc)]

    def _is_compared(self, name: str) -> bool:
        return not name.startswith("/") or not is_below(os.path.realpath(name), self._skipped_paths)

    def _is_accepted(self, name: str) -> bool:
        return is_below(name, self._accepted) or any(fnmatch(name, pattern) for pattern in self._accepted)

    def _fact_value(self, fact: Fact) -> str:
        fact_value = probe(fact)
        if fact_value and isinstance(fact_value, bytes):
            return f"#{hashlib.blake2b(fact_value, key=self._digest_key, digest_size=8).hexdigest()}"
        return "present" if fact_value is True else str(fact_value or "")[:200]

    def _config_facts(self, units: Sequence[str], pids: Sequence[int]) -> Iterator[Fact]:
        paths = read_paths(self.config, self.section, "config_paths") or guess_config_paths(units, pids)
        for path in filter(self._is_compared, (file.rstrip("/") for file in paths)):
            files = _files_in(path)
            yield from (Fact("file", file) for file in files or [path])
            yield Fact("settings in" if len(files) < FILES_MAX else "too many files in", path, "")

    def _holding_facts(self) -> Iterator[tuple[str, Fact]]:
        """Yield each fact with its origin."""
        containers = Containers([item for item in self._held if item.kind in CONTAINER_KINDS], run).existing()
        units = units_of(self._held)
        pids = service_pids(self._loader.root, self.config.svcname, self._held)
        proc_status = {pid: text_of(f"/proc/{pid}/status") for pid in pids}
        # skip the processes that run inside a container
        pids = [pid for pid in pids if not re.search(r"\nNSpid:\s+\d+\t", proc_status[pid])]
        uids = [int(uid) for pid in pids for uid in re.findall(r"\nUid:\s+(\d+)", proc_status[pid])]
        facts = [fact for path in self._mounts for fact in _owner_facts(Path(path), uids, bool(containers))]
        facts += [Fact(f"{it.engine} image", it.image, must_exist=True) for it in containers if it.is_alive]
        facts += [*self._config_facts(units, pids), *_process_facts(pids), *_log_facts(uids)]
        programs = [fact.name for fact in facts if fact.kind == "program"]
        by_origin = {"": facts, **{unit: _unit_facts(unit, programs) for unit in units}}
        by_origin.update({path: [Fact("file", path)] for path in self._scripts})
        for origin, origin_facts in by_origin.items():
            compared_facts = [fact for fact in origin_facts if self._is_compared(fact.name)]
            yield from ((origin, fact) for fact in (*compared_facts, *_permission_facts(compared_facts)))
        addresses = [item.name.partition(" ")[0] for item in self._held if item.kind is HoldingKind.ADDRESS]
        ports = [port for port in map(_port_of, _listeners().values()) if not self._is_accepted(port)]
        yield from (("drill", Fact(port, address, "")) for address in addresses for port in ports)

    def describe(self) -> list[Any]:
        """Return the facts, each after its origin; of two facts about one object, the stricter one counts."""
        pairs = sorted(self._holding_facts(), key=lambda pair: (pair[1].must_exist, pair[1].must_match))
        facts = {(fact.kind, fact.name): (origin, fact) for origin, fact in pairs}
        rows = (*facts.values(), *((key[0], fact) for key, fact in self._driver_facts.items()))
        return sorted([origin, *fact._replace(value=self._fact_value(fact))] for origin, fact in rows)

    def _differences(self, owner_node: str, rows: Sequence[Any]) -> Iterator[tuple[bool, str, str]]:
        """Yield each difference: whether it makes a start fail, the name that accepts it, and its text."""
        origins = {"", *units_of(self._held), *self._scripts, *(val.rid for val in self._resources)}
        facts = [(row[0], Fact(*row[1:7])) for row in rows if row[0] in origins]
        our_files = {path for _, fact in facts if fact.kind == "settings in" for path in _files_in(fact.name)}
        extra_files = filter(self._is_compared, sorted(our_files - {row[2] for row in rows}))
        for origin, fact in (*facts, *(("", Fact("file", path, "", "remove it")) for path in extra_files)):
            kind = fact.kind
            name = fact.name
            remote = str(fact.value)
            if kind not in (*KINDS, "settings in") and "#" not in origin:
                yield False, name, f"{kind} {name}: not compared"
                continue
            try:
                mine = self._fact_value(self._driver_facts.get((origin, kind, name), Fact(kind, name)))
            except ActionError as error:  # the probe's tool fails, so a start would fail too
                yield fact.must_exist, name, f"{kind} {name}: {error}"
                continue
            if mine == remote or (kind in ("permissions of", "address of") and not (mine and remote)):
                continue  # a missing file or name is reported elsewhere
            fix = KINDS.get(kind, ("", "make it equal"))[1].format(name=name, value=remote, owner=owner_node)
            theirs, ours = ("present" if val.startswith("#") else val or "missing" for val in (remote, mine))
            difference = "differs" if theirs == ours else f"is {ours} ({owner_node}: {theirs})"
            is_larger = kind == "sectors of" and int(mine or 0) > int(remote)
            is_error = remote and not is_larger and (fact.must_match or (fact.must_exist and not mine))
            yield bool(is_error), name, f"{kind} {name} {difference}: {fact.fix or fix}"

    def compare(self, owner: str, rows: Sequence[Any]) -> dict[str, str]:
        """Return an error for the differences that make a start fail here, and a warning for the others."""
        differences = list(self._differences(owner, rows))
        node = self._loader.node
        alarm_texts = {}
        errors = [text for is_error, _, text in differences if is_error]
        if errors:
            alarm_texts["errors"] = f"a start on {node} would fail: {'; '.join(errors)}"
        minor = [diff[1:] for diff in differences if not (diff[0] or self._is_accepted(diff[1]))]
        if minor:
            names, lines = zip(*minor[:DIFFS_MAX])
            words = " ".join(dict.fromkeys((*self._accepted, *(diff.replace(" ", "?") for diff in names))))
            alarm_texts["warnings"] = (
                f"{node} differs from {owner}: {'; '.join(lines)}{'; and more' * (len(minor) > DIFFS_MAX)}. "
                f"To accept that, write  accept_differences = {words}  into [{self.section}]"
            )
        return {kind: printable(text, 2000) for kind, text in alarm_texts.items()}
