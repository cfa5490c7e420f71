"""The first part of the tutorial: the agent runs two docker services, and there is no cluster yet."""

from __future__ import annotations

import pytest

from tests.lab.tutorial_replay import groups
from tests.lab.tutorial_services import TEXT
from tests.openha_transcript import read_transcript
from tests.vm.tutorial import boot_tutorial


@pytest.mark.qemu  # docker uses nftables
def test_tutorial_services_run_without_a_cluster_as_the_tutorial_shows(unbooted_bed, tell):
    replay = boot_tutorial(unbooted_bed)
    replay.install()
    tell("both services are up, their configuration is on both nodes")
    for group in groups(read_transcript(TEXT / "services.txt")):
        replay.play(group)
    replay.check_copies()
