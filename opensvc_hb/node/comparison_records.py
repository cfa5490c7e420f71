"""The records of the comparison of nodes, and the JSON in which they travel.

The daemon gives `RoundTasks` to a worker, gets `RoundResults` back, and sends a `NodeDocument` to its peers.
The other side may be of another release, so unknown keys are ignored, and the encoded forms stay. Pure.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from opensvc_hb.node.finding.checks import check_finding, sync_fix, without_fix
from opensvc_hb.node.finding.record import Finding, Fix, Severity
from opensvc_hb.node.ownership import Holding, HoldingKind, UsedDisk
from opensvc_hb.parsing.printable import printable

Source = TypeVar("Source")
Target = TypeVar("Target")
_DRILL_ORIGIN = "drill"  # marks the rows that are endpoints; no node compares a fact of this origin
_DISK_ORIGIN = "used disk"  # marks the rows that are disks
_NOTE_ORIGIN = "note"  # marks the row of the note
TEXT_CHARS_MAX = 2000
PORT_UNREACHED = "port-unreached"
# The result of a comparison has at most one finding of each of these kinds, and none for an equal node.
START_FAILS = Finding("nodes-differ", Severity.ERROR)
UNLIKE = Finding("node-unlike", Severity.UNKNOWN)
_NOT_COMPARED = Finding("not-checked", Severity.UNKNOWN, variant="comparison")
_KEY_BY_ID = {START_FAILS.id: "errors", UNLIKE.id: "warnings", _NOT_COMPARED.id: "unknown"}


class DescribedFact(NamedTuple):
    """A driver's or a holding's `Fact`, with the value that it has on the running node."""

    origin: str  # a resource's ID, a unit, a script, or ""
    kind: str
    name: str
    value: str = ""  # "" if the object is missing
    fix: str = ""
    must_exist: bool = False
    must_match: bool = False


class Age(NamedTuple):
    """What tells whether a node's file or image is newer than that of another node."""

    written_ns: int | None = None  # the file's last change, or the image's build
    has_changed: Mapping[str, bool] = {}  # by peer, since both nodes were equal; a peer may have no entry


class Endpoint(NamedTuple):
    """A TCP port of a service's address, at which `hbmgr drill` may find the service."""

    port: str
    address: str


class Remark(NamedTuple):
    """A note for the status. Unlike a finding, it leaves all well."""

    svcname: str
    text: str


@dataclass(frozen=True)
class Description:
    """What a service needs, as the node that runs it sees that."""

    facts: Sequence[DescribedFact] = ()
    endpoints: Sequence[Endpoint] = ()
    failure: str = ""  # the reason why the service could not be described
    has_file: bool = True  # False for a service of scripts alone, whose needs nobody knows
    disks: Mapping[str, UsedDisk] = field(default_factory=dict)  # the mounted disks, by resource ID
    ages: Mapping[tuple[str, str], Age] = field(default_factory=dict)  # by the kind and the name of a fact
    # The kind and the name of each fact whose path a user other than root may have chosen.
    guesses: frozenset[tuple[str, str]] = frozenset()
    note: str = ""  # for the status and for a sync; unlike a finding, it leaves all well


@dataclass(frozen=True)
class PeerDescription:
    """A description, and the node that it comes from."""

    owner: str
    description: Description


@dataclass(frozen=True)
class RoundTasks:
    """What a worker is to do in one round, by svcname."""

    to_describe: Sequence[str]
    to_compare: Mapping[str, PeerDescription]
    to_check: Sequence[str]  # "" stands for the node itself
    holdings: Mapping[str, Sequence[Holding]]
    digest_key: bytes  # the secret that keeps others from guessing a file's content by its digest


@dataclass(frozen=True)
class RoundResults:
    """A worker's answer, by svcname. A task that has hung has no entry."""

    descriptions: Mapping[str, Description] = field(default_factory=dict)
    differences: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    checked: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    observed: Sequence[Finding] = ()
    cpu_s: float = 0.0
    remarks: Sequence[Remark] = ()

    def unanswered(self, tasks: RoundTasks) -> list[str]:
        """Return the tasks that have no result, in words."""
        texts = [f"the description of {name}" for name in tasks.to_describe if name not in self.descriptions]
        texts += [f"the comparison of {name}" for name in tasks.to_compare if name not in self.differences]
        texts += [
            f"the check of {name or 'this node'}" for name in tasks.to_check if name not in self.checked
        ]
        return texts


