"""A service's file is edited, moved and copied while the service runs: that costs it nothing."""

import pytest

from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 4.0


def alarms(node):
    return " ".join(alarm["text"] for alarm in node.status()["alarms"])


@pytest.mark.nightly
@pytest.mark.any_agent
def test_briefly_invalid_service_file_does_not_disturb_running_service(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    suffix = n1.service_file("web").suffix
    path = f"etc/opensvc/web{suffix}"
    right = (n1.root / path).read_text()
    for wrong in ("", right[: right.index("[hb#")], None):
        for node in lab.nodes:
            (node.root / path).unlink() if wrong is None else node.write(path, wrong)
            lab.wait(lambda node=node: "it stays as it was" in alarms(node), "the file is missed")
        lab.wait_states(n1, "web", {"n1": "STARTED", "n2": "STOPPED"})
        assert "it stays as it was" in " ".join(n1.hbmgr("status", "web").check().out.split())
        for node in lab.nodes:
            node.write(path, right)
            lab.wait(lambda node=node: "it stays as it was" not in alarms(node), "the file is back")
    for node in lab.nodes:
        node.write(f"etc/opensvc/backup-web{suffix}", right)
        link = node.root / "etc/opensvc/web"
        if link.is_symlink():  # agent 1.8 knows a service only by its link
            link.with_name("backup-web").symlink_to(link.readlink())
        lab.wait(lambda node=node: "web goes on as ever; backup-web" in alarms(node), "the copy is named")
    assert len(lab.spans("web")) == 1
    assert n1.hbmgr("status", "wbe").status == 3
    n1.kill()
    lab.wait_state("n2", "web", "STARTED")
    assert not lab.overlaps("web")
    n2.kill()
    for node in lab.nodes:
        lab.boot(node.name)
        node.start_daemon()
    lab.wait(lambda: "STARTED" in (n1.states("web") or {}).values(), "it boots beside its copy")
    assert not lab.overlaps("web")
