"""`svcmgr print status` and `svcmon` judge a service as the daemon's round does."""

import json

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.resource import CommandResult, Status
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.status.evaluate import status_to_show
from opensvc_hb.cli import svcmon
from opensvc_hb.errors import ConfigurationErrors
from tests.unit.agent_site import BASE, Site

STARTED = BASE + "[ip#1]\ntype = fake\nfile = FILE:old\n"


@pytest.mark.slow
def test_commands_and_daemon_judge_the_running_version_of_an_edited_file(site, call_svcmgr, capfd):
    site.service("svc", STARTED)
    adapter = NodeAdapter(site.root, "n1")
    assert adapter.start("svc") == 0
    site.service("svc", STARTED.replace(":old", ":new"))
    watched = adapter.status("svc").resource("ip#1")
    assert (watched.status, watched.label) == (Status.UP, "fake old")
    done = call_svcmgr("-s", "svc", "print", "status")
    rows = [line.split()[-3:] for line in done.stdout.splitlines() if "ip#1" in line]
    assert (done.returncode, rows) == (0, [["up", "fake", "old"]])
    assert svcmon.main(["--refresh", "--format", "json"]) == 0
    assert json.loads(capfd.readouterr().out)["svc"]["avail"] == "up"

    site.service("svc", STARTED + "[ip#2]\ntype = fake\n")
    with pytest.raises(ConfigurationErrors, match="file must be set"):
        status_to_show(site.loader, "svc")


def test_systemd_is_asked_for_all_units_of_a_service_at_once(tmp_path):
    units = [f"worker{number}.service" for number in range(4)]
    shown = tmp_path / "shown"  # the probes run in child processes

    def systemctl(argv, *_):
        if argv[1] == "list-units":
            return CommandResult(argv, 0, "".join(f"{unit} loaded active running\n" for unit in units), "")
        asked = argv[argv.index("--") + 1 :]
        with shown.open("a") as file:
            print(*asked, file=file)
        blocks = (f"Id={unit}\nLoadState=loaded\nActiveState=active\nSubState=running\n" for unit in asked)
        return CommandResult(argv, 0, "\n".join(blocks), "")

    site = Site(tmp_path)
    sections = "".join(f"[app#{number}]\nunit = {unit}\n" for number, unit in enumerate(units))
    site.service("svc", BASE.replace(" n2", "") + sections)
    status = status_to_show(Loader(site.root, "n1", systemctl), "svc")
    assert [resource.status for resource in status.resources] == [Status.UP] * 4
    assert shown.read_text().splitlines() == [" ".join(units)]