@dataclass(frozen=True)
class NodeDocument:
    """What a node tells its peers of its last round."""

    request: str  # an ID whose change makes all nodes do a round
    answered_requests: Mapping[str, str] = field(default_factory=dict)  # by peer
    key: object = None  # the ID of the cluster key behind the digests; None before the first round
    descriptions: Mapping[str, Description] = field(default_factory=dict)
    observed: Sequence[Finding] = ()
    checked: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    results: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    # The former results of the services that no node describes now.
    kept: Mapping[str, Sequence[Finding]] = field(default_factory=dict)
    remarks: Sequence[Remark] = ()

    def all_results(self) -> dict[str, Sequence[Finding]]:
        """Return the result for each service. A node does not differ from its own description."""
        described = dict.fromkeys(self.descriptions, ())
        return {**self.kept, **described, **self.results}


def not_compared(reason: str) -> Finding:
    return _NOT_COMPARED.with_facts(reason=reason)


def undeclared_use(svcname: str, reason: str, is_data: bool = False) -> Finding:
    """Return the finding of data or work that a service's file does not declare."""
    kind = "undeclared-use/data" if is_data else "undeclared-use/work"
    return Finding.of(kind, Severity.UNKNOWN, service=svcname, reason=reason)


def is_local_data(finding: Finding) -> bool:
    """Tell whether an undeclared use is of data that stay on their node, and so matter while it is away."""
    return finding.variant == "data"


def encode_differences(findings: Sequence[Finding]) -> dict[str, str]:
    texts = {}
    for finding in findings:
        texts[_KEY_BY_ID[finding.id]] = finding._replace(quoted=printable(finding.cause, TEXT_CHARS_MAX)).line
    return texts


def encode_tasks(tasks: RoundTasks) -> list[object]:
    described = {}
    for svcname, peer in tasks.to_compare.items():
        described[svcname] = (peer.owner, _encode_description(peer.description))
    holdings = {}
    for svcname, owned in tasks.holdings.items():
        holdings[svcname] = [(holding.kind.value, holding.name) for holding in owned]
    by_kind: dict[str, object] = {"running": tasks.to_describe, "described": described}
    if tasks.to_check:
        by_kind["checked"] = tasks.to_check
    return [by_kind, holdings, tasks.digest_key.hex()]


def decode_tasks(encoded: Any) -> RoundTasks:
    by_kind, holding_rows, digest_key = encoded
    to_compare = {}
    for svcname, (owner, description) in by_kind.get("described", {}).items():
        to_compare[svcname] = PeerDescription(owner, _decode_description(description))
    holdings = {}
    for svcname, rows in holding_rows.items():
        holdings[svcname] = [Holding(HoldingKind(kind), name) for kind, name in rows]
    return RoundTasks(
        to_describe=by_kind.get("running", ()),
        to_compare=to_compare,
        to_check=by_kind.get("checked", ()),
        holdings=holdings,
        digest_key=bytes.fromhex(digest_key),
    )


def encode_results(results: RoundResults) -> dict[str, object]:
    return {
        "running": _map_values(_encode_description, results.descriptions),
        **_encode_compared(results.differences, "described"),
        "checked": _map_values(_encode_findings, results.checked),
        **_encode_observations(results.observed, "local"),
        "cpu_s": results.cpu_s,
        "remarks": results.remarks,
    }


def decode_results(encoded: Any) -> RoundResults:
    return RoundResults(
        descriptions=_map_values(_decode_description, encoded.get("running", {})),
        differences=_decode_compared(encoded, "described"),
        checked=_map_values(_decode_findings, encoded.get("checked", {})),
        observed=_decode_observations(encoded, "local"),
        cpu_s=encoded.get("cpu_s", 0.0),
        remarks=_decode_remarks(encoded),
    )


