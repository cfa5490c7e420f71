"""hbmgr support packs what a colleague needs, and no secret, wherever the secret is kept."""

import base64
import json
import os
import sys
import tarfile

import pytest

from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.support import command as support
from opensvc_hb.cli.hbmgr.support import masking
from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.daemon.journal.format import encode_record
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links.wire import keyring

# Each secret has the word "planted".
FILES = {
    "etc/opensvc/hb/nodes": "n1\nn2\n",
    "etc/opensvc/hb/monitor": "n1 unicast eth1 10.0.1.2 5010 5\n",
    "etc/opensvc/hb/services": "old /srv/old -w planted-column n1 n2 /bin/true\n",
    "etc/opensvc/hb/hb.conf": """[hb]
takeover = ask
# the card's login is planted-comment
[fence#n1]
ip = 192.0.2.101
password = planted-fence two planted-words
hexadecimal_kg = planted-kg
community = planted-community
[fence#n2]
command = /usr/bin/power -x planted-argument off
password_script = /bin/echo planted-script
[etcd]
password_file = TOP/root/etcd
key = TOP/root/client.pem
""",
    "etc/opensvc/hb/hb.conf.bak": "[fence#n1]\npassword = planted-backup\n",
    "etc/opensvc/hb/conf.d/cards.conf": "[fence#n3\npasswd: planted-broken planted-file\n",
    "etc/opensvc/hb/web.password": "\ufeffplanted-web\n",
    "etc/opensvc/cluster.conf": "[cluster]\nsecret = planted-cluster\n",
    "etc/opensvc/node.conf": "[node]\nuuid = planted-uuid\ndbopensvc = https://me:planted-url@collector/\n",
    "etc/opensvc/auth.conf": "[array]\nkey = planted-array\n",
    "etc/opensvc/namespaces/test/svc/db.conf": "[stonith#1]\ncmd = ipmitool -P planted-ipmi power off\n",
    "etc/opensvc/namespaces/test/sec/db.conf": "[data]\nroot = planted-sec\n",
    "etc/opensvc/web.env": """[DEFAULT]
nodes = n1 n2
[env]
word = planted-reference
[fs#1]
mnt_opt = rw,password=planted-mount,vers=3,credentials=TOP/root/smb
[container#1]
environment = "DB_PASSWORD=planted-one planted-two" LOGIN=planted-variable API_TOKEN={env.word}
blocking_pre_start@n2 = /usr/bin/login-tool -x planted-trigger
check = /usr/bin/probe -z planted-check ping
comment = curl -u admin:planted-curl; redis-cli -a planted-redis ping
run_args = -e MYSQL_PWD=planted-run --env 'REDIS_PASS=planted-three planted-four'
[app#1]
start = /srv/run --db-password planted-option
check = mysqladmin -uroot -pplanted-mysql ping
[stonith#1]
password@n1 =
    planted-continued
""",
    "root/etcd": "planted-etcd\n",
    "root/client.pem": "-----BEGIN PRIVATE KEY-----\nplanted-pem\n-----END PRIVATE KEY-----\n",
    "root/smb": "username=me\npassword=planted-smb\n",
    "var/log/opensvc/hb.journal": '{"text":"failed: token=planted-journal","reason":"said planted-etcd"}\n',
    "var/log/opensvc/web.log": "start done\nAuthorization: Bearer planted-bearer\n",
}
# A program has printed these secrets of the configuration, without their names.
PRINTED = "kg community web cluster url array ipmi reference mount smb pem option mysql continued script run"


@pytest.fixture
def node(tmp_path, monkeypatch):
    """The tree of n1, whose ssh reaches nothing."""
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text.replace("TOP", str(tmp_path)))
    keyring.write(tmp_path / "etc/opensvc/hb/key", keyring.generate())
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    monkeypatch.setenv("OSVC_NODENAME", "n1")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(support, "_SYSTEM_COMMANDS", ("uname -a", "no-such-program"))
    set_ssh(tmp_path, "echo 'No route to host' >&2; exit 255")
    return tmp_path


@pytest.fixture
def no_commands(monkeypatch):
    monkeypatch.setattr(support, "_OWN_COMMANDS", ())


def set_ssh(node, line):
    (node / "ssh").write_text(f"#!/bin/sh\n{line}\n")
    (node / "ssh").chmod(0o755)


