"""`hbmgr add` writes `keep_locks`, or says why the clients of an NFS share lose their locks."""

from types import SimpleNamespace

import pytest

from opensvc_hb.admin.services import nfs_locks
from opensvc_hb.node.paths import Root

ADDRESS = "[ip#1]\nipname = 192.0.2.10\n"
DISK = "[fs#1]\nmnt = /srv/files\n"
SHARE = "[share#1]\ntype = nfs\npath = /srv/files/team\nopts = *(rw)\n"


@pytest.fixture
def session(tmp_path, monkeypatch):
    monkeypatch.setattr(nfs_locks, "is_run_by_systemd", lambda _top: True)
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    return SimpleNamespace(root=root, node="n1")


def test_share_on_a_disk_with_an_address_keeps_its_locks(session):
    policy = nfs_locks.lock_policy(session, "files", ADDRESS + DISK + SHARE, is_embedded=True)
    assert policy == (["share#1.keep_locks=true"], ())


@pytest.mark.parametrize("text", [ADDRESS + DISK, f"{ADDRESS}{DISK}{SHARE}keep_locks = false\n"])
def test_file_without_a_share_or_with_its_own_choice_stays(session, text):
    assert nfs_locks.lock_policy(session, "files", text, is_embedded=True) == ((), ())


@pytest.mark.parametrize(
    ("text", "other", "is_embedded", "cause"),
    [
        (ADDRESS + DISK + SHARE, DISK, False, "only the embedded agent"),
        (ADDRESS + SHARE, DISK, True, "on no disk"),
        (DISK + SHARE, DISK, True, "no address"),
        (ADDRESS + DISK + SHARE, SHARE, True, "The clients of homes also lose theirs"),
    ],
)
def test_case_that_cannot_be_had_is_named(session, text, other, is_embedded, cause):
    (session.root.etc / "homes.env").write_text(other)
    policy = nfs_locks.lock_policy(session, "files", text, is_embedded)
    assert not policy.keyword_lines
    assert [cause in warning for warning in policy.warnings] == [True]