def encode_document(document: NodeDocument) -> dict[str, object]:
    if document.key is None:
        return {"request": document.request}
    return {
        "request": document.request,
        "served": document.answered_requests,
        "key": document.key,
        "descriptions": _map_values(_encode_description, document.descriptions),
        **_encode_observations(document.observed, "observed"),
        "checked": _map_values(_encode_findings, document.checked),
        **_encode_compared(document.results, "results"),
        **_encode_compared(document.kept, "kept"),
        **({"remarks": document.remarks} if document.remarks else {}),  # a heartbeat has little room
    }


def decode_document(encoded: Any) -> NodeDocument | None:
    """Return a peer's document; None if this release cannot read it."""
    try:
        return NodeDocument(
            request=encoded["request"],
            answered_requests=dict(encoded.get("served", {})),
            key=encoded.get("key"),
            descriptions=_map_values(_decode_description, encoded.get("descriptions", {})),
            observed=_decode_observations(encoded, "observed"),
            checked=_map_values(_decode_findings, encoded.get("checked", {})),
            results=_decode_compared(encoded, "results"),
            kept=_decode_compared(encoded, "kept"),
            remarks=_decode_remarks(encoded),
        )
    except (LookupError, TypeError, ValueError, AttributeError):
        return None


def _decode_remarks(encoded: Any) -> list[Remark]:
    return [Remark(name, printable(text, TEXT_CHARS_MAX)) for name, text in encoded.get("remarks", ())]


def _map_values(convert: Callable[[Source], Target], by_name: Mapping[str, Source]) -> dict[str, Target]:
    return {name: convert(value) for name, value in by_name.items()}


def _encode_description(description: Description) -> object:
    """Return a list of rows; a description that has none travels as the result that follows from it."""
    if description.failure or not description.has_file:
        return {"unknown": description.failure} if description.failure else {}
    endpoint_rows = [DescribedFact(_DRILL_ORIGIN, port, address) for port, address in description.endpoints]
    disk_rows = [
        DescribedFact(_DISK_ORIGIN, rid, json.dumps(disk)) for rid, disk in description.disks.items()
    ]
    note_rows = [DescribedFact(_NOTE_ORIGIN, "", "", description.note)] if description.note else []
    rows = []
    for fact in sorted((*description.facts, *endpoint_rows, *disk_rows, *note_rows)):
        age = description.ages.get((fact.kind, fact.name))
        is_guessed = (fact.kind, fact.name) in description.guesses
        rows.append((*fact, is_guessed, age) if age or is_guessed else fact)
    return rows


def _decode_description(encoded: Any) -> Description:
    if isinstance(encoded, dict):
        return Description(failure=_unknown_reason(encoded), has_file=bool(encoded))
    facts = []
    endpoints = []
    disks = {}
    ages = {}
    guesses = set()
    note = ""
    for row in encoded:
        fact = DescribedFact(*row[: len(DescribedFact._fields)])
        is_guessed, age, *_ = row[len(fact) :] or (False, None)
        if is_guessed:
            guesses.add((fact.kind, fact.name))
        if age:
            ages[fact.kind, fact.name] = Age(*age[: len(Age._fields)])
        if fact.origin == _DRILL_ORIGIN:
            endpoints.append(Endpoint(port=fact.kind, address=fact.name))
        elif fact.origin == _DISK_ORIGIN:
            disks[fact.kind] = UsedDisk(*json.loads(fact.name)[: len(UsedDisk._fields)])
        elif fact.origin == _NOTE_ORIGIN:
            note = printable(fact.value, TEXT_CHARS_MAX)
        else:
            facts.append(fact)
    return Description(facts, endpoints, disks=disks, ages=ages, guesses=frozenset(guesses), note=note)


def _encode_compared(by_svcname: Mapping[str, Sequence[Finding]], key: str) -> dict[str, object]:
    """A result is a whole line. Further keys tell the commands in which the lines end."""
    encoded: dict[str, object] = {key: _map_values(encode_differences, by_svcname)}
    synced: dict[str, list[str]] = {}
    other_fixes: dict[str, dict[str, Sequence[str]]] = {}
    for svcname, findings in by_svcname.items():
        for finding in findings:
            if finding.fix == sync_fix(svcname):
                synced.setdefault(svcname, []).append(finding.id)
            elif finding.fix is not None:
                other_fixes.setdefault(svcname, {})[finding.id] = finding.fix.words
    facts = {svcname: _shown_facts(findings) for svcname, findings in by_svcname.items() if findings}
    if any(facts.values()):
        encoded[f"{key}_facts"] = facts
    if synced:
        encoded[f"{key}_synced"] = synced
    if other_fixes:
        encoded[f"{key}_fixes"] = other_fixes
    return encoded


