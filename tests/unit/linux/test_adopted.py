"""A process that was there before the cluster adopted a start script may be that script's."""

import pytest

from opensvc_hb.linux.process.table import Process, ticks_now
from opensvc_hb.linux.tracking import process_tags, started_flag
from opensvc_hb.linux.tracking.undeclared_processes import (
    Place,
    UndeclaredProcess,
    may_be_adopted,
    note_adoption,
)
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root

SCRIPT = (Holding(HoldingKind.LAUNCHER, "app#1"),)


@pytest.fixture
def is_adopted(tmp_path):
    root = Root(tmp_path)
    started_flag.set_started(root, "web")

    def ask(started_ticks=0, holdings=SCRIPT, **place):
        found = UndeclaredProcess(
            Process(7, 7, started_ticks, True, 1, "server"), Place(**place), "uses /srv"
        )
        return may_be_adopted(found, note_adoption(str(root.run), "web", holdings))

    return ask


def test_only_an_older_process_without_a_manager_may_be_the_scripts(is_adopted):
    assert is_adopted()
    assert is_adopted(unit="opensvc-openha.service")
    assert not is_adopted(started_ticks=ticks_now() + 1)
    assert not is_adopted(unit="redis.service")
    assert not is_adopted(engine="docker")
    assert not is_adopted(holdings=())


def test_script_that_the_cluster_has_started_has_only_tagged_processes(is_adopted, tmp_path):
    process_tags.set_tag(str(Root(tmp_path).run), "web", "start", "app#1")
    process_tags.stop_tagging()
    assert not is_adopted()
