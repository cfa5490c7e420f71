"""Asks dpkg or rpm for the package of an application, and for what else belongs to that package.

Changes nothing. Source: dpkg-query(1), rpm(8).
"""

import contextlib
import hashlib
import os
import re
import shutil
from collections.abc import Iterable, Sequence
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.managers.unit_graph import has_node_unit_name

QUERY_LIMIT_S = 60.0
DPKG_STATUS = "/var/lib/dpkg/status"
_ALGORITHM_BY_DIGITS = {32: "md5", 64: "sha256"}
_DPKG_FORMAT = "${Package}\t${source:Package}\t${Essential}\t${Provides}\t${Depends}\n"
_RPM_FORMAT = "%{NAME}\t%{SOURCERPM}\tno\t[%{PROVIDENAME},]\t[%{REQUIRENAME},]\n"
_SERVICE_FILE = re.compile(r".*/systemd/system/[^/]+\.service|/etc/init\.d/[^/]+")
_PART_SUFFIXES = ("-common", "-data", "-filesystem")


class Package(NamedTuple):
    """An installed package."""

    name: str
    source: str
    is_essential: bool
    provides: tuple[str, ...]
    depends: tuple[str, ...]


class Packages:
    """The installed packages; a node without dpkg and rpm has none. Each method may raise ActionError."""

    def __init__(self, run: Run) -> None:
        self._run = run
        self._has_dpkg = Path(DPKG_STATUS).exists()
        self._answers: dict[tuple[str, ...], list[str]] = {}  # by command line
        self._unowned: set[str] = set()  # real paths that no package has installed

    def read_ahead(self, paths: Iterable[str]) -> None:
        """Ask at once for the files in /etc among these. Most have no package, and each query is slow."""
        self.owners(path for path in paths if path.startswith("/etc/"))

    def servers(self, paths: Iterable[str]) -> list[Package]:
        """Return the packages of these files that bring a service; an interpreter or an engine is none."""
        servers = []
        for package in self._described(self.owners(paths)):
            names = [Path(file).name for file in self.files(package) if _SERVICE_FILE.fullmatch(file)]
            is_the_nodes = any(has_node_unit_name(name) for name in names if name.endswith(".service"))
            if names and not is_the_nodes and not package.is_essential:
                servers.append(package)
        return servers

    def with_parts(self, servers: Sequence[Package]) -> list[Package]:
        """Add the packages into which these were split, such as NAME-common."""
        family = list(servers)
        for package in family:  # the list grows during the loop
            known = {member.name for member in family}
            for part in self._described(sorted(set(package.depends) - known)):
                is_named_alike = _first_word(part.name) == _first_word(package.name)
                if part.source == package.source or (is_named_alike and part.name.endswith(_PART_SUFFIXES)):
                    family.append(part)
        return family

    def owners(self, paths: Iterable[str]) -> list[str]:
        """Return the names of the packages that have installed these files or directories."""
        real_paths = sorted({os.path.realpath(path) for path in paths} - self._unowned)
        unmerged = [path.removeprefix("/usr") for path in real_paths if re.match("/usr/(lib|s?bin)/", path)]
        names: list[str] = []
        for line in self._query(("-S",), ("-qf", "--qf", "%{NAME}: /\n"), [*real_paths, *unmerged]):
            listed, separator, _ = line.partition(": /")
            if separator and "diversion " not in listed:
                names += listed.split(", ")
        if not names:
            self._unowned.update(real_paths)
        return sorted(set(names))

    def is_as_shipped(self, path: str, content: bytes) -> bool:
        """Tell whether a package has put a file of settings there with this content."""
        digest = self._shipped_digests.get(path, "")
        algorithm = _ALGORITHM_BY_DIGITS.get(len(digest))
        return (
            algorithm is not None
            and hashlib.new(algorithm, content, usedforsecurity=False).hexdigest() == digest
        )

    @cached_property
    def _shipped_digests(self) -> dict[str, str]:
        if self._has_dpkg:  # its own files are read, because each round of a node may ask
            digests = dict(re.findall(r"(?m)^ (/.+) ([0-9a-f]{32})\b", text_of(DPKG_STATUS)))
            for digest, path in re.findall(r"(?m)^(\w+) +(/.+)", text_of("/var/lib/ucf/hashfile")):
                digests[path] = digest
            return digests
        listing = "\n".join(self._query((), ("-qac", "--dump"), ["*"]))
        return dict(re.findall(r"(?m)^(/.+?) \d+ \d+ ([0-9a-f]{32,}) ", listing))

    def files(self, package: Package) -> list[str]:
        return self._query(("-L",), ("-ql",), [package.name])

    def _described(self, names: Sequence[str]) -> list[Package]:
        packages = []
        for line in self._query(("-Wf", _DPKG_FORMAT), ("-q", "--qf", _RPM_FORMAT), names):
            with contextlib.suppress(ValueError):  # rpm also prints a line for a package that it lacks
                name, source, essential, provides, depends = line.split("\t")
                packages.append(Package(name, source, essential == "yes", _names(provides), _names(depends)))
        return packages

    def _query(self, for_dpkg: Sequence[str], for_rpm: Sequence[str], names: Sequence[str]) -> list[str]:
        """Return the answer's lines; both tools fail if they lack one name, but answer for the others."""
        argv = ["dpkg-query", *for_dpkg] if self._has_dpkg else ["rpm", *for_rpm]
        if not names or not shutil.which(argv[0]):
            return []
        command = (*argv, "--", *names)
        if command not in self._answers:
            self._answers[command] = self._run(list(command), QUERY_LIMIT_S).stdout.splitlines()
        return self._answers[command]


def settings_named_like(names: Iterable[str], etc: str = "/etc") -> list[str]:
    """Return the places in /etc that have the name of a package or user: /etc/bind for bind9."""
    words: set[str] = set()
    for name in names:
        words.update((name, _first_word(name), *name.split("-")))
    return sorted(f"{etc}/{entry}" for entry in names_in(etc) if entry.removesuffix(".conf") in words)


def _first_word(name: str) -> str:
    return re.split("[^a-z]", name)[0]


def _names(relations: str) -> tuple[str, ...]:
    """Return the names in a list such as `a (>= 1), b | c:any`."""
    return tuple(re.findall(r"(?:^|[,|])\s*(\w[\w.+-]*)", relations))
