"""Plans the steps that deliver files and images.

A node or a file that fails holds no other one back. Nothing is undone: each file is whole, old or new, and
the next run finds what is left.
"""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from opensvc_hb.admin.plan import On, Step, Work, as_final, as_work
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.delivery import Delivery, SyncRun
from opensvc_hb.admin.sync.messages import Change, Image
from opensvc_hb.admin.sync.requests import (
    fetch_library,
    find_image,
    install_incoming,
    prepare_incoming,
    send_contents,
)
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.support import remote
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.clients import client_of, is_pinned
from opensvc_hb.linux.containers.image_transfer import pipe_image
from opensvc_hb.linux.process.programs import NO_TIME_LIMIT
from opensvc_hb.linux.tracking.last_equal import MISSING
from opensvc_hb.parsing.printable import size_text

_PULL_LIMIT_S = 3600.0


def _attempt(session: Session, sync: SyncRun, work: Work) -> None:
    """Note a failure, so that the following steps still run."""
    with sync.noting_failure():
        work(session)


def delivery_steps(sync: SyncRun, deliveries: Sequence[Delivery]) -> list[Step]:
    """Images come first: a node that takes over with the new files needs the new images."""
    steps = []
    for delivery in deliveries:
        for change in delivery.changes:
            if change.image is not None:
                send = SendImage(delivery, change, change.image)
                steps.append(
                    Step(f"send the image {change.name} to {delivery.node}", as_work(_attempt, sync, send))
                )
        for folder in delivery.libraries:
            fetch = On(delivery.node, fetch_library(delivery.service, delivery.source, folder))
            steps.append(
                Step(f"add the missing files to {folder} on {delivery.node}", as_work(_attempt, sync, fetch))
            )
        files = tuple(change for change in delivery.changes if change.image is None)
        if files or delivery.found.is_unfinished:
            text = f"update the files of {delivery.service} on {delivery.node}"
            steps.append(Step(text, as_work(_attempt, sync, as_work(_send_files, delivery, files))))
    return as_final(steps)


def _send_files(session: Session, delivery: Delivery, changes: tuple[Change, ...]) -> None:
    send = session.nodes.send
    contents = tuple(change for change in changes if change.needs_content)
    if contents:
        folder = send(delivery.node, prepare_incoming(delivery.service, changes))
        send(delivery.source, send_contents(delivery.service, contents, f"{delivery.node}:{folder}/"))
    backup = send(delivery.node, install_incoming(delivery.service, changes, delivery.is_fetch))
    if backup is not None:
        session.report(f"  {delivery.node} keeps its old files in {backup}")


@dataclass(frozen=True)
class SendImage:
    """The work of giving a node one image."""

    delivery: Delivery
    change: Change
    image: Image

    def __call__(self, session: Session) -> None:
        node = self.delivery.node
        image = self.image
        found_id = self._present_id(session)
        if found_id == image.id:
            return
        if found_id not in (self.change.former, MISSING):
            raise HbError(f"on {node}: image {image.name} has changed since the plan: repeat the command")
        pull = client_of(image.engine, run).pull_command(image.name)
        errors = ""
        if is_pinned(image.name):  # the digest proves that the registry's image is the same one
            errors = run(_argv_on(session, node, pull), _PULL_LIMIT_S).stderr
            if self._present_id(session) == image.id:
                session.report("  pulled from its registry, because a digest pins it")
                return
        errors += self._copy(session)
        if self._present_id(session) != image.id:
            problem = f"image {image.name} has not arrived with its name and ID ({remote.reason_of(errors)})"
            remedy = (
                "only a registry can give it its digest" if is_pinned(image.name) else "if a registry has it"
            )
            raise HbError(f"on {node}: {problem}; {remedy}: {shlex.join(pull)}")

    def _present_id(self, session: Session) -> str:
        delivery = self.delivery
        request = find_image(delivery.service, self.image, self.change.image_content, delivery.is_fetch)
        return session.nodes.send(delivery.node, request)

    def _copy(self, session: Session) -> str:
        """Return the error output of both engines."""
        image = self.image
        client = client_of(image.engine, run)
        save = _argv_on(session, self.delivery.source, client.save_command(image.name, image.id))
        load = _argv_on(session, self.delivery.node, client.load_command())
        sent_bytes = 0
        with session.operator.progress(f"{image.name}: being saved for") as relabel:

            def show(total_bytes: int) -> None:
                nonlocal sent_bytes
                sent_bytes = total_bytes
                relabel(f"{image.name}: {size_text(total_bytes)} sent in")

            errors = pipe_image(save, load, NO_TIME_LIMIT, show)
        session.report(f"  {size_text(sent_bytes)} sent")
        return errors


def _argv_on(session: Session, node: str, words: Sequence[str]) -> Sequence[str]:
    """An image is a stream of gigabytes, so it does not travel in a request."""
    return words if node == session.node else remote.ssh_argv(node, words)
