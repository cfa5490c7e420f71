"""A file that is there while the service runs on this node: `[fs#N] type = flag`, `path = /run/web.here`.

An example of a resource driver of your own, for cron jobs that run beside the service. Copy it to
/etc/opensvc/drivers/resource/fs/flag.py on every node, and make of it what you need.
"""

from __future__ import annotations

from pathlib import Path

from opensvc_hb.agent.resource import (
    ActionError,
    Keyword,
    Names,
    Resource,
    Status,
    absolute_path,
)


class FsFlag(Resource):
    """A file: up while it is there."""

    group = "fs"  # the family in svcmon and print status, and when it starts: with the file systems
    type_name = "fs.flag"  # of several types of a family the names decide which starts first
    types = ("flag",)  # what stands behind `type =`
    sections = ("fs",)  # in which sections
    keywords = (
        Keyword("type", "Chooses this driver.", required=True, candidates=types),
        # A start makes this file. With Names.FILE each node would check that it has it.
        Keyword(
            "path", "The file.", convert=absolute_path, required=True, scopable=True, names=Names.NOTHING
        ),
    )

    @property
    def label(self) -> str:
        """Shown behind its status."""
        return str(self.options["path"])

    def status(self) -> Status:
        """Is it there? Asked at any time, on every node: changes nothing, and never takes long."""
        return Status.UP if Path(self.label).exists() else Status.DOWN

    def start(self) -> None:
        """Make it. Called again where it is there, it does no harm."""
        try:
            Path(self.label).touch()
        except OSError as error:
            raise ActionError(f"cannot make {self.label}: {error.strerror}") from error

    def stop(self) -> None:
        """Remove it. As long as it is there, the other node does not start the service."""
        try:
            Path(self.label).unlink(missing_ok=True)
        except OSError as error:
            raise ActionError(f"cannot remove {self.label}: {error.strerror}") from error
