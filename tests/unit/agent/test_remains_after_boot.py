"""What a crash has left on the root disk counts after a boot, so that rule O12 stops it."""

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.core.model.states import Avail
from tests.unit.agent_site import APP, Site

LINKER = """#!/bin/sh
case $1 in
start) touch {top}/link ;;
stop) rm -f {top}/link ;;
status) test -e {top}/link || exit {down} ;;
esac
"""


def site_after_crash(tmp_path, after_boot=True, down=1, more=""):
    site = Site(tmp_path)
    site.launch(LINKER.format(top=tmp_path, down=down))
    site.service("svc", f"{APP}{more}[fs#1]\ntype = fake\nfile = FILE:mounted\n")
    site.answers["instance"] = {"ok": True, "state": "UNKNOWN", "after_boot": after_boot}
    (tmp_path / "link").touch()
    return NodeAdapter(site.root, "n1", site.loader)


def test_script_that_is_up_after_a_boot_is_a_part_of_the_service(tmp_path):
    adapter = site_after_crash(tmp_path)
    result = adapter.verify("svc")
    assert (result.avail, result.because) == (Avail.MIXED, "still up: app#1")
    assert adapter.stop("svc") == 0
    assert not (tmp_path / "link").exists()
    assert adapter.verify("svc").avail is Avail.DOWN


def test_restart_of_the_daemon_stops_nothing(tmp_path):
    assert site_after_crash(tmp_path, after_boot=False).verify("svc").avail is Avail.DOWN


@pytest.mark.parametrize("line", ["always_on = nodes\n", "tags = noaction\n", "disable = true\n"])
def test_script_that_no_stop_ends_is_left(tmp_path, line):
    assert site_after_crash(tmp_path, more=line).verify("svc").avail is Avail.DOWN


def test_status_that_fails_delays_no_start(tmp_path):
    adapter = site_after_crash(tmp_path, down=2)
    (tmp_path / "link").unlink()
    assert adapter.verify("svc").avail is Avail.DOWN
