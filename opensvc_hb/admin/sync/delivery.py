"""Plans what each node gets from a source, for `sync` and `add`, and records what is equal."""

import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from opensvc_hb.admin.plan import failure_text
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.changes import compare_offer
from opensvc_hb.admin.sync.messages import Action, Change, Comparison, Offer
from opensvc_hb.admin.sync.offer import make_offer
from opensvc_hb.admin.sync.requests import remember_equal
from opensvc_hb.errors import HbError
from opensvc_hb.linux.tracking.last_equal import image_name
from opensvc_hb.node.finding.checks import fetch_fix


@dataclass
class Delivery:
    """What one node gets of one service."""

    service: str
    source: str
    node: str
    changes: list[Change]
    offer: Offer
    found: Comparison  # the receiving node's answer to the offer
    is_fetch: bool = False  # True if the receiving node runs the service
    libraries: tuple[str, ...] = ()  # the large directories whose missing files a fetch adds


def doubts(delivery: Delivery, change: Change) -> list[str]:
    """Return the reasons why a change needs a person's consent."""
    node = delivery.node
    reasons = []
    if change.doubt is not None:
        reasons.append(change.doubt.value.format(node=node, source=delivery.source))
    line = change.address_line
    if line is not None:
        reasons.append(f"its line {line.number} has {line.address}, an address of only {delivery.source}")
    users = [*(f"the service {name}" for name in change.services), *change.programs]
    if users:
        reasons.append(f"on {node} it is used by {', '.join(users)}")
    return reasons


def doubt_question(delivery: Delivery, change: Change) -> str:
    return f"On {delivery.node}, {change_text(change)}, although {'; '.join(doubts(delivery, change))}?"


def refusal_text(delivery: Delivery, change: Change, is_source_named: bool = False) -> str:
    """Return why a change is left out, with the command for each decision."""
    sync = f"hbmgr sync {delivery.service}"
    if delivery.is_fetch:
        forward = fetch_fix(delivery.service, delivery.source).line
    else:
        forward = f"{sync} --from {delivery.source}" if is_source_named else sync
    reasons = "; ".join(doubts(delivery, change))
    if change.address_line is not None:
        return f"{change.name} stays, because {reasons}: {change.address_line.advice}"
    text = f"{change.name} stays, because {reasons}; if {delivery.source} is right: {forward} --yes"
    if change.doubt is None or delivery.is_fetch:
        return text
    back = (
        f"{sync} --from {delivery.node}"
        if is_source_named
        else fetch_fix(delivery.service, delivery.node).line
    )
    return f"{text}; if {delivery.node} is right: {back}"


def change_text(change: Change) -> str:
    text = f"{change.action.value} {change.name}"
    if change.image is not None:
        text = f"{change.action.value} {change.image.engine} image {change.name}"
    elif change.action is Action.PERMIT and change.entry is not None:
        text += f" to {change.entry.permissions}"
    elif change.action is Action.CREATE and change.entry is not None and change.entry.is_partial:
        text += " (only with the files that follow; config_paths would send all)"
    return f"{text} (was {change.former})" if change.former else text


def _rank(change: Change) -> tuple[bool, int]:
    """Of two opposite changes, the one with the higher rank brings the later version."""
    return change.doubt is None, 0 if change.entry is None else change.entry.mtime_ns


