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
from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.cli.hbmgr.add.node_calls import Reply, query_node
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client
from opensvc_hb.cli.hbmgr.provisioning.questions import size_text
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

_PULL_LIMIT_S = 3600.0


@dataclass
class Delivery:
    """What one node gets of one service."""

    service: str
    source: str
    node: str
    changes: list[Change]
    is_unfinished: bool = False


def doubts(change: Change, node: str) -> str:
    """Return why a change needs a person's consent; "" if it needs none."""
    reasons = []
    if change.is_newer:
        reasons.append(f"only {node} has it" if change.action is Action.REMOVE else f"it is newer on {node}")
    users = [*(f"the service {name}" for name in change.services), *change.programs]
    if users:
        reasons.append(f"on {node} it is used by {', '.join(users)}")
    return "; ".join(reasons)


def change_text(change: Change) -> str:
    text = f"{change.action.value} {change.name}"
    if change.image is not None:
        text = f"{change.action.value} {change.image.engine} image {change.name}"
    elif change.action is Action.PERMIT and change.entry is not None:
        text += f" to {change.entry.permissions}"
    elif change.action is Action.CREATE and change.entry is not None and change.entry.is_partial:
        text += " (only with the files that follow; config_paths would send all)"
    return f"{text} (was {change.former})" if change.former else text


def _changed_at(change: Change) -> int:
    return 0 if change.entry is None else change.entry.mtime_ns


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
                self.deliveries.append(
                    Delivery(service, source, node, list(found.changes), found.is_unfinished)
                )
                self.left += [f"on {node}: {line}" for line in found.manual]
                self.notes += offer.notes

    def _compare(self, source: str, request: SyncRequest) -> tuple[Offer, Comparison]:
        offer = self.query(source, "offer", request, Offer)
        return offer, self.query(
            request.node, "compare", SyncRequest(request.service, offer=offer), Comparison
        )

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
            if other.node != delivery.source or _changed_at(rival) < _changed_at(change):
                continue
            if _changed_at(rival) == _changed_at(change):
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
                reasons = doubts(change, delivery.node)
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
                    send = partial(self._send_image, delivery, change.image, change.image_content)
                    steps.append(self._step(f"send the image {change.name} to {delivery.node}", send))
            files = tuple(change for change in delivery.changes if change.image is None)
            if files or delivery.is_unfinished:
                text = f"update the files of {delivery.service} on {delivery.node}"
                steps.append(self._step(text, partial(self._send_files, delivery, files)))
        return steps

    def _step(self, text: str, work: Callable[[], None]) -> Step:
        def attempt() -> None:
            with self.noting_failure():
                work()

        return Step(text, attempt, is_final=True)

    def _send_files(self, delivery: Delivery, changes: tuple[Change, ...]) -> None:
        request = SyncRequest(delivery.service, node=delivery.node)
        contents = tuple(change for change in changes if change.needs_content)
        if contents:
            folder = self.query(delivery.node, "prepare", request, Outcome).text
            self.query(delivery.source, "send", replace(request, folder=folder, changes=contents), Outcome)
        backup = self.query(delivery.node, "install", replace(request, changes=changes), Outcome).text
        if backup:
            self._procedure.report(f"  {delivery.node} keeps its old files in {backup}")

    def _send_image(self, delivery: Delivery, image: Image, content: str) -> None:
        request = SyncRequest(delivery.service, image=image, image_content=content)

        def has_arrived() -> bool:
            return self.query(delivery.node, "image", request, Outcome).text == image.id

        if has_arrived():
            return
        pull = (image.engine, "pull", image.name)
        errors = ""
        if is_pinned(image.name):  # the digest proves that the registry's image is the same one
            errors = run(self._argv(delivery.node, pull), _PULL_LIMIT_S).stderr
            if has_arrived():
                self._procedure.report("  pulled from its registry, because a digest pins it")
                return
        errors += self._copy_image(delivery, image)
        if not has_arrived():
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

    def _argv(self, node: str, words: Sequence[str]) -> Sequence[str]:
        return words if node == self._node else remote.ssh_argv(node, words)
