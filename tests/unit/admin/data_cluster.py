"""Two nodes for `hbmgr add`, with an application that has data."""

import contextlib
from pathlib import Path

import pytest

from opensvc_hb.admin.data import directories
from opensvc_hb.admin.data import disk as data_disk
from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.agent.service import disk_layout
from opensvc_hb.linux.tracking.data_paths import DataPlace
from tests.unit.admin.add_cluster import EXT4, NODES, Cluster

IDLE = {"mounted": [], "in_use_by": ""}
ROWS = {"a": "1", "sub/b": "22", "sub/c": "333"}


class Killed(BaseException):
    """Ends the command as SIGKILL does: nothing is undone."""


def fill(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def files_in(folder):
    found = {str(path.relative_to(folder)): path for path in folder.rglob("*") if path.is_file()}
    return {name: path.read_text() for name, path in found.items() if not name.startswith(".hbmgr")}


class WithData(Cluster):
    """An application runs on n1, on the files in `data`; a directory stands for the disk /d."""

    def __init__(self, folder, monkeypatch):
        super().__init__(folder, monkeypatch)
        self.data, self.disk, self.running = folder / "srv/data", folder / "disk", folder / "running"
        self.disk.mkdir()
        self.own_mount = folder / "srv/web-disk"  # the mount point of a disk with several directories
        self.bound_data = self.disk / f".hbmgr{self.data}"  # the place of `data` on such a disk
        monkeypatch.setattr(disk_layout, "DISK_PARENTS", (f"{folder}/srv", f"{folder}/mnt"))
        fill(self.data, ROWS)
        self.running.touch()
        verbs = f"start) touch {self.running};; stop) rm {self.running};; *) test -e {self.running};;"
        self.script.write_text(f"#!/bin/sh\ncase $1 in {verbs} esac\n")
        monkeypatch.setattr(data_disk.DataDisk, "_mounted", lambda *_: contextlib.nullcontext(self.disk))
        self.on_n2 = DirStats()
        for name in NODES:
            self.seen[name] = {"disk": EXT4, "service data": IDLE}
        self.seen["n2"].update(
            {"judged": {"runs": False}, "service set aside": {"renamed": []}, "service put back": {}}
        )
        self.seen["n2"]["service contents"] = lambda it: {
            "contents": dict.fromkeys(it["directories"], self.on_n2)
        }

    def add_all(self, *words):
        return self.add(
            "--script", self.script, "--disk", "/d", "--mount", f"{self.data}/", "--start", *words
        )

    def has_volume(self, volume):
        """Let the application show a volume while it runs, unless the file mounts or lists it."""

        def places(request):
            is_shown = self.running.exists() and str(volume) not in request["text"]
            return {
                "places": [DataPlace(str(volume), "volume rows")] * is_shown,
                "homes": [],
                "needs_bytes": 0,
            }

        fill(volume, {"n": "17"})
        self.seen["n1"]["service places"] = places

    def is_as_before(self):
        nothing = self.files() == {"n1": [], "n2": []} and not files_in(self.disk)
        return nothing and self.running.exists() and files_in(self.data) == ROWS

    def kill_once(self, node, step):
        def kill(_request):
            del self.seen[node][step]
            raise Killed

        self.seen[node][step] = kill


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(directories, "run_ok", lambda *argv: None)  # only sync, of this machine's whole disk
    must = data_disk.run_ok
    monkeypatch.setattr(data_disk, "run_ok", lambda *argv, **more: argv[0] == "sync" or must(*argv, **more))
    return WithData(tmp_path, monkeypatch)


def cut_copy(cluster, monkeypatch, error):
    """Let the next copy end after one file."""
    must = data_disk.run_ok

    def once(*argv, **more):
        if argv[0] != "cp":
            return must(*argv, **more)
        monkeypatch.setattr(data_disk, "run_ok", must)
        fill(Path(argv[-1]), {"a": "1", "since deleted": ""})
        raise error

    monkeypatch.setattr(data_disk, "run_ok", once)
