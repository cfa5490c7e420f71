"""The README shows what the commands print. The daemon's answer and the last copy are made up."""

import re
import textwrap

import pytest

from opensvc_hb.agent.config import sync_schedule
from opensvc_hb.agent.support import daemon_link
from opensvc_hb.cli import svcmgr, svcmon
from opensvc_hb.node.paths import Root
from tests.documented import TOP

SERVICE = """[DEFAULT]
service_type = PRD
nodes = n1 n2
[app#1]
script = {top}/nginx
start = 1
stop = 1
check = 1
"""


def block_after(beginning):
    """Return the README's lines from a text to the next prompt or blank line."""
    rest = (TOP / "README.md").read_text().partition(beginning)[2]
    return textwrap.dedent(re.split(r"\n\n|\n    n1# ", rest)[0]).strip("\n")


@pytest.mark.parametrize(("program", "line"), [(svcmgr, "svcmgr -s web print status"), (svcmon, "svcmon")])
def test_readme_shows_the_real_output(tmp_path, monkeypatch, capfd, program, line):
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    (tmp_path / "nginx").symlink_to("/bin/true")
    (root.etc / "web.env").write_text(SERVICE.format(top=tmp_path) + block_after("web.env`:\n\n") + "\n")
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    monkeypatch.setenv("OSVC_NODENAME", "n1")
    instance = {"ok": True, "service": "web", "state": "STARTED", "status": "up"}
    monkeypatch.setattr(daemon_link, "ask_daemon", lambda *_: instance)
    monkeypatch.setattr(daemon_link.InstanceCache, "instance", lambda *_: instance)
    monkeypatch.setattr(sync_schedule, "is_late", lambda *_: False)
    monkeypatch.setattr("sys.argv", line.split())
    assert program.main(line.split()[1:]) == 0
    printed = [row.rstrip() for row in capfd.readouterr().out.splitlines()]
    assert printed == block_after(f"n1# {line}\n").splitlines(), "\n".join(printed)
