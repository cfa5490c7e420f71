"""Images of a service's containers copied to the nodes that do not run it: `[sync#N] type = docker`.

For containers of the node's own docker engine; a private daemon's images are in `docker_data_dir`, which
moves with the service. An image is sent if the other node has no identical image of that name. The image's id
there proves that it has arrived; an exit status does not.
"""

from __future__ import annotations

import functools
import subprocess
from collections.abc import Sequence
from typing import TYPE_CHECKING

from opensvc_hb.agent.resource import ActionError, Peer, Status, remote, scoped
from opensvc_hb.linux.containers.clients import DockerClient, is_pinned
from opensvc_hb.linux.containers.image_transfer import pipe_image

from ._rsync import RsyncCopy
from .rsync import Rsync

if TYPE_CHECKING:
    from ..container.docker import DockerContainer

# The keywords of the rsync driver that make no sense for images.
_FILE_KEYWORDS = frozenset(
    {"src", "dst", "options", "exclude", "dstfs", "snap", "bwlimit", "set_aside", "merge", "accept_databases"}
)


class DockerImages(Rsync):
    """Copies of the images that the service's containers use, if they run in the node's own docker engine."""

    type_name = "sync.docker"
    types = ("docker",)
    keywords = (
        scoped("type", "Chooses this driver: docker.", required=True, candidates=types),
        *(keyword for keyword in Rsync.keywords if keyword.name not in {"type", *_FILE_KEYWORDS}),
    )

    @property
    def label(self) -> str:
        return f"docker img sync to {', '.join(self.options['target'])}"

    @property
    def route(self) -> str:
        return f"{' '.join(self._by_image()) or 'no image'} => docker"

    def status(self) -> Status:
        """Return the status of the copies; n/a if no container uses the node's own docker engine."""
        if self._by_image():
            return RsyncCopy.status(self)  # no node writes into an image
        return self.report(Status.NA, "no container here has an image of the node's own docker engine")

    def send(self, peer: Peer) -> str:
        sent_images = []
        for image, container in self._by_image().items():
            program = container.client_command(())
            here = DockerClient(self.context.run, remote.ANSWER_LIMIT_S, program)
            there = DockerClient(functools.partial(self.run_on, peer), remote.ANSWER_LIMIT_S, program[:1])
            image_id = here.image_id(image)
            if image_id is None:
                raise ActionError(f"there is no image {image} here")
            if there.image_id(image) == image_id:
                continue
            load_argv = remote.ssh_argv(peer.node, there.load_command())
            stderr = self._pipe_image(here.save_command(image, image_id), load_argv)
            if there.image_id(image) != image_id:
                if is_pinned(image) and not stderr:
                    stderr = f"a copy lacks the digest; on {peer.node}: {' '.join(there.pull_command(image))}"
                raise ActionError(f"{image} has not arrived: {stderr or 'docker load gives no reason'}")
            sent_images.append(image)
        return f"{' '.join(sent_images)} sent to {peer.node}" if sent_images else ""

    def _by_image(self) -> dict[str, DockerContainer]:
        """Map each image to a container that uses it in the node's own docker engine."""
        from ..container.docker import DockerContainer  # imported late: few services have containers

        return {
            str(sibling.options["run_image"]): sibling
            for sibling in self.context.service_resources()
            if isinstance(sibling, DockerContainer) and sibling.daemon is None
        }

    def _pipe_image(self, save_argv: Sequence[str], load_argv: Sequence[str]) -> str:
        """Pipe `save_argv` into `load_argv`; return their error output."""
        self.context.info(f"{' '.join(save_argv)} | {' '.join(load_argv)}")
        timeout_s = self.transfer_limit_s
        try:
            errors = pipe_image(save_argv, load_argv, timeout_s)
        except subprocess.TimeoutExpired:
            raise ActionError(f"not sent within {timeout_s:g} s") from None
        except OSError as error:
            raise ActionError(f"{error.filename}: {error.strerror}") from None
        return remote.reason_of(errors) if errors.strip() else ""
