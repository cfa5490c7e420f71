"""Finds how this node differs from the running node's description of a service."""

import contextlib
import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

from opensvc_hb.agent.adapters.comparison.ages import AGED_KINDS, Ages, has_never_run, latest_change_ns
from opensvc_hb.agent.adapters.comparison.facts import (
    ADDRESS_ORIGIN,
    CONTENT_ORIGIN,
    JOB_ORIGIN,
    REST_ORIGIN,
    SYSTEM_ORIGIN,
    ServiceFacts,
)
from opensvc_hb.agent.adapters.comparison.node_addresses import AddressLine, address_lines
from opensvc_hb.agent.adapters.comparison.probes import KINDS, has_image_content
from opensvc_hb.agent.adapters.comparison.stacks import described_stacks, stack_obstacles
from opensvc_hb.agent.adapters.comparison.untried import Reader, script_readers, unit_reader, untried_note
from opensvc_hb.agent.adapters.repairs import advice_for, in_order_of_repair, is_synced
from opensvc_hb.agent.config.late_writes import has_shared_disk
from opensvc_hb.agent.config.own_disks import has_disk_on_each_node, is_always_on, proven_own
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.safe_paths import UnsafeLink, real_path
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.linux.tracking.certbot import renewal_state
from opensvc_hb.linux.tracking.data_paths import contains, is_below
from opensvc_hb.linux.tracking.file_trees import FILES_MAX, files_in, holds_settings
from opensvc_hb.linux.tracking.last_equal import Newer, file_name, remember
from opensvc_hb.linux.tracking.settings import find_settings
from opensvc_hb.linux.tracking.used_files import is_certificate
from opensvc_hb.node.atomic_file import WriteError
from opensvc_hb.node.comparison_records import (
    START_FAILS,
    UNLIKE,
    Age,
    DescribedFact,
    Description,
    not_compared,
)
from opensvc_hb.node.finding.catalog.phrases import BY_FETCH
from opensvc_hb.node.finding.checks import fetch_fix, sync_fix
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import HoldingKind, addresses_of, names_of
from opensvc_hb.node.tried_disks import write_comparison

DIFFS_MAX = 5  # the most differences that one warning lists
_DISK_IDENTITY_KINDS = ("UUID of", "sectors of")
_OWN_FILE_ORIGIN = "own file"  # its facts are only remembered; their names are relative to `etc/opensvc`
_NODE_ADDRESS_ORIGIN = "node address"  # the value of each of its facts is an `AddressLine`
_GUESS_ADVICE = "a user of the service can choose this path, so sync sends it only if config_paths names it"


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


def _tree_with_further_file(theirs: DescribedFact, description: Description) -> str:
    """Return the innermost compared tree around a file that the running node lacks; else ""."""
    if theirs.kind != "file" or theirs.value:
        return ""
    trees = [fact.name for fact in description.facts if fact.kind == "settings in"]
    return max((tree for tree in trees if is_below(theirs.name, [tree])), default="")


def _is_empty(tree: str, description: Description) -> bool:
    return not any(
        fact.kind == "file" and fact.value and is_below(fact.name, [tree]) for fact in description.facts
    )


def _missing_rest(described: Sequence[DescribedFact]) -> Iterator[DescribedFact]:
    """Yield the rest of each directory that has only what a sync has sent; any other one is the node's."""
    sent = {fact.name for fact in described if fact.origin != REST_ORIGIN}
    for fact in described:
        if fact.origin == REST_ORIGIN:
            folder = Path(fact.name).parent
            entries = [f"{folder}/{name}" for name in names_in(folder)]
            if entries and all(path in sent or contains(path, sent) for path in entries):
                yield fact


def _foreign_lines(description: Description) -> dict[str, AddressLine]:
    """Return by file a line that would be wrong on this node, whether a sync has brought it or not."""
    facts = [fact for fact in description.facts if fact.origin == _NODE_ADDRESS_ORIGIN]
    lines = [AddressLine(*json.loads(fact.value)[: len(AddressLine._fields)]) for fact in facts]
    return {line.path: line for line in lines if line.is_foreign()}


def _unfollowed_link(path: str) -> UnsafeLink | None:
    try:
        real_path(path)
    except OSError as error:
        return error if isinstance(error, UnsafeLink) else None
    return None


