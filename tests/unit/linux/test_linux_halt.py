"""During a halt, a service's `systemctl stop` does not wait for the handover that waits for it."""

import subprocess

import pytest

from opensvc_hb.linux.managers import halt
from opensvc_hb.linux.process.bounded_io import CommandResult


@pytest.mark.parametrize(
    ("line", "units"),
    [
        ("systemctl stop nginx", ["nginx"]),
        ("/bin/systemctl --no-pager stop mariadb.service", ["mariadb.service"]),
        ("systemctl --signal TERM stop -- a b", ["a", "b"]),
        ("systemctl disable --now nginx", ["nginx"]),
        ("systemctl disable nginx", []),
        ("systemctl is-active nginx", []),
        ("systemctl stop --no-block nginx", []),
        ("systemctl --user stop nginx", []),
        ("systemctl -H other stop nginx", []),
        ("systemctl --machine=guest stop nginx", []),
    ],
)
def test_only_a_call_that_waits_for_a_stop_on_this_node_counts(line, units):
    assert halt.units_to_stop(line.split()) == units


@pytest.fixture
def waiting_script(tmp_path):
    program = tmp_path / "systemctl"
    program.write_text("#!/bin/sh\necho ready; read line\n")
    program.chmod(0o755)
    with subprocess.Popen(
        [program, "stop", "db", "app"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        child.stdout.readline()
        yield


def released(monkeypatch, jobs, ordered):
    """Return the units whose stops one round orders, while these units have a job."""
    stopped = []
    monkeypatch.setattr(halt.Unit, "order_stop", lambda unit: stopped.append(unit.name))

    def run(argv, _limit_s):
        db = f"Id=db.service\nJob={'7' if 'db' in jobs else ''}\nAfter=network.target\n"
        app = f"Id=app.service\nJob={'8' if 'app' in jobs else ''}\nAfter=db.service\n"
        return CommandResult(tuple(argv), 0, f"{db}\n{app}", "")

    halt.release_stops(run, ordered)
    return stopped


@pytest.mark.usefixtures("waiting_script")
def test_units_of_one_call_are_stopped_once_and_in_their_order(monkeypatch):
    ordered = set()
    assert released(monkeypatch, {"db", "app"}, ordered) == ["app.service"]
    assert released(monkeypatch, {"db", "app"}, ordered) == []
    assert released(monkeypatch, {"db"}, ordered) == ["db.service"]


@pytest.mark.usefixtures("waiting_script")
def test_call_of_a_program_that_belongs_to_no_service_keeps_its_place(monkeypatch):
    monkeypatch.setattr(halt, "with_ancestors", lambda pid: {pid, 1})
    assert released(monkeypatch, {"db", "app"}, set()) == []
