"""How are the other nodes made equal to a source? `sync` and `add` both plan, ask and deliver here.

A node or a file that fails holds no other one back. Nothing is undone: each file is whole, old or new, and
the next run finds what is left.
"""

from __future__ import annotations

import contextlib
import shlex
from dataclasses import dataclass, replace
from functools import partial
from typing import Callable, Iterable, Iterator, Mapping, Sequence

from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.support import progress, remote
from opensvc_hb.agent.support.last_equal import MISSING, image_name
from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.cli.hbmgr.add.node_calls import Reply, query_node
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import (
    Action,
    Change,
    Comparison,
    Image,
    Offer,
    Outcome,
    SyncRequest,
)
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.image_names import is_pinned, name_to_save
from opensvc_hb.linux.containers.image_transfer import pipe_image
from opensvc_hb.linux.process.programs import NO_TIME_LIMIT
from opensvc_hb.node.finding.checks import fetch_fix
from opensvc_hb.parsing.printable import size_text

_PULL_LIMIT_S = 3600.0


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


def doubts(delivery: Delivery, change: Change) -> str:
    """Return why a change needs a person's consent; "" if it needs none."""
    node = delivery.node
    reasons = []
    if change.doubt is not None:
        reasons.append(change.doubt.value.format(node=node, source=delivery.source))
    users = [*(f"the service {name}" for name in change.services), *change.programs]
    if users:
        reasons.append(f"on {node} it is used by {', '.join(users)}")
    return "; ".join(reasons)