class NodeComparison(ServiceFacts):
    """One service on this node, which can also be compared with another node's description."""

    def describe(self) -> Description:
        """Add what lets another node tell which version is the newer one."""
        description = super().describe()
        ages = Ages(self._loader.root, [node for node in self.config.nodes if node != self._loader.node])
        by_key = {}
        for fact in description.facts:
            if fact.kind in AGED_KINDS and fact.value:
                by_key[fact.kind, fact.name] = ages.age(fact)
            elif fact.kind == "settings in":  # a removal changes the time of its directory
                folders = {Path(file).parent for file in files_in(fact.name, self._is_compared)}
                by_key[fact.kind, fact.name] = Age(latest_change_ns([Path(fact.name), *folders]))
        facts = [*description.facts, *self._own_file_facts(), *self._address_facts(description)]
        return replace(description, facts=facts, ages=by_key, note=self._untried_note(description))

    def _settings_files(self, description: Description) -> list[str]:
        """A renewed certificate is no new setting, and some programs write their own settings."""
        files = {fact.name for fact in description.facts if fact.kind == "file" and fact.value}
        renewal_paths = renewal_state(files)
        files -= {write.path for write in recent_writes.read(self._loader.root, self.config.svcname)}
        files = {file for file in files if not (is_certificate(file) or is_below(file, renewal_paths))}
        return sorted(file for file in files if self._is_followed(file) and "-available/" not in file)

    def _address_facts(self, description: Description) -> Iterator[DescribedFact]:
        files = self._settings_files(description)
        for unit in units_of(self._held):
            files += paths_of_unit(unit, with_ours=False)
        for line in address_lines(self._loader.root, files, addresses_of(self._held)):
            if not self._is_accepted(line.address):
                yield DescribedFact(_NODE_ADDRESS_ORIGIN, "address in", line.path, json.dumps(line))

    def _untried_note(self, description: Description) -> str:
        """Only settings count: a program reads the further files that these name at any time."""
        trees = [fact.name for fact in description.facts if fact.kind == "settings in"]
        files = [file for file in self._settings_files(description) if is_below(file, trees)]
        if not files:
            return ""
        units = [unit for unit in units_of(self._held) if unit.endswith(".service") and "@." not in unit]
        readers = []
        for unit in units:
            places = find_settings(self._graph, self._packages, [unit], ()).by_root if units[1:] else ()
            readers.append(unit_reader(self._graph.properties_of(unit), unit, places))
        script_rids = names_of(self._held, HoldingKind.LAUNCHER)
        readers += script_readers(str(self._loader.root.run), self.config.svcname, script_rids)
        readers += [Reader(container.started_at) for container in self._ports.containers]
        return untried_note(self.config.svcname, self._loader.node, files, readers)

    def _own_file_facts(self) -> Iterator[DescribedFact]:
        """Yield the service's file and scripts. Other commands than `hbmgr sync` also make them equal."""
        etc = self._loader.root.etc.resolve()
        file = Path(self.config.file.path)
        paths = [str(file), *files_in(str(file.with_suffix(".dir"))), *files_in(str(file.with_suffix(".d")))]
        for path in dict.fromkeys(map(os.path.realpath, paths)):
            fact = self._described(_OWN_FILE_ORIGIN, Fact("file", path))
            yield fact._replace(name=file_name(etc, Path(path)))

    def _facts_to_compare(self, described: Sequence[DescribedFact]) -> list[DescribedFact]:
        """Return the facts whose origins this node has, and one for each file that only this node has."""
        origins = {"", *units_of(self._held), *self._scripts, *(resource.rid for resource in self._resources)}
        origins.update((SYSTEM_ORIGIN, JOB_ORIGIN))
        facts = [
            fact for fact in described if fact.origin in origins or fact.origin.startswith(ADDRESS_ORIGIN)
        ]
        own_files: set[str] = set()
        for fact in facts:
            if fact.kind == "settings in" and not self._is_library(fact.name):
                own_files.update(files_in(fact.name, self._is_compared))
        for path in sorted(own_files - {fact.name for fact in described}):
            if self._is_compared(path):
                facts.append(DescribedFact("", "file", path))
        described_jobs = {fact.name for fact in described if fact.origin == JOB_ORIGIN}
        for (origin, kind, name), own in self._driver_facts.items():
            if (origin, kind) == (JOB_ORIGIN, "job") and described and name not in described_jobs:
                facts.append(DescribedFact(origin, kind, name, fix=own.fix))
        return [*facts, *_missing_rest(described)]

    def _is_library(self, tree: str) -> bool:
        """Tell whether containers read a directory that is too large on this node to hold settings."""
        return tree in self._read_only_paths and not holds_settings(tree)

    def _port_difference(self, owner: str, theirs: DescribedFact) -> Finding | None:
        """A port can be accepted, because the settings of this node may name another one."""
        address = theirs.origin.removeprefix(ADDRESS_ORIGIN)
        if self._is_accepted(theirs.name) or not self._ports.is_taken(theirs.name, address):
            return None
        return _other_value(theirs, "in use", owner)

    def _difference(self, owner: str, theirs: DescribedFact) -> Finding | None:
        kind = theirs.kind
        name = theirs.name
        is_of_driver = "#" in theirs.origin
        if kind == "port" and not is_of_driver:
            return self._port_difference(owner, theirs)
        if kind == "too many files in":
            return _fact_finding(theirs, "large-tree", prevents=False, count=str(FILES_MAX))
        if kind == "settings in" and self._is_library(name):
            advice = "a fetch adds the missing files"
            library = theirs._replace(kind="directory")
            return _fact_finding(
                library, "value", False, here="large", there="small", peer=owner, advice=advice
            )._replace(fix=fetch_fix(self.config.svcname, self._loader.node))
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
        contents = {fact.name: fact.value for fact in description.facts if fact.origin == CONTENT_ORIGIN}
        ages = Ages(self._loader.root, [owner])
        facts = in_order_of_repair(self._facts_to_compare(description.facts))
        equal_versions = self._equal_own_files(description, ages)
        differing_files = []
        foreign_lines = _foreign_lines(description)
        for line in foreign_lines.values():
            yield UNLIKE._replace(subject=line.address, variant="address").with_facts(
                line=str(line.number), file=line.path, peer=owner, advice=line.advice
            )
        for fact in facts:
            versions = ages.versions(fact)  # read first, so that a later edit cannot count as equal
            if fact.kind in _DISK_IDENTITY_KINDS and self._may_have_other_disk(fact.name):
                self._notice_shared_disk(fact)
                continue
            difference = self._difference(owner, fact)
            if difference is None or (
                fact.kind == "docker image"
                and has_image_content("docker", fact.name, contents.get(fact.name, ""))
            ):
                equal_versions.update(versions)
            elif difference.prevents or not self._is_accepted(fact.name):
                if fact.kind in ("file", "settings in"):
                    differing_files.append(fact.name)
                if fact.kind != "file" or fact.name not in foreign_lines or difference.prevents:
                    yield self._advised(difference, fact, description, ages, owner)
        trees = [fact.name for fact in facts if fact.kind == "settings in"]
        trees = [tree for tree in trees if not any(is_below(file, [tree]) for file in differing_files)]
        with contextlib.suppress(HbError, OSError):  # a disk that cannot be written has its own alarm
            remember(self._loader.root, owner, ages.equal(equal_versions, trees, self._is_followed))
        for difference in self._stack_differences(owner, description):
            if difference.prevents or not self._is_accepted(difference.subject):
                yield difference

    def _may_have_other_disk(self, rid: str) -> bool:
        return has_disk_on_each_node(self.config, rid) or is_always_on(self.config, rid)

    def _notice_shared_disk(self, theirs: DescribedFact) -> None:
        """If the own disks were replaced by a shared one, its protection begins again."""
        own = self._driver_facts.get((theirs.origin, theirs.kind, theirs.name))
        is_same = own is not None and theirs.kind == "UUID of" and self._fact_value(own) == theirs.value
        var = self._loader.root.var
        proven = proven_own(var, self.config) if is_same and theirs.value else []
        # Next to a shared volume group, the fact has the UUIDs of that group.
        if theirs.name in proven and not has_shared_disk(self.config, proven):
            write_comparison(var, self.config.svcname, {})
            self._loader.ask_daemon({"request": "reload"})

    def _equal_own_files(self, description: Description, ages: Ages) -> dict[str, str]:
        equal: dict[str, str] = {}
        for fact in description.facts:
            if fact.origin == _OWN_FILE_ORIGIN:
                versions = ages.versions(fact)
                if self._fact_value(Fact("file", str(self._loader.root.etc / fact.name))) == fact.value:
                    equal.update(versions)
        return equal

    def _advised(
        self, difference: Finding, theirs: DescribedFact, description: Description, ages: Ages, owner: str
    ) -> Finding:
        """Change the advice of a difference that a plain sync would not end."""
        if difference.fix is None:
            return difference
        tree = _tree_with_further_file(theirs, description)
        if not description.guesses.isdisjoint([(theirs.kind, theirs.name), ("settings in", tree)]):
            return difference.with_facts(advice=_GUESS_ADVICE)._replace(fix=None)
        link = _unfollowed_link(theirs.name) if theirs.name.startswith("/") else None
        if link is not None:
            return difference.with_facts(advice=f"{link}; add its target to config_paths")
        if theirs.kind not in AGED_KINDS or difference.facts["here"] == "missing":
            return difference
        if ages.is_of_new_node(theirs, owner, self._has_never_run):
            return difference
        node = self._loader.node
        fetched = difference._replace(fix=fetch_fix(self.config.svcname, node))
        if not theirs.value:
            return difference if self._is_deleted_there(theirs, description, ages, owner) else fetched
        age = description.ages.get((theirs.kind, theirs.name), Age())
        newer = ages.newer(theirs, age, node, owner)
        if newer is Newer.RECEIVER:
            return fetched.with_facts(advice=f"it is newer on {node}")
        if newer is Newer.UNKNOWN and age.has_changed.get(node):
            return difference.with_facts(advice="both nodes have changed it")
        return difference

    @cached_property
    def _has_never_run(self) -> bool:
        return has_never_run(self._loader, self.config.svcname)

    def _is_deleted_there(
        self, theirs: DescribedFact, description: Description, ages: Ages, owner: str
    ) -> bool:
        """Tell whether the running node may have deleted what it lacks, so that a sync would remove it."""
        tree = _tree_with_further_file(theirs, description)
        is_needed = theirs.kind != "file" or theirs.must_exist or theirs.name in self._scripts
        if is_needed or (tree and _is_empty(tree, description)):
            return False
        age = description.ages.get(("settings in", tree), Age())
        if not tree or tree in self._read_only_paths:  # here only a record proves it
            age = Age(written_ns=0)
        return ages.newer(theirs, age, self._loader.node, owner) is not Newer.RECEIVER

    def _stack_differences(self, owner: str, description: Description) -> Iterator[Finding]:
        """Keep the running node's descriptions of the stacks, and yield what a start here could not make."""
        kept_stacks = KeptStacks(str(self._loader.root.var))
        projects = names_of(self._held, HoldingKind.PROJECT)
        stacks = [stack for stack in described_stacks(description) if stack.project in projects]
        for stack in stacks:
            try:
                kept_stacks.keep(stack)
            except (OSError, WriteError) as error:
                theirs = DescribedFact("", "description of", stack.project)
                yield _fact_finding(theirs, "unread", prevents=False, reason=str(error))
        for obstacle in stack_obstacles(stacks, kept_stacks, self._mounts):
            yield _other_value(obstacle.theirs, obstacle.own_value, owner)

    def compare(self, owner: str, description: Description) -> list[Finding]:
        """Return the differences as one finding for each level."""
        differences = list(self.differences(owner, description))
        errors = [difference for difference in differences if difference.prevents]
        failing = {error.subject for error in errors}
        warnings = [difference for difference in differences if difference.subject not in failing]
        warnings = list({warning.cause: warning for warning in warnings}.values())  # of two origins
        findings = []
        if errors:
            causes = "; ".join(dict.fromkeys(error.cause for error in errors))
            findings.append(self._joined(START_FAILS, errors).with_facts(peer=owner, causes=causes))
        if warnings:
            findings.append(self._joined_warnings(owner, warnings))
        if description.failure:
            findings.append(not_compared(description.failure))
        return [self._with_fetch_words(finding, owner) for finding in findings]

    def _with_fetch_words(self, finding: Finding, owner: str) -> Finding:
        node = self._loader.node
        if finding.fix != fetch_fix(self.config.svcname, node):
            return finding
        return finding._replace(quoted=finding.cause + BY_FETCH.format(peer=owner, subject=node))

    def _joined(self, kind: Finding, differences: Sequence[Finding]) -> Finding:
        """A fetch comes first: a plain sync would only ask whether to replace the newer versions."""
        fixes = [difference.fix for difference in differences]
        node = self._loader.node
        svcname = self.config.svcname
        for variant, fix in (("", fetch_fix(svcname, node)), ("sync", sync_fix(svcname))):
            if fix in fixes:
                return kind._replace(subject=node, fix=fix, variant=variant)
        return kind._replace(subject=node)

    def _joined_warnings(self, owner: str, warnings: Sequence[Finding]) -> Finding:
        fetch = fetch_fix(self.config.svcname, self._loader.node)
        shown = sorted(warnings, key=lambda warning: warning.fix != fetch)[:DIFFS_MAX]
        causes = "; ".join(warning.cause for warning in shown)
        if len(warnings) > DIFFS_MAX:
            causes += "; and more"
        # An accepted tree would be neither compared nor sent any more.
        patterns = [warning.subject.replace(" ", "?") for warning in shown if warning.variant != "large-tree"]
        accepted = " ".join(dict.fromkeys((*self._accepted, *patterns))) if patterns else ""
        finding = self._joined(UNLIKE, warnings)
        return finding.with_facts(peer=owner, causes=causes, accepted=accepted, section=self.section)