def pack(node):
    """The exit code, and the archive's texts by their names below its folder."""
    code = run(["support", "--output", str(node / "case.tar.gz")])
    with tarfile.open(node / "case.tar.gz") as archive:
        return code, {m.name.partition("/")[2]: archive.extractfile(m).read().decode() for m in archive}


@pytest.mark.slow
def test_support_archive_of_two_nodes_contains_no_secrets(node):
    key = (node / "etc/opensvc/hb/key").read_text().split()[-1]
    printed = [
        *(f"planted-{word}" for word in PRINTED.split()),
        key,
        base64.b64encode(b"planted-etcd").decode(),
    ]
    (node / "var/tmp/opensvc").mkdir(parents=True)
    (node / "var/tmp/opensvc/svc_web_1.log").write_text("\n".join(printed))
    hbmgr = f"OSVC_NODENAME=n2 {sys.executable} -m opensvc_hb.cli.hbmgr"
    set_ssh(node, f"printf Welcome; for line; do :; done; {hbmgr} ${{line#*hbmgr}}")
    code, texts = pack(node)
    assert code is ExitCode.DONE
    assert [(name, line) for name in texts for line in texts[name].splitlines() if "planted-" in line] == []
    for name in ("n1", "n2"):
        assert set(texts[f"{name}/var/tmp/opensvc/svc_web_1.log"].split()) == {"***"}
        assert "takeover = ask\n#\n[fence#n1]\nip = 192.0.2.101\n" in texts[f"{name}/etc/opensvc/hb/hb.conf"]
        assert json.loads(texts[f"{name}/var/log/opensvc/hb.journal"])["reason"] == "said ***"
        assert texts[f"{name}/commands/hbmgr-version.txt"].startswith("hbmgr 0.")
        assert "hb.conf" in texts[f"{name}/commands/hbmgr-check-all.txt"]
    assert not any(key in text for text in texts.values())
    assert (node / "case.tar.gz").stat().st_mode & 0o777 == 0o600


@pytest.mark.usefixtures("no_commands")
def test_support_archive_lists_unreachable_node_and_overwrites_no_existing_file(node, capsys):
    code, texts = pack(node)
    assert (code, texts["n1/etc/opensvc/hb/nodes"]) == (ExitCode.PARTLY, "n1\nn2\n")
    assert "n2 is missing (No route to host)" in capsys.readouterr().out
    assert "No route to host" in texts["n2/missing.txt"]
    with pytest.raises(HbError, match="exists already"):
        pack(node)


@pytest.mark.usefixtures("no_commands")
def test_long_log_in_support_archive_is_truncated_at_line_boundary(node, monkeypatch):
    """A cut inside a line would pack a password without its name."""
    monkeypatch.setattr(support, "FILE_BYTES_MAX", 1000)
    (node / "var/log/opensvc/web.log").write_text(f"password={'x' * 1000}\nthe end\n")
    assert pack(node)[1]["n1/var/log/opensvc/web.log"] == "the end\n"


@pytest.mark.parametrize(
    "text", ["password_file = /etc/word", '"key_ids": [1]', "passed: 3", "mkdir -p /srv", "http://n1:8480/a"]
)
def test_text_that_only_resembles_a_secret_is_not_redacted(text):
    assert masking.mask_secrets(text, ["n1"]) == text