def refusal_text(delivery: Delivery, change: Change, is_source_named: bool = False) -> str:
    """Return why a change is left out, with the command for each decision."""
    sync = f"hbmgr sync {delivery.service}"
    if delivery.is_fetch:
        forward = fetch_fix(delivery.service, delivery.source).line
    else:
        forward = f"{sync} --from {delivery.source}" if is_source_named else sync
    reasons = doubts(delivery, change)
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
    """The deliveries of one command; `clients` has this node first."""

    def __init__(self, procedure: Procedure, clients: Mapping[str, Client]) -> None:
        self._procedure = procedure
        self._clients = clients
        self._node = next(iter(clients))
        self.deliveries: list[Delivery] = []
        self.left: list[str] = []  # what stays different, each with its remedy
        self.notes: list[str] = []

    def query(self, node: str, step: str, request: SyncRequest, reply_type: Callable[..., Reply]) -> Reply:
        return query_node(self._clients[node], f"sync {step}", replace(request, addressee=node), reply_type)

    @contextlib.contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except HbError as error:
            self.left.append(str(error))
        except OSError as error:
            self.left.append(os_error_text(error))

    # -- the plan -----------------------------------------------------------------------------

    def plan(self, service: str, source: str, nodes: Iterable[str], draft: str = "") -> None:
        for node in nodes:
            with self.noting_failure():
                request = SyncRequest(service, text=draft, node=node)
                offer, found = self._compare(source, request)
                if found.missing_system_files:  # it would take too long to find the packages of all of them
                    offer, found = self._compare(
                        source, replace(request, further_files=found.missing_system_files)
                    )
                self.deliveries.append(Delivery(service, source, node, list(found.changes), offer, found))
                self.left += [f"on {node}: {line}" for line in found.manual]
                self.notes += offer.notes

    def plan_fetch(self, service: str, spare_node: str, running_node: str) -> None:
        """Plan that the running node gets what a sync would not replace or remove without a question."""
        offer, found = self._compare(running_node, SyncRequest(service, node=spare_node))
        doubted = [change for change in found.changes if change.doubt is not None]
        request = SyncRequest(
            service,
            node=running_node,
            further_paths=(*found.kept, *(change.name for change in doubted if change.image is None)),
            further_images=tuple(change.image for change in doubted if change.image is not None),
        )
        offer = self.query(spare_node, "offer", request, Offer)
        offer = replace(offer, trees=(), guarded_trees=(), units=(), absent=(), requirements=())
        wanted = {change.record_name for change in doubted}
        outdated = {change.record_name for change in found.changes} - wanted
        found = self._answer_to(offer, service, running_node)
        changes = []
        for change in found.changes:
            is_later = change.doubt is None and change.record_name not in outdated
            if change.action is not Action.PERMIT and (is_later or change.record_name in wanted):
                changes.append(replace(change, programs=()))  # the service's own programs are meant
        self.deliveries.append(
            Delivery(service, spare_node, running_node, changes, offer, found, is_fetch=True)
        )
        self.left += [f"on {running_node}: {line}" for line in found.manual]

    def _compare(self, source: str, request: SyncRequest) -> tuple[Offer, Comparison]:
        offer = self.query(source, "offer", request, Offer)
        return offer, self._answer_to(offer, request.service, request.node)

    def _answer_to(self, offer: Offer, service: str, node: str) -> Comparison:
        return self.query(node, "compare", SyncRequest(service, offer=offer), Comparison)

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
            if delivery.changes:
                self._procedure.report(f"{delivery.service}, from {delivery.source} to {delivery.node}:")
            for change in delivery.changes:
                reasons = doubts(delivery, change)
                self._procedure.report(f"  {change_text(change)}{': ' if reasons else ''}{reasons}")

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
            if agreed and agreed != delivery.changes and not self._procedure.is_interactive:
                lines.append(
                    f"{delivery.node} got nothing of {delivery.service}: its files may only work together"
                )
                agreed = []
            delivery.changes = agreed
        return lines

    # -- the steps ----------------------------------------------------------------------------

    def steps(self) -> list[Step]:
        """Images come first: a node that takes over with the new files needs the new images."""
        steps = []
        for delivery in self.deliveries:
            for change in delivery.changes:
                if change.image is not None:
                    send = partial(self._send_image, delivery, change, change.image)
                    steps.append(self._step(f"send the image {change.name} to {delivery.node}", send))
            files = tuple(change for change in delivery.changes if change.image is None)
            if files or delivery.found.is_unfinished:
                text = f"update the files of {delivery.service} on {delivery.node}"
                steps.append(self._step(text, partial(self._send_files, delivery, files)))
        return steps

    def _step(self, text: str, work: Callable[[], None]) -> Step:
        def attempt() -> None:
            with self.noting_failure():
                work()

        return Step(text, attempt, is_final=True)

    def _send_files(self, delivery: Delivery, changes: tuple[Change, ...]) -> None:
        request = SyncRequest(
            delivery.service, node=delivery.node, changes=changes, is_fetch=delivery.is_fetch
        )
        contents = tuple(change for change in changes if change.needs_content)
        if contents:
            folder = self.query(delivery.node, "prepare", request, Outcome).text
            self.query(delivery.source, "send", replace(request, folder=folder, changes=contents), Outcome)
        backup = self.query(delivery.node, "install", request, Outcome).text
        if backup:
            self._procedure.report(f"  {delivery.node} keeps its old files in {backup}")

    def _send_image(self, delivery: Delivery, change: Change, image: Image) -> None:
        request = SyncRequest(
            delivery.service, image=image, image_content=change.image_content, is_fetch=delivery.is_fetch
        )

        def present_id() -> str:
            return self.query(delivery.node, "image", request, Outcome).text

        found_id = present_id()
        if found_id == image.id:
            return
        if found_id not in (change.former, MISSING):
            raise HbError(
                f"on {delivery.node}: image {image.name} has changed since the plan: repeat the command"
            )
        pull = (image.engine, "pull", image.name)
        errors = ""
        if is_pinned(image.name):  # the digest proves that the registry's image is the same one
            errors = run(self._argv(delivery.node, pull), _PULL_LIMIT_S).stderr
            if present_id() == image.id:
                self._procedure.report("  pulled from its registry, because a digest pins it")
                return
        errors += self._copy_image(delivery, image)
        if present_id() != image.id:
            problem = f"image {image.name} has not arrived with its name and ID ({remote.reason_of(errors)})"
            remedy = (
                "only a registry can give it its digest" if is_pinned(image.name) else "if a registry has it"
            )
            raise HbError(f"on {delivery.node}: {problem}; {remedy}: {shlex.join(pull)}")

    def _copy_image(self, delivery: Delivery, image: Image) -> str:
        """Return the error output of both engines."""
        save = self._argv(delivery.source, (image.engine, "save", "--", name_to_save(image.name, image.id)))
        load = self._argv(delivery.node, (image.engine, "load"))
        display = progress.on_stderr()
        sent_bytes = 0

        def show(total_bytes: int) -> None:
            nonlocal sent_bytes
            sent_bytes = total_bytes
            display.relabel(f"{image.name}: {size_text(total_bytes)} sent in")

        with display.display(), display.step(f"{image.name}: being saved for"):
            errors = pipe_image(save, load, NO_TIME_LIMIT, show)
        self._procedure.report(f"  {size_text(sent_bytes)} sent")
        return errors

    def remember(self) -> None:
        """Have both nodes of each delivery record what is equal now. Without that, a later sync may ask."""
        for delivery in self.deliveries:
            try:
                self._remember(delivery)
            except (HbError, OSError) as error:
                self._procedure.report(f"warning: it was not recorded what is equal now: {error}")

    def _remember(self, delivery: Delivery) -> None:
        offer = delivery.offer
        equal = delivery.found.equal
        if delivery.changes:
            equal = self._answer_to(offer, delivery.service, delivery.node).equal
        self.query(delivery.node, "remember", SyncRequest(node=delivery.source, equal=equal), Outcome)
        # Docker's two image stores give one image different IDs.
        source_ids = {image_name(image.engine, image.name): image.id for image in offer.images}
        versions = {name: source_ids.get(name, version) for name, version in equal.versions.items()}
        request = SyncRequest(node=delivery.node, equal=replace(equal, versions=versions))
        self.query(delivery.source, "remember", request, Outcome)

    def _argv(self, node: str, words: Sequence[str]) -> Sequence[str]:
        return words if node == self._node else remote.ssh_argv(node, words)
