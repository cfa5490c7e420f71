"""The records that a start writes, and when: they are correct wherever the start is interrupted."""

import os

import pytest

from opensvc_hb.agent.support import saved_config
from opensvc_hb.linux.tracking import started_flag
from tests.unit.agent_site import Site

LONG_S = 600.0
LAUNCHER = """#!/bin/sh
case $1 in
start) ls {run} > {top}/seen; cat {run}/svc.as-started.* > {top}/copy; exit 0 ;;
status) exit 1 ;;
esac
"""


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.launch(LAUNCHER.format(top=tmp_path, run=site.root.run))
    return site


def records(site):
    """The files of a service in `run/opensvc`."""
    return sorted(path.name for path in site.root.run.glob("svc.*"))


def file_of(site):
    (path,) = site.root.etc.glob("svc.[ce]*")
    return path


def test_start_saves_started_flag_and_config_copy_before_touching_resources(site, adapter):
    before = file_of(site).read_text()
    assert adapter.start("svc") == 0
    copy = f"svc.as-started{file_of(site).suffix}"
    assert {copy, "svc.started"} <= set((site.top / "seen").read_text().split())
    assert (site.top / "copy").read_text() == before
    assert records(site) == [copy, "svc.started"]


def test_second_start_never_removes_started_flag(site, adapter):
    assert adapter.start("svc") == 0
    before = started_flag.flag_path(site.root, "svc").stat()
    assert adapter.start("svc") == 0
    after = started_flag.flag_path(site.root, "svc").stat()
    assert (before.st_ino, before.st_ctime_ns) == (after.st_ino, after.st_ctime_ns)


def test_incomplete_started_flag_is_ignored(site, adapter):
    assert adapter.start("svc") == 0
    path = started_flag.flag_path(site.root, "svc")
    path.write_bytes(path.read_bytes()[:20])
    assert not started_flag.is_started(site.root, "svc")
    assert adapter.start("svc") == 0
    assert started_flag.is_started(site.root, "svc")


def test_start_proceeds_when_disk_is_too_full_for_started_flag(site, adapter):
    for name in ("svc.started", "svc.as-started.env", "svc.as-started.conf"):
        (site.root.run / name).mkdir(parents=True)
    assert adapter.start("svc") == 0
    assert not started_flag.is_started(site.root, "svc")
    assert not any(path.is_file() for path in site.root.run.glob("svc.*"))


def test_killed_start_leaves_no_partial_copy_of_service_file(site, monkeypatch):
    assert saved_config.find(site.root, "svc") is None
    pid = os.fork()
    if not pid:
        monkeypatch.setattr(os, "replace", lambda _source, _target: os._exit(0))  # as by SIGKILL
        saved_config.save_config(site.root, "svc", file_of(site))
    assert os.waitpid(pid, 0)[1] == 0
    assert saved_config.find(site.root, "svc") is None
    saved_config.save_config(site.root, "svc", file_of(site))
    assert saved_config.has_same_content(saved_config.find(site.root, "svc"), file_of(site))
