"""Adds the generated pages to the wheel; setup.cfg describes all else."""

import runpy
from pathlib import Path

from setuptools import setup
from setuptools.command.build import build


class BuildWithPages(build):
    """Generates the pages that have moved, and installs them with the manual."""

    def run(self):
        write_pages = runpy.run_path("packaging/moved_pages.py")["write_pages"]
        pages = write_pages(Path(self.build_base, "moved-pages"))
        self.distribution.data_files.append(("share/doc/opensvc-hb/docs", pages))
        super().run()


setup(cmdclass={"build": BuildWithPages})
