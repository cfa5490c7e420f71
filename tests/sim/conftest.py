"""Fixtures of the simulator's tests."""

from __future__ import annotations

import pytest

from tests.sim import last_core


@pytest.fixture(scope="session")
def released_cores(source_of, tmp_path_factory):
    """Make the cores importable that `last_core.decides_on` needs."""
    for release in last_core.RELEASES:
        last_core.lay_out(source_of(release.commit), tmp_path_factory.mktemp("core"), release.package)
