"""A service with `guard_jobs` starts although the node's own disk takes no mount point."""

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
assert not [each for each in round_findings(loader, "db") if each.prevents]
print(*(each.subject for each in mount_points.MountPoints(loader, loader.service("db")).review([])))
"""
SCRIPT = """
svc() { "$PYTHON" -m opensvc_hb.cli.svcmgr -s db "$@"; }
review() { "$PYTHON" -c "$REVIEW" || echo failed; }
hostname n1
mount --make-rshared /
mkdir -p disk data/files node/etc/opensvc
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
mkdir -p disk/db disk/lib/files disk/lib/backup
mount -t tmpfs backup disk/lib/backup
echo kept >disk/note
ln -s note disk/link
test -z "$(review)"
test ! -e disk/db

eval "$SPOIL"
test -z "$(review)"
cat /proc/self/mountinfo >before
svc start
grep row disk/lib/files/rows
grep kept disk/link
echo kept >disk/lib/backup/copy
if touch disk/lost-at-boot; then exit 1; fi
test "$(review)" = stand-in
svc stop
diff before /proc/self/mountinfo
grep kept disk/lib/backup/copy

mount -o remount,rw,nr_inodes=99 disk
mkdir disk/db
mount -o remount,ro disk
test "$(review)" = "$PWD/disk/db"
"""
SPOILS = {"full": "touch disk/{1..20} 2>/dev/null || true", "read-only": "mount -o remount,ro disk"}


@pytest.mark.parametrize("disk", SPOILS)
def test_start_needs_no_write_and_stop_leaves_the_mounts_of_the_node(tmp_path, needs_root, disk):
    variables = {
        "OSVC_ROOT": f"{tmp_path}/node",
        "PYTHON": sys.executable,
        "REVIEW": REVIEW,
        "SPOIL": SPOILS[disk],
    }
    argv = ["unshare", "--mount", "--uts", "--propagation", "private", "bash", "-exc", SCRIPT]
    subprocess.run(argv, cwd=tmp_path, env={**os.environ, **variables}, check=True)