class SyncRun:
    """The deliveries of one command."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._send = session.nodes.send
        self.deliveries: list[Delivery] = []
        self.left: list[str] = []  # what stays different, each with its remedy
        self.notes: list[str] = []

    @contextlib.contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except (HbError, OSError) as error:
            self.left.append(failure_text(error))

    def plan(self, service: str, source: str, nodes: Iterable[str], draft: str = "") -> None:
        for node in nodes:
            with self.noting_failure():
                offer, found = self._compare(service, source, node, draft)
                if found.missing_system_files:  # it would take too long to find the packages of all of them
                    offer, found = self._compare(service, source, node, draft, found.missing_system_files)
                self.deliveries.append(Delivery(service, source, node, list(found.changes), offer, found))
                self.left += [f"on {node}: {line}" for line in found.manual]
                self.notes += offer.notes

    def plan_fetch(self, service: str, spare_node: str, running_node: str) -> None:
        """Plan that the running node gets what a sync would not replace or remove without a question."""
        offer, found = self._compare(service, running_node, spare_node)
        libraries = found.libraries
        doubted = [change for change in found.changes if change.doubt is not None]
        request = make_offer(
            service,
            receiver=running_node,
            further_paths=(*found.kept, *(change.name for change in doubted if change.image is None)),
            further_images=tuple(change.image for change in doubted if change.image is not None),
        )
        offer = self._send(spare_node, request)
        offer = replace(offer, trees=(), guarded_trees=(), units=(), absent=(), requirements=())
        wanted = {change.record_name for change in doubted}
        outdated = {change.record_name for change in found.changes} - wanted
        found = self._send(running_node, compare_offer(service, offer))
        changes = []
        for change in found.changes:
            is_later = change.doubt is None and change.record_name not in outdated
            if change.action is not Action.PERMIT and (is_later or change.record_name in wanted):
                changes.append(replace(change, programs=()))  # the service's own programs are meant
        self.deliveries.append(
            Delivery(
                service, spare_node, running_node, changes, offer, found, is_fetch=True, libraries=libraries
            )
        )
        self.left += [f"on {running_node}: {line}" for line in found.manual]

    def _compare(
        self, service: str, source: str, node: str, draft: str = "", further_files: tuple[str, ...] = ()
    ) -> tuple[Offer, Comparison]:
        offer = self._send(source, make_offer(service, node, draft, further_files))
        return offer, self._send(node, compare_offer(service, offer))

    def settle_shared_files(self) -> None:
        """Send a file of several services once. If their sources disagree, only the newest version counts."""
        versions: dict[str, list[tuple[Delivery, Change]]] = {}
        for delivery in self.deliveries:
            for change in delivery.changes:
                versions.setdefault(change.name, []).append((delivery, change))
        planned = set()
        for delivery in self.deliveries:
            alike = {other.service for other in self.deliveries if other.source == delivery.source}
            kept = []
            for change in delivery.changes:
                if (delivery.node, change.name) not in planned and self._wins(
                    delivery, change, versions[change.name]
                ):
                    planned.add((delivery.node, change.name))
                    kept.append(replace(change, services=tuple(sorted(set(change.services) - alike))))
            delivery.changes = kept

    def _wins(self, delivery: Delivery, change: Change, versions: Sequence[tuple[Delivery, Change]]) -> bool:
        for other, rival in versions:
            if other.node != delivery.source or _rank(rival) < _rank(change):
                continue
            if _rank(rival) == _rank(change):
                names = " and ".join(sorted((delivery.service, other.service)))
                self.left.append(
                    f"{names} run with different versions of {change.name}: sync only one of them"
                )
            return False
        return True

    @property
    def changes(self) -> list[Change]:
        changes = []
        for delivery in self.deliveries:
            changes += delivery.changes
        return changes

    def show_plan(self) -> None:
        for delivery in self.deliveries:
            if delivery.changes or delivery.libraries:
                self._session.report(f"{delivery.service}, from {delivery.source} to {delivery.node}:")
            for folder in delivery.libraries:
                self._session.report(f"  create the missing files in {folder}")
            for change in delivery.changes:
                reasons = "; ".join(doubts(delivery, change))
                self._session.report(f"  {change_text(change)}{': ' if reasons else ''}{reasons}")

    def drop(self, is_dropped: Callable[[Delivery, Change], bool]) -> None:
        for delivery in self.deliveries:
            delivery.changes = [change for change in delivery.changes if not is_dropped(delivery, change)]

    def drop_declined(self, is_declined: Callable[[Delivery, Change], bool]) -> list[str]:
        """Drop what lacks consent; return a line for each delivery that is withheld as a whole.

        Only a person may part a service's files: a new certificate beside its old key starts nothing.
        """
        lines = []
        for delivery in self.deliveries:
            agreed = [change for change in delivery.changes if not is_declined(delivery, change)]
            if agreed and agreed != delivery.changes and not self._session.operator.is_interactive:
                lines.append(
                    f"{delivery.node} got nothing of {delivery.service}: its files may only work together"
                )
                agreed = []
                delivery.libraries = ()
            delivery.changes = agreed
        return lines

    def remember(self) -> None:
        """Have both nodes of each delivery record what is equal now. Without that, a later sync may ask."""
        for delivery in self.deliveries:
            try:
                self._remember(delivery)
            except (HbError, OSError) as error:
                self._session.report(f"warning: it was not recorded what is equal now: {error}")

    def _remember(self, delivery: Delivery) -> None:
        offer = delivery.offer
        equal = delivery.found.equal
        if delivery.changes:
            equal = self._send(delivery.node, compare_offer(delivery.service, offer)).equal
        self._send(delivery.node, remember_equal(delivery.source, equal))
        # Docker's two image stores give one image different IDs.
        source_ids = {image_name(image.engine, image.name): image.id for image in offer.images}
        versions = {name: source_ids.get(name, version) for name, version in equal.versions.items()}
        self._send(delivery.source, remember_equal(delivery.node, replace(equal, versions=versions)))
