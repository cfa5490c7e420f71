"""`hbmgr add` finds data that no process has open, and says where it is not sure."""

import os
import pwd

import pytest

from opensvc_hb.admin.data.hints import HintFinder, Traces
from opensvc_hb.linux.managers.packages import settings_named_like
from opensvc_hb.linux.tracking import settings
from tests.unit.admin.data_cluster import fill


@pytest.fixture
def found(tmp_path):
    """Make some files; return for each hint whether it has no doubt."""

    def find(files, covered=(), foreign=None, **traces):
        fill(tmp_path, files)
        for folder in filter(os.path.isdir, tmp_path.rglob("*")):
            folder.chmod(0o755)
        hints = HintFinder(covered, foreign or {}, str(tmp_path)).hints(Traces(**traces))
        return {hint.place.path: not hint.doubt for hint in hints}

    return find


def test_package_gives_its_spool_and_the_mailboxes_but_no_log_or_cache(found):
    folders = ["/var/spool", "/var/spool/post", "/var/log/post", "/var/cache/post"]
    files = {f"{folder[1:]}/a": "1" for folder in (*folders, "/var/mail")}
    hints = found(files, package_files={"post": folders}, virtual_packages=["mail-transport-agent"])
    assert hints == {"/var/spool/post": True, "/var/mail": True}


def test_marks_of_enabled_modules_stay_on_each_node(found):
    """An upgrade on the spare node reads them."""
    files = {"var/lib/web/module/a": "", "var/lib/lang/modules/a": "", "var/lib/lang/sessions/s": "1"}
    hints = found(files, package_files={"web": ["/var/lib/web", "/var/lib/lang"]})
    assert hints == {"/var/lib/lang/sessions": True}


@pytest.mark.parametrize(
    ("line", "hints"),
    [
        ("path = /srv/my files", {"/srv/my files": True}),
        ("root /data;", {"/data": True}),
        ("location = maildir:/data/%u/mail", {"/data": True}),
        ('file "/srv/my files/not yet there";', {"/srv/my files": True}),
        ("home = /home/%u", {"/home": False}),
        ("plugins /opt/tool/lib", {"/opt/tool": False}),
        ("# root /data\n; path = /data\nurl http://host/data\nlocation /nothing\ninclude /etc/app", {}),
    ],
)
def test_paths_in_settings_are_hints_whatever_the_format(found, line, hints):
    """A comment, a URL and a further file of settings name no data."""
    files = dict.fromkeys(("srv/my files/a", "data/a", "home/a/b", "opt/tool/lib/a", "etc/app/a"), "1")
    assert found(files, texts={"app.conf": settings.without_comments(line)}) == hints


def test_no_hint_contains_a_mount_point_and_that_of_another_service_is_named(found):
    files = dict.fromkeys(("var/www/ours/a", "var/www/theirs/a", "var/www/rest/a"), "1")
    texts = {"web.conf": "/var/www /var/www/ours /var/www/theirs"}
    hints = found(files, ["/var/www/ours"], {"/var/www/theirs": "shop"}, texts=texts)
    assert hints == {"/var/www/rest": False, "/var/www/theirs": False}


def test_directory_of_a_user_is_in_doubt_if_another_unit_has_that_user(found):
    account = pwd.struct_passwd(("dns", "x", os.getuid(), os.getgid(), "", "/var/cache/dns", ""))
    files = ("var/lib/zones/a", "var/cache/dns/a", "var/cache/x/a", "var/lib/z.before-dns-20260101-120000/a")
    hints = found(dict.fromkeys(files, "1"), accounts=[account], other_users={"dns": "other.service"})
    assert hints == {"/var/lib/zones": False, "/var/cache/dns": True}


def test_settings_are_found_by_the_name_of_the_package(tmp_path):
    """The unit may have another name."""
    fill(tmp_path, dict.fromkeys(("bind/a", "ftp.conf", "bindresvport.blacklist"), ""))
    assert settings_named_like(["bind9", "ftp-server"], str(tmp_path)) == [
        f"{tmp_path}/bind",
        f"{tmp_path}/ftp.conf",
    ]


def test_people_count_if_the_settings_name_them_or_the_application_uses_pam(monkeypatch):
    monkeypatch.setattr(settings, "text_of", lambda _path: "bin:x:2:2\nann:x:1000:1\nbob:x:1001:1")
    monkeypatch.setattr(settings, "names_in", lambda _path: ["files"])
    monkeypatch.setattr(settings, "settings_texts", lambda _paths: [("a.conf", "users = bin, bob")])
    assert settings.login_users(["/etc/web"]) == ["bob"]
    assert settings.login_users(["/etc/files"]) == ["ann", "bob"]


def test_backups_are_never_proposed_without_doubt(found):
    files = dict.fromkeys(("srv/backup/a", "srv/shop.old/a", "srv/db-dumps/a", "srv/shop/backups/a"), "1")
    account = pwd.struct_passwd(("shop", "x", os.getuid(), os.getgid(), "", "/nowhere", ""))
    hints = found(files, accounts=[account], texts={"shop.conf": "/srv/db-dumps /srv/shop/backups"})
    assert hints == {"/srv": False, "/srv/shop": True, "/srv/db-dumps": False}
