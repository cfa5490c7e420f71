"""`hbmgr web` on a real node, as its own user, before and after a power cut of the other node."""

import json
import re
import sys

import pytest

from tests.lab.lab_config import ProbeService

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

TIMEOUT_S = 3.0
ACCOUNTS = {"passwd": "opensvc-web:x:64999:64999::/:/bin/false", "group": "opensvc-web:x:64999:"}


def fetch(node, path):
    return node.run(["curl", "--noproxy", "*", "--silent", f"http://127.0.0.1:8480/{path}"]).out


def words(node):
    return " ".join(re.sub(r"<[^>]*>", " ", fetch(node, "")).split())


def test_web_page_shows_service_running_on_peer_and_then_its_takeover(lab, workdir):
    lab.configure(TIMEOUT_S, [ProbeService("web", address="10.101.0.100")])
    n1, n2 = lab.nodes
    workdir.chmod(0o755)
    for name, line in ACCOUNTS.items():
        copy = n2.root / name
        n2.run(
            ["sh", "-c", f"(cat /etc/{name}; echo {line}) >{copy} && mount --bind {copy} /etc/{name}"]
        ).check()
    lab.start_daemons()
    n1.hbmgr("on", "web").check()
    n2.spawn([sys.executable, "-m", "opensvc_hb.cli.hbmgr", "web"])
    lab.wait(lambda: "All is well" in words(n2), "the page is green")
    lab.wait(lambda: re.search(r"web 10.101.0.100 running since \S+ ready", words(n2)), "the row is complete")
    assert json.loads(fetch(n2, "status.json"))["services"]["web"]["instances"]["n1"]["state"] == "STARTED"
    assert 'opensvc_hb_peer_alive{peer="n1"} 1' in fetch(n2, "metrics")
    assert "Services of n1 and n2" in fetch(n2, "report")
    assert len(n2.hbmgr("status").check().out.splitlines()) == 6

    n1.kill()
    lab.wait(lambda: "n1 is silent on every link 1 of 1 services run" in words(n2), "the page is amber")
    lab.wait(lambda: "n1 → n2 takeover n1 was silent" in words(n2), "the page has the move")
    lab.wait(lambda: "ip#1 up 10.101.0.100@eth1" in words(n2), "the page has the resources")
