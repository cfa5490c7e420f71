"""How does this node differ from the description that the running node gives of a service?"""

from __future__ import annotations

from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.adapters.comparison.facts import (
    ADDRESS_ORIGIN,
    CONTENT_ORIGIN,
    SYSTEM_ORIGIN,
    ServiceFacts,
)
from opensvc_hb.agent.adapters.comparison.probes import KINDS, has_image_content
from opensvc_hb.agent.adapters.comparison.sources import FILES_MAX, files_in
from opensvc_hb.agent.adapters.comparison.stacks import described_stacks, stack_obstacles
from opensvc_hb.agent.adapters.repairs import advice_for, is_synced
from opensvc_hb.agent.resource import ActionError, Fact
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.node.atomic_file import WriteError
from opensvc_hb.node.comparison_records import (
    START_FAILS,
    UNLIKE,
    DescribedFact,
    Description,
    not_compared,
)
from opensvc_hb.node.finding.checks import sync_fix
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import HoldingKind, names_of

DIFFS_MAX = 5  # the most differences that one warning lists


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


class NodeComparison(ServiceFacts):
    """One service on this node, which can also be compared with another node's description."""

    def _facts_to_compare(self, described: Sequence[DescribedFact]) -> list[DescribedFact]:
        """Return the facts whose origins this node has, and one for each file that only this node has."""
        origins = {"", *units_of(self._held), *self._scripts, *(resource.rid for resource in self._resources)}
        origins.add(SYSTEM_ORIGIN)
        facts = [
            fact for fact in described if fact.origin in origins or fact.origin.startswith(ADDRESS_ORIGIN)
        ]
        own_files: set[str] = set()
        for fact in facts:
            if fact.kind == "settings in":
                own_files.update(files_in(fact.name))
        for path in sorted(own_files - {fact.name for fact in described}):
            if self._is_compared(path):
                facts.append(DescribedFact("", "file", path))
        return facts

    def _port_difference(self, owner: str, theirs: DescribedFact) -> Optional[Finding]:
        """A port can be accepted, because the settings of this node may name another one."""
        address = theirs.origin.removeprefix(ADDRESS_ORIGIN)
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
        contents = {fact.name: fact.value for fact in description.facts if fact.origin == CONTENT_ORIGIN}
        for fact in self._facts_to_compare(description.facts):
            difference = self._difference(owner, fact)
            if difference is None or (self._is_accepted(fact.name) and not difference.prevents):
                continue
            if fact.kind != "docker image" or not has_image_content(
                "docker", fact.name, contents.get(fact.name, "")
            ):
                yield difference
        for difference in self._stack_differences(owner, description):
            if difference.prevents or not self._is_accepted(difference.subject):
                yield difference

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