@pytest.mark.usefixtures("no_commands")
@pytest.mark.parametrize(
    "section",
    [
        "[check#1]\ncheck = /bin/sh -w Zq7-xK2mVw && /bin/sh ; exit $?",
        "[check#1]\ncheck = /bin/sh -c 'probe -wZq7-xK2mVw'",
        "[check#1]\r\nCheck@n2: /bin/sh\r\n  -U admin%Zq7-xK2mVw\r",
        "[container#1]\nrun_args = -e AUTH=admin/Zq7-xK2mVw",
        "[container#1]\nenv_files = TOP/variables",
        "[app#1]\nocf_login = Zq7-xK2mVw",
        "[env]\nword = Zq7-xK2mVw",
        "[evn]\nword = Zq7-xK2mVw",
        "[container#1]\nrun_arg = -e DB=Zq7-xK2mVw",
        "[stonith#1]\npasword = Zq7-xK2mVw",
        "[app#1]\nstart = /bin/sh \\\n-w Zq7-xK2mVw",
        "[app#1]\nstart = /bin/sh \\\n-w Zq7-xK2mVw --host=db",
        "[app#1]\ntimeout = 5\n  -w Zq7-xK2mVw",
        "[app#1]\nstart = /bin/sh -w Zq7-xK2mVw\nstart = /bin/sh",
        "[app#1]\rstart = /bin/sh -w Zq7-xK2mVw\r",
        "[app#1]\nstart = /bin/sh -w Zq7-xK2mVw\n\0\0",
        "start = /bin/sh -w Zq7-xK2mVw",
    ],
)
def test_argument_or_variable_is_masked_everywhere_whatever_its_name(node, section):
    (node / "variables").write_text("export LOGIN='Zq7-xK2mVw'\n")
    (node / "etc/opensvc/shop.env").write_text(section.replace("TOP", str(node)) + "\n")
    log = "shop: /bin/sh start: Zq7-xK2mVw!\nZq7-\n    xK2mVw!\nZq7-xK2m\n"
    (node / "var/log/opensvc/shop.log").write_text(log)
    _, texts = pack(node)
    assert [name for name in texts if "xK2m" in texts[name]] == []
    assert texts["n1/var/log/opensvc/shop.log"] == "shop: /bin/sh start: ***!\n***!\n***\n"


@pytest.mark.usefixtures("no_commands")
def test_secret_that_one_log_names_is_masked_in_the_others(node):
    (node / "var/log/opensvc/shop.log").write_text("refused planted-journal\n")
    assert pack(node)[1]["n1/var/log/opensvc/shop.log"] == "refused ***\n"


def test_short_argument_is_left_out_of_the_file_and_the_program_stays():
    """The argument is too short to be masked by its value."""
    text = "[app#1]\nstart = /bin/sh --pin 123\ntimeout = 123\n"
    assert masking.without_private_values(text) == "[app#1]\nstart = /bin/sh --pin ***\ntimeout = 123\n"


def test_argument_that_is_a_plain_word_spoils_no_other_word_and_no_key():
    text = '{"version":1,"lease":"release lease -please 10.0.0.2"}'
    masked = masking.mask_secrets(text, ["lease", "version 1", "10.0.0.2"])
    assert masked == '{"version":1,"lease":"release *** -p*** 10.0.0.2"}'


@pytest.mark.usefixtures("no_commands")
def test_each_nodes_secrets_are_masked_in_the_texts_of_the_other(node):
    """Nothing but the other node's configuration shows that these words are secrets."""
    (node / "var/log/opensvc/web.log").write_text("n2 said swordfish\n")
    answer = {"texts": {"web.log": "n1 said planted-check"}, "secrets": ["swordfish"]}
    set_ssh(node, f"echo '{json.dumps(answer)}'")
    _, texts = pack(node)
    assert texts["n1/var/log/opensvc/web.log"] == "n2 said ***\n"
    assert texts["n2/web.log"] == "n1 said ***"
    assert not any("swordfish" in text for text in texts.values())


@pytest.mark.parametrize(
    ("ssh", "code"),
    [
        ("exit 255", ExitCode.PARTLY),
        ("""case "$*" in *--unmasked) exit 2;; esac; echo '{"a": "b"}'""", ExitCode.PARTLY),
    ],
)
def test_possible_secrets_of_a_dead_or_older_node_are_masked(node, monkeypatch, ssh, code):
    reason = "DB.APP#1 pre_start exited with 1: cannot connect with: -w {} as {}"
    record = JournalRecord(
        1.0, "", "n2", "db", "state", "", "start failed", reason.format("swordfish", "app/Zq7x")
    )
    (node / "var/log/opensvc/hb.n2.journal").write_bytes(encode_record(record))
    status = json.dumps({"findings": [{"node": "n2", "text": "db.env:3: 'Kv9y' is no keyword"}]})
    monkeypatch.setattr(support, "_run_commands", lambda: {"commands/hbmgr-status-format-json.txt": status})
    set_ssh(node, ssh)
    exit_code, texts = pack(node)
    assert exit_code is code
    assert json.loads(texts["n1/var/log/opensvc/hb.n2.journal"])["reason"] == reason.format("***", "***")
    assert "'***' is no keyword" in texts["n1/commands/hbmgr-status-format-json.txt"]
