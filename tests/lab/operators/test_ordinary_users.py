"""Ordinary users on a node: one group may read, one may act under its members' names, others are denied."""

import sys

import pytest

from opensvc_hb.errors import ExitCode
from tests.lab.lease_scene import ready

pytestmark = [pytest.mark.lab, pytest.mark.timeout(120)]

TIMEOUT_S = 10.0
LOOKS, ACTS, OTHERS = 4, 8, 9
"""Groups that every Linux has: adm, mail, and one of no concern here."""


def as_somebody(node, group, *words):
    """Run `hbmgr WORDS` on a node as a user who is nobody but a member of this group.

    He may read all files, since the tests' Python may lie in root's home; a socket wants to be written.
    """
    user = ["setpriv", "--reuid=65534", "--regid=65534", f"--groups={group}"]
    reads = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
    return node.run([*user, *reads, sys.executable, "-m", "opensvc_hb.cli.hbmgr", *words])


def test_unix_groups_grant_read_or_control_access_and_journal_records_user(lab):
    lab.workdir.chmod(0o755)
    groups = "control_group = adm\ncontrol_admin_group = mail\n"
    ready(lab, TIMEOUT_S, more=groups)
    n1, n2 = lab.nodes
    for words in (["links"], ["status", "--all"]):
        for group in (LOOKS, ACTS):
            assert "UP" in as_somebody(n1, group, *words).check().out
        assert "no right to talk to the hb daemon" in as_somebody(n1, OTHERS, *words).err
    refused = as_somebody(n1, LOOKS, "switch", "web")
    assert refused.status == ExitCode.REFUSED
    assert "nobody may read the status, but" in refused.err
    as_somebody(n1, ACTS, "off", "web", "--reason", "night shift").check()
    lab.wait(lambda: not lab.living("web"), "it is stopped")
    as_somebody(n1, ACTS, "reload").check()
    assert n2.status()["services"]["web"]["wish"]["who"] == "nobody"
    journal = n1.hbmgr("events").check().out
    assert "off by nobody" in journal
    assert "reload by nobody" in journal
    conf = n1.root / "etc/opensvc/hb/hb.conf"
    conf.write_text(conf.read_text().replace(groups, ""))
    n1.hbmgr("reload").check()
    for group in (LOOKS, ACTS):
        assert "no right to talk to the hb daemon" in as_somebody(n1, group, "status").err
