"""Lists the facts that describe a running service. Most follow from its holdings, whatever its agent is."""

import hashlib
import os
import re
from collections.abc import Iterator, Sequence
from functools import cache, cached_property
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.adapters.comparison.probes import image_content, probe
from opensvc_hb.agent.adapters.comparison.sources import (
    is_installed,
    log_facts,
    owner_facts,
    permission_facts,
    process_facts,
    unit_facts,
)
from opensvc_hb.agent.adapters.comparison.stacks import (
    read_only_paths,
    stack_fact,
)
from opensvc_hb.agent.adapters.installed_names import Unchecked
from opensvc_hb.agent.resource import Fact
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.jobs import job_facts
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import excluded_paths, is_accepted, read_paths, service_pids
from opensvc_hb.agent.service.ports import ServicePorts
from opensvc_hb.linux.containers.declared import is_one_off
from opensvc_hb.linux.containers.node_engine import ENGINE
from opensvc_hb.linux.containers.stack import Stack
from opensvc_hb.linux.kernel_files import command_line, names_in, text_of
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.network.hosts_file import HOSTS, further_names
from opensvc_hb.linux.network.listeners import Listener, read_listeners
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.linux.tracking.certbot import renewal_state
from opensvc_hb.linux.tracking.data_paths import contains, is_below, is_node_folder, written_files
from opensvc_hb.linux.tracking.file_trees import FILES_MAX, files_in, holds_settings, is_node_identity
from opensvc_hb.linux.tracking.settings import (
    find_settings,
    login_users,
    settings_texts,
)
from opensvc_hb.linux.tracking.used_files import SHARED_KEY_FOLDER, UsedFiles, may_be_setting
from opensvc_hb.node.comparison_records import (
    DescribedFact,
    Description,
)
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import Holding, HoldingKind

SYSTEM_ORIGIN = "system"
ADDRESS_ORIGIN = "at "  # followed by the address at which a port must be free
CONTENT_ORIGIN = "image content"  # its facts have a digest of the image, and only excuse a different ID
JOB_ORIGIN = "#jobs"  # like the ID of a resource, so that its facts may bring their own values
REST_ORIGIN = "rest"  # its facts are the further entries of a directory from which single files are sent
REST_MAX = 10  # the most such entries of one directory
TREE_KINDS = ("settings in", "too many files in")


class _Found(NamedTuple):
    """Facts, by who has chosen their objects."""

    known: list[Fact]  # root has
    guessed: list[Fact]  # another user may have, by a file or a process; these are compared, and never sent


@cache
def _listeners() -> dict[str, Listener]:
    return read_listeners()


