"""The mount points of a service with `guard_jobs`, if the node's own disk takes no new directory."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.lab

REVIEW = """
import os, pathlib
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.service import mount_points
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.paths import Root
mount_points.busy_packager = str
loader = Loader(Root(pathlib.Path(os.environ["OSVC_ROOT"])), "n1")
mount_points.MountPoints(loader, loader.service("db")).review([])
print(sum(each.prevents for each in round_findings(loader, "db")))
"""
SCRIPT = """
svc() { "$PYTHON" -m opensvc_hb.cli.svcmgr -s db "$@"; }
count_errors() { "$PYTHON" -c "$REVIEW"; }
hostname n1
mount --make-rshared /
mkdir -p disk data/files node/etc/opensvc node/var/lib/opensvc/hb
echo row >data/files/rows
cat >node/etc/opensvc/db.env <<END
[DEFAULT]
service_type = DEV
nodes = n1
guard_jobs = true
[fs#1]
type = bind
dev = $PWD/data
mnt = $PWD/disk/db
[fs#2]
type = bind
dev = $PWD/disk/db/files
mnt = $PWD/disk/lib/files
END
mount -t tmpfs -o nr_inodes=20 disk disk
mkdir -p disk/db disk/lib/files disk/reserve
ln -s "$PWD/disk/reserve" node/var/lib/opensvc/hb/mount-points
test "$(count_errors)" = 0
test ! -e disk/db

if touch disk/{1..20} 2>/dev/null; then exit 1; fi
test "$(count_errors)" = 0
svc start
grep row disk/lib/files/rows
svc stop
test ! -e disk/db

rm node/var/lib/opensvc/hb/mount-points
if touch disk/{1..20} 2>/dev/null; then exit 1; fi
test "$(count_errors)" -gt 0
rm -f disk/{1..20}
test "$(count_errors)" = 0

mount -o remount,ro disk
test "$(count_errors)" -gt 0
"""


def test_full_disk_is_an_error_only_without_a_reserve_on_it_and_a_read_only_one_always(tmp_path, needs_root):
    variables = {
        "OSVC_ROOT": f"{tmp_path}/node",
        "PYTHON": sys.executable,
        "REVIEW": REVIEW,
    }
    argv = ["unshare", "--mount", "--uts", "--propagation", "private", "bash", "-exc", SCRIPT]
    subprocess.run(argv, cwd=tmp_path, env={**os.environ, **variables}, check=True)