def _shown_facts(findings: Sequence[Finding]) -> dict[str, dict[str, str]]:
    """Return, by ID, the facts that the short form of a difference names."""
    differences = [finding for finding in findings if finding.facts.keys() >= {"peer", "causes"}]
    return {each.id: {"peer": each.facts["peer"], "causes": each.facts["causes"]} for each in differences}


def _decode_compared(encoded: Any, key: str) -> dict[str, Sequence[Finding]]:
    by_svcname: dict[str, Sequence[Finding]] = {}
    for svcname, texts in encoded.get(key, {}).items():
        fix_by_id = dict.fromkeys(encoded.get(f"{key}_synced", {}).get(svcname, ()), sync_fix(svcname))
        for finding_id, words in encoded.get(f"{key}_fixes", {}).get(svcname, {}).items():
            fix_by_id[finding_id] = Fix(tuple(words))
        facts_by_id = encoded.get(f"{key}_facts", {}).get(svcname, {})
        findings = _decode_differences(texts, fix_by_id)
        by_svcname[svcname] = [finding.with_facts(**facts_by_id.get(finding.id, {})) for finding in findings]
    return by_svcname


def _decode_differences(encoded: Any, fix_by_id: Mapping[str, Fix]) -> Sequence[Finding]:
    findings = []
    for kind in (START_FAILS, UNLIKE):
        text = encoded.get(_KEY_BY_ID[kind.id])
        if text:
            fix = fix_by_id.get(kind.id)
            cause = text if fix is None else text.removesuffix(f" {fix.line}")
            findings.append(kind._replace(quoted=cause, fix=fix))
    reason = _unknown_reason(encoded)
    if reason:
        findings.append(not_compared(reason))
    return findings


def _unknown_reason(encoded: Any) -> str:
    """A kind of result that only a later release knows counts as unknown."""
    return "; ".join(text for kind, text in encoded.items() if kind not in ("errors", "warnings"))


def _encode_findings(findings: Sequence[Finding]) -> object:
    rows = []
    for finding in findings:
        has_own_words = finding.id == PORT_UNREACHED
        cause = finding.cause if has_own_words else without_fix(finding).cause
        row: dict[str, object] = {
            "severity": finding.severity.value,
            "subject": finding.subject,
            "cause": cause,
            "fix": finding.command,
            "facts": {"reason": cause, **finding.facts},
        }
        if has_own_words:
            row[PORT_UNREACHED] = finding.variant
        if finding.is_advisory:  # a heartbeat has little room
            row["is_advisory"] = True
        rows.append(row)
    return rows


def _decode_findings(encoded: Any) -> Sequence[Finding]:
    findings = []
    for row in encoded:
        severity = Severity(row["severity"]) if row["severity"] in ("error", "warning") else Severity.UNKNOWN
        facts = row["facts"]
        finding = check_finding("", row["subject"], severity, facts["reason"], row["fix"]).with_facts(**facts)
        if PORT_UNREACHED in row:
            finding = finding._replace(id=PORT_UNREACHED, variant=row[PORT_UNREACHED])
        findings.append(finding._replace(is_advisory=bool(row.get("is_advisory"))))
    return findings


def _encode_observations(observations: Sequence[Finding], key: str) -> dict[str, object]:
    encoded: dict[str, object] = {key: [(each.service, each.cause) for each in observations]}
    if observations:
        encoded["is_data"] = [is_local_data(each) for each in observations]
    return encoded


def _decode_observations(encoded: Any, key: str) -> list[Finding]:
    rows = encoded.get(key, ())
    return [undeclared_use(name, text, encoded["is_data"][index]) for index, (name, text) in enumerate(rows)]