class ServiceFacts:
    """One service on this node; `key` keeps others from guessing a file's content by its digest."""

    def __init__(
        self, loader: Loader, name: str, uses: Sequence[Holding], key: bytes, packages: Packages | None = None
    ) -> None:
        self._loader = loader
        self._held = uses
        self._digest_key = key
        self._graph = loader.unit_graph
        self._packages = packages or Packages(run)
        self.config = loader.read_config(name)
        self.section = loader.settings_section
        self.service = loader.service(name)
        needed = [member for member in self.service.members if not (member.disable or member.optional)]
        self._resources = [member.resource for member in needed if not isinstance(member.resource, Unchecked)]
        self._scripts: list[str] = []
        self._driver_facts: dict[tuple[str, str, str], Fact] = {}  # by origin, kind and name
        for resource in self._resources:
            self._scripts += [path for _, path in resource.programs() if path.startswith("/")]
            for fact in resource.facts():
                self._driver_facts[resource.rid, fact.kind, fact.name] = fact
        for fact in job_facts(loader.root.top, name):
            self._driver_facts[JOB_ORIGIN, fact.kind, fact.name] = fact
        self._accepted = read_paths(self.config, self.section, "accept_differences")
        self._mounts = [holding.name for holding in uses if holding.kind is HoldingKind.MOUNT_POINT]
        self._skipped_paths = [*self._mounts, *excluded_paths(self.config), str(loader.root.etc)]

    @cached_property
    def _ports(self) -> ServicePorts:
        return ServicePorts(self._loader.root, self.config.svcname, self._held, _listeners(), run)

    @cached_property
    def stacks(self) -> list[Stack]:
        """The descriptions of the service's compose projects."""
        return [stack for stack in (resource.stack() for resource in self._resources) if stack is not None]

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

    def _config_paths(self, pids: Sequence[int]) -> tuple[list[str], list[str]]:
        """Return the paths of the settings, and separately those that only another user's process shows."""
        units = units_of(self._held)
        stated = read_paths(self.config, self.section, "config_paths")
        found = find_settings(self._graph, self._packages, units, pids)

        def is_further(path: str) -> bool:
            """If the file names a part of a directory, only that part counts."""
            return not is_below(path, stated) and not contains(path, stated)

        return [*stated, *filter(is_further, found.by_root)], list(filter(is_further, found.by_users))

    def _tree_facts(self, paths: Sequence[str]) -> Iterator[Fact]:
        for path in filter(self._is_compared, (file.rstrip("/") for file in paths)):
            files = files_in(path, self._is_compared)
            yield from (Fact("file", file) for file in files or [path])
            yield Fact("settings in" if len(files) < FILES_MAX else "too many files in", path, "")

    @cached_property
    def _read_only_paths(self) -> list[str]:
        paths = read_only_paths(self.stacks, ENGINE in self._held, self._skipped_paths)
        return list(filter(self._is_followed, paths))

    def _read_only_facts(self) -> Iterator[Fact]:
        for path in self._read_only_paths:
            if holds_settings(path) or (ENGINE in self._held and is_below(path, ["/etc"])):
                yield from self._tree_facts([path])
            else:
                yield Fact("directory" if Path(path).is_dir() else "system file", path)

    def _general_facts(self) -> _Found:
        """Return the facts that follow from the service's data, containers and processes."""
        containers = self._ports.containers
        pids = []
        root_pids = []
        uids: list[int] = []
        for pid in service_pids(self._loader.root, self.config.svcname, self._held):
            status = text_of(f"/proc/{pid}/status")
            is_in_container = re.search(r"\nNSpid:\s+\d+\t", status)
            if not is_in_container:
                real_uids = list(map(int, re.findall(r"\nUid:\s+(\d+)", status)))
                pids.append(pid)
                uids += real_uids
                if real_uids in ([0], [os.geteuid()]):
                    root_pids.append(pid)
        facts: list[Fact] = []
        for mount_point in self._mounts:
            facts += owner_facts(Path(mount_point), uids, bool(containers))
        for container in () if ENGINE in self._held else containers:  # the engine's images move with it
            if container.is_alive and not is_one_off(container):
                facts.append(Fact(f"{container.engine} image", container.image, must_exist=True))
        for stack in self.stacks:
            facts += (Fact("docker image", image, must_exist=True) for image in stack.images)
        facts += log_facts(uids)
        found = self._path_facts(pids, root_pids)
        return _Found(
            self._without_made_folders([*facts, *found.known]), self._without_made_folders(found.guessed)
        )

    def _path_facts(self, pids: Sequence[int], root_pids: Sequence[int]) -> _Found:
        """Return the facts of the settings, of the files that these name, and of what the processes use."""
        user_pids = [pid for pid in pids if pid not in root_pids]
        paths, guessed_paths = self._config_paths(pids)
        settings = _Found(
            [*self._tree_facts(paths), *self._read_only_facts()], [*self._tree_facts(guessed_paths)]
        )
        known = [*settings.known, *self._named_facts(paths)]
        for user in login_users(list(filter(self._is_compared, [*paths, *guessed_paths]))):
            known += [Fact("uid of", user), Fact("groups of", user)]
        used = self._used_file_facts(settings, root_pids, user_pids)
        state_paths = renewal_state(fact.name for fact in used.known if self._is_followed(fact.name))
        if state_paths:  # these name further files, such as the credentials for a DNS provider
            settings.known.extend(self._tree_facts(state_paths))
            known += self._tree_facts(state_paths)
            used = self._used_file_facts(settings, root_pids, user_pids)
        return _Found(
            known=[*known, *used.known, *process_facts(root_pids)],
            guessed=[*settings.guessed, *used.guessed, *process_facts(user_pids)],
        )

    def _named_facts(self, config_paths: Sequence[str]) -> Iterator[Fact]:
        """Yield the names of the hosts file and the directories that the settings use, as a new site does."""
        files = [fact.name for fact in self._tree_facts(config_paths) if fact.kind == "file"]
        texts = settings_texts(file for file in files if self._is_followed(file) and Path(file).is_file())
        text = "\n".join(text for file, text in texts if "-available/" not in file)
        words = set(re.findall(r"[\w.-]+", text.lower()))
        for name in further_names(HOSTS, self.config.nodes):
            if name in words:
                yield Fact("host name", name, fix=f"add its line to {HOSTS}")
        for folder in UsedFiles(read_mounts(), self._is_followed).data_folders_in(text):
            if not contains(folder, self._skipped_paths):
                remedy = "hbmgr move-data" if self._mounts else "a section [sync#N]"
                yield Fact("content of", folder, fix=f"the settings name it: let it move by {remedy}")

    def _without_made_folders(self, facts: Sequence[Fact]) -> list[Fact]:
        return [
            fact for fact in facts if not (fact.kind == "directory" and self._is_made_at_start(fact.name))
        ]

    def _is_made_at_start(self, folder: str) -> bool:
        log_folders = (self._graph.settings_of(unit).log_folders for unit in units_of(self._held))
        return any(is_below(made, [folder]) for made in chain.from_iterable(log_folders))

    def _used_file_facts(
        self, settings: _Found, root_pids: Sequence[int], user_pids: Sequence[int]
    ) -> _Found:
        """Return the files that the settings and the units name, and those that the processes have mapped."""
        config_files = [fact.name for fact in settings.known if fact.kind == "file"]
        sources = [path for path in config_files if "-available/" not in path]  # these count by their links
        for unit in units_of(self._held):
            sources += paths_of_unit(unit, with_ours=False)
            sources += [file.path for file in self._graph.settings_of(unit).environment_files]
        left_out = {write.path for write in recent_writes.read(self._loader.root, self.config.svcname)}
        left_out.update(config_files)
        for pid in (*root_pids, *user_pids):
            left_out.update(path for path, _ in written_files(pid))
        finder = UsedFiles(read_mounts(), self._is_followed)
        named = finder.named_in(sources, [fact.name for fact in settings.guessed if fact.kind == "file"])
        known_paths = [*named.by_root, *finder.mapped_by(_without_ours(root_pids))]
        guessed_paths = [*named.by_users, *finder.mapped_by(_without_ours(user_pids))]
        found = _Found([], [])
        read_count = 0
        for path in dict.fromkeys((*known_paths, *guessed_paths)):
            if path in left_out:
                continue
            facts = found.known if path in known_paths else found.guessed
            if is_installed(path) or read_count == FILES_MAX:
                facts.append(Fact("system file", path))
            else:
                read_count += 1
                facts.append(Fact("file", path))
        return found

    def _facts_by_origin(self, general_facts: Sequence[Fact]) -> dict[str, list[Fact]]:
        programs = [fact.name for fact in general_facts if fact.kind == "program"]
        by_origin = {
            "": [fact for fact in general_facts if fact.kind != "system file"],
            SYSTEM_ORIGIN: [fact for fact in general_facts if fact.kind == "system file"],
        }
        for unit in units_of(self._held):
            by_origin[unit] = unit_facts(unit, self._graph.settings_of(unit), programs)
        for script in self._scripts:
            by_origin[script] = [Fact("file", script)]
        return by_origin

    def _guesses(self, general: _Found) -> frozenset[tuple[str, str]]:
        """Return the kind and the name of each fact whose object only another user than root has named."""
        if not general.guessed:
            return frozenset()
        known = list(chain(self._driver_facts.values(), *self._facts_by_origin(general.known).values()))
        files = {fact.name for fact in known if fact.kind in ("file", "program")}
        trees = [fact.name for fact in known if fact.kind in TREE_KINDS]
        guessed = [fact for fact in general.guessed if not is_below(fact.name, trees)]
        guessed = [fact for fact in guessed if fact.kind in TREE_KINDS or fact.name not in files]
        return frozenset(_keys(guessed) - _keys(known))

    def _holding_facts(self, general: _Found) -> list[DescribedFact]:
        """Return the facts that no driver gives; of two facts about one object, the stricter one counts."""
        strictest: dict[tuple[str, str], tuple[str, Fact]] = {}
        for origin, facts in self._facts_by_origin([*general.known, *general.guessed]).items():
            compared = [fact for fact in facts if self._is_compared(fact.name)]
            for fact in (*compared, *permission_facts(compared)):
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

    def _rest_facts(self, known: Sequence[Fact]) -> Iterator[DescribedFact]:
        """Yield what a sync leaves out of the directories that it would create on a node."""
        names = {fact.name for fact in known}
        trees = [fact.name for fact in known if fact.kind in TREE_KINDS]
        folders = {str(Path(fact.name).parent) for fact in known if fact.kind == "file"}
        for folder in sorted(filter(self._is_followed, folders)):
            if is_node_folder(folder) or SHARED_KEY_FOLDER.fullmatch(folder) or is_below(folder, trees):
                continue
            entries = [f"{folder}/{name}" for name in sorted(names_in(folder))[:FILES_MAX]]
            rest = [path for path in entries if path not in names and not contains(path, names)]
            rest = [path for path in rest if self._is_followed(path) and may_be_setting(path)]
            advice = f"sync sends only a part of {folder}; add that directory to config_paths"
            for path in rest[:REST_MAX]:
                yield self._described(REST_ORIGIN, Fact("needed path", path, fix=advice))

    def _described(self, origin: str, fact: Fact) -> DescribedFact:
        value = self._fact_value(fact)
        return DescribedFact(origin, fact.kind, fact.name, value, fact.fix, fact.must_exist, fact.must_match)

    def _port_facts(self) -> Iterator[DescribedFact]:
        has_own_check = any(resource.checks_published_ports for resource in self._resources)
        for listener in self._ports.needed(with_published=not has_own_check):
            yield DescribedFact(
                ADDRESS_ORIGIN + listener.address, "port", listener.name, "free", must_match=True
            )

    def unreached_ports(self) -> list[Finding]:
        return list(self._ports.unreached(self._accepted, self.section))

    def describe(self) -> Description:
        general = self._general_facts()
        facts = self._holding_facts(general)
        facts += self._synced_script_facts()
        facts += self._rest_facts(general.known)
        for (origin, _, _), fact in self._driver_facts.items():
            facts.append(self._described(origin, fact))
        facts += set(self._port_facts())
        facts += map(stack_fact, self.stacks)
        for name in {fact.name for fact in facts if fact.kind == "docker image" and fact.value}:
            content = image_content("docker", name)
            if content is not None:
                facts.append(DescribedFact(CONTENT_ORIGIN, "image content", name, content))
        endpoints = [endpoint for endpoint in self._ports.endpoints() if not self._is_accepted(endpoint.port)]
        return Description(sorted(facts), endpoints, guesses=self._guesses(general))


def _keys(facts: Sequence[Fact]) -> set[tuple[str, str]]:
    return {(fact.kind, fact.name) for fact in (*facts, *permission_facts(facts))}


def _without_ours(pids: Sequence[int]) -> list[int]:
    return [pid for pid in pids if not is_our_cmd(command_line(pid))]
