"""Each event of a week is a test. The tests of one file share a running cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.evidence import on_failure
from tests.vm import readme_beds
from tests.vm.image import digest_of
from tests.vm.kept import kept
from tests.vm.week.player import Player


@pytest.fixture(scope="session")
def restore_cluster(new_bed, installed_disk):
    """A function that gives a bed the disks of its cluster, which is made once for these packages."""
    digest = digest_of([bytes(installed_disk), Path(readme_beds.__file__).read_bytes()])

    def restore(bed):
        def make(folder):
            with new_bed(type(bed)) as first:
                first.install(installed_disk)
                first.make_cluster()
                first.keep(folder)

        bed.restore(kept(type(bed).__name__, digest, make))

    return restore


@pytest.fixture(scope="module")
def shared_player(new_bed, restore_cluster):
    with Player(new_bed, restore_cluster) as player:
        yield player


@pytest.fixture
def player(shared_player, request):
    on_failure(request.node, shared_player.save_evidence)
    return shared_player
