"""The RPM packages can be built here; the lab installs them."""

from __future__ import annotations

import subprocess
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]


def test_the_rpm_packages_are_built_with_their_files(tmp_path):
    """The spec's scripts run with /bin/sh, which is not bash on Debian."""
    subprocess.run([TOP / "packaging/build-rpm", tmp_path], check=True)
    files = {
        path.name.rsplit("-", 2)[0]: subprocess.run(
            ["rpm", "--query", "--list", "--package", path], check=True, capture_output=True, text=True
        ).stdout.splitlines()
        for path in tmp_path.glob("*.rpm")
    }
    assert {"/usr/bin/hbmgr", "/usr/lib/sysusers.d/opensvc-hb.conf"} <= set(files["opensvc-hb"])
    assert "/usr/bin/svcmgr" in files["opensvc-hb-agent"]
    assert "/usr/bin/openha" in files["opensvc-hb-openha"]
