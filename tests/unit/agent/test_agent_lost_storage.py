"""Only a program whose data are on the failed disk is killed early. /dev/shm stands for that disk."""

import contextlib
import subprocess
import tempfile
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.monitoring import resource_monitor
from opensvc_hb.linux.process.table import read_pid

DISK = "/dev/shm"  # a file system of its own, which each user may write


def member(rid, optional=False, **fields):
    return SimpleNamespace(rid=rid, disable=False, optional=optional, resource=SimpleNamespace(**fields))


@pytest.fixture
def service(monkeypatch):
    monkeypatch.setattr(resource_monitor, "resource_processes", lambda resource: resource.processes)
    with contextlib.ExitStack() as stack:
        written = stack.enter_context(tempfile.NamedTemporaryFile(dir=DISK))
        read = stack.enter_context(open(written.name, "rb"))
        ways = {"works": {"cwd": DISK}, "writes": {"stdout": written}, "reads": {"stdin": read}, "other": {}}
        programs = [member("container#guest", processes=[], hosts_programs=True)]
        programs.append(member("app#untracked", processes=[], hosts_programs=False))
        for name, options in ways.items():
            streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
            process = stack.enter_context(
                subprocess.Popen(["sleep", "600"], **{"cwd": "/", **streams, **options})
            )
            stack.callback(process.kill)
            programs.append(member(f"app#{name}", processes=[read_pid(process.pid)], hosts_programs=False))
        file_systems = [member(rid, options={"mnt": DISK}) for rid in ("fs#1", "volume#1/fs#1")]
        yield SimpleNamespace(of_group=lambda *groups: file_systems if groups == ("fs",) else programs)


def test_program_whose_data_are_elsewhere_keeps_its_time(service):
    stranded = resource_monitor.stranded_rids(service, ["fs#1", "volume#1"])
    assert stranded == {"app#works", "app#writes", "container#guest"}


def test_each_program_keeps_its_time_while_one_file_system_works(service):
    assert resource_monitor.stranded_rids(service, ["fs#1"]) == set()
