"""Is today's tree as fast with many services as an earlier release, which has fewer checks?"""

from __future__ import annotations

import compileall

from tests import released
from tests.bench.clusters import OpensvcWithDisk
from tests.bench.figures import RELEASE


class EarlierRelease(OpensvcWithDisk):
    """Both nodes run the release, from git's history."""

    name = RELEASE

    def configure(self) -> None:
        """Install the release, and write the same files as for today's tree."""
        source = released.unpack(self.lab.workdir / "released", released.LATER)
        installed = released.install(source, self.lab.workdir / "installed")
        compileall.compile_dir(installed, quiet=1)
        for node in self.lab.nodes:
            node.runs_from(installed)
        super().configure()
