"""The NFS share driver, beside an exportfs that keeps its list as the real one does."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.agent.resource import ActionError, CommandResult, Status
from tests.unit.driver_loader import Recorder, checked, context, converted, driver, module

ETAB = (
    "/srv/web\tclient1.example.com(rw,sync,wdelay,hide,nocrossmnt,insecure,root_squash,no_all_squash,"
    "subtree_check,secure_locks,acl,no_pnfs,fsid=0,anonuid=65534,anongid=65534,"
    "sec=sys,rw,root_squash,no_all_squash)\n"
    "/srv/with\\040space\tfe80::1(ro,sync,sec=krb5:sys,ro)\n"
    "/srv/web\t*(ro,sync)\n"
)
"""As exportfs of nfs-utils 2.6.2 writes it."""

DEFAULTS = {
    "access": "ro",
    "sync": "sync",
    "port": "secure",
    "root": "root_squash",
    "tree": "no_subtree_check",
    "anonuid": "anonuid=65534",
}
WORDS = {
    "rw": "access",
    "ro": "access",
    "insecure": "port",
    "no_root_squash": "root",
    "subtree_check": "tree",
    "no_subtree_check": "tree",
}
NAMES = {"client1": "client1.example.com", "n3": "n3"}


class Exportfs:
    """An exportfs with its list of exports; hosts get their canonical names, and none without DNS."""

    def __init__(self, folder):
        self.etab = folder / "etab"
        self.names = dict(NAMES)
        self.hangs = False
        self.ran = []

    def run(self, argv, timeout_s):
        self.ran.append(" ".join(argv))
        if argv[:2] == ["getent", "ahosts"]:
            name = self.names.get(argv[2])
            return CommandResult(
                tuple(argv), 0 if name else 2, f"10.0.0.2 STREAM {name}\n" if name else "", ""
            )
        assert argv[:3] == ["env", "RES_OPTIONS=timeout:1 attempts:1", "exportfs"]
        if self.hangs and argv[3] != "-f":
            raise ActionError("'exportfs' did not end within 60 s, killed")
        status, error = self.export(argv[3:]) if argv[3] == "-i" else self.unexport(argv[3:])
        return CommandResult(tuple(argv), status, "", error)

    def export(self, words):
        options = words[2].split(",") if words[1] == "-o" else []
        client, path = self.target(words[-1])
        if "bad" in options:
            return 1, f"exportfs: {words[-1]}: unknown keyword bad\n"
        effective = dict(DEFAULTS, **{WORDS.get(word, word.partition("=")[0]): word for word in options})
        self.take(client, path)
        self.add(f"{path}\t{client}({','.join(effective.values())})")
        return 0, ""

    def unexport(self, words):
        if words == ["-f"]:
            return 0, ""
        assert words[0] == "-u"
        found = self.take(*self.target(words[1]))
        return (0, "") if found else (1, f"exportfs: Could not find '{words[1]}' to unexport.\n")

    def target(self, word):
        client, _, path = word.rpartition(":/")
        return self.names.get(client.strip("[]"), client.strip("[]")), f"/{path}"

    def lines(self):
        return self.etab.read_text().splitlines() if self.etab.exists() else []

    def add(self, line):
        self.etab.write_text("".join(f"{each}\n" for each in [*self.lines(), line]))

    def take(self, client, path):
        kept = [line for line in self.lines() if not line.startswith(f"{path}\t{client}(")]
        found = len(kept) < len(self.lines())
        self.etab.write_text("".join(f"{line}\n" for line in kept))
        return found

    def clients(self):
        return [line.partition("\t")[2].partition("(")[0] for line in self.lines()]


def file_system(mnt):
    return SimpleNamespace(group="fs", rid="fs#1", options={"mnt": str(mnt)})


class Bed:
    """A node with a directory to share, and what is mounted on it."""

    def __init__(self, folder):
        self.folder = folder
        self.path = folder / "srv/web"
        self.path.mkdir(parents=True)
        self.exportfs = Exportfs(folder)
        self.recorder = Recorder()
        (folder / "proc/self").mkdir(parents=True)
        self.mount()

    def mount(self, *places):
        lines = (f"4{at} 22 253:{at} / {point} rw - ext4 /dev/x rw\n" for at, point in enumerate(places))
        (self.folder / "proc/self/mountinfo").write_text("".join(lines))

    def serve(self, threads=8):
        (self.folder / "proc/fs/nfsd").mkdir(parents=True, exist_ok=True)
        (self.folder / "proc/fs/nfsd/threads").write_text(f"{threads}\n")

    def share(self, opts, path=None, around=()):
        kind = driver("share.nfs")
        driver_context = context(
            self.folder, self.recorder, run=self.exportfs.run, service_resources=lambda: tuple(around)
        )
        made = kind(
            "share#1", converted(kind, type="nfs", path=str(path or self.path), opts=opts), driver_context
        )
        made.proc_path = self.folder / "proc"
        made.etab = self.exportfs.etab
        made.exports_folder = self.folder / "exports.d"
        return made

    def own_fs(self):
        """A file system of the service on which the directory lies, mounted."""
        self.mount(self.path)
        return file_system(self.path)

    def file(self):
        return (self.folder / "exports.d/opensvc-hb-svc1-share-1.exports").read_text().splitlines()[1:]


@pytest.fixture
def bed(tmp_path):
    return Bed(tmp_path)


def test_nfs_export_list_is_parsed():
    found = module("share._exports").parse_etab(ETAB)
    assert [(each.path, each.client) for each in found] == [
        ("/srv/web", "client1.example.com"),
        ("/srv/with space", "fe80::1"),
        ("/srv/web", "*"),
    ]
    assert found[1].options == ("ro", "sync", "sec=krb5:sys", "ro")
    assert found[1].target == "[fe80::1]:/srv/with space"
    assert module("share._exports").parse_etab(ETAB.replace(")\n", ") more(1)\n")) == found


@given(st.text())
def test_export_list_parser_accepts_any_text_without_crash(text):
    for export in module("share._exports").parse_etab(text):
        assert export.path
        assert export.client


@pytest.mark.parametrize(
    ("wanted", "missing"),
    [
        ("rw,insecure,subtree_check", ()),
        ("anonuid=65534,secure_locks,fsid=root,sync", ()),
        ("anonuid=0xfffe,auth_nlm,fsid=0,acl,hide", ()),
        ("sec=sys,rw,root_squash", ()),
        ("sec=unix", ()),
        ("ro,rw", ()),
        ("rw,ro", ("ro",)),
        ("no_root_squash", ("no_root_squash",)),
        ("fsid=1,rw", ("fsid=1",)),
        ("sec=krb5", ("sec=krb5=yes",)),
        ("mp=/srv,nordirplus", ("mountpoint=/srv", "nordirplus=yes")),
    ],
)
def test_export_options_are_compared_ignoring_defaults_and_synonyms(wanted, missing):
    exports = module("share._exports")
    current = exports.parse_etab(ETAB)[0].options
    assert exports.missing_options(wanted.split(","), current) == missing


def test_start_exports_and_stop_unexports_each_client(bed):
    made = bed.share("10.77.1.0/24(rw,no_subtree_check) *(ro)")
    assert made.status() is Status.DOWN
    made.start()
    assert made.activated is True
    assert made.status() is Status.UP
    made.start()
    assert made.activated is False
    assert made.held() == (f"export of {bed.path} to 10.77.1.0/24", f"export of {bed.path} to *")
    made.stop()
    assert made.held() == ()
    made.stop()
    assert bed.recorder.texts("INFO") == [
        f"exportfs -i -o rw,no_subtree_check 10.77.1.0/24:{bed.path}",
        f"exportfs -i -o ro *:{bed.path}",
        f"{bed.path} is already up",
        f"exportfs -u 10.77.1.0/24:{bed.path}",
        f"exportfs -u *:{bed.path}",
        f"{bed.path} is already down",
    ]


def test_status_warns_when_exported_clients_or_options_differ_from_config(bed):
    bed.share("n3(rw)").start()
    bed.exportfs.ran.clear()
    assert bed.share("n3(rw)").status() is Status.UP
    assert bed.exportfs.ran == [], "exportfs asks for the names of all clients, which hangs without DNS"
    assert bed.share("n9(rw)").status() is Status.DOWN
    made = bed.share("n3(rw) n9(rw)")
    assert made.status() is Status.WARN
    assert made.messages == [f"{bed.path} not exported to client n9"]
    made = bed.share("n3(rw,no_root_squash)")
    assert made.status() is Status.WARN
    assert made.messages == [
        f"{bed.path} is exported to client n3 with missing options: current "
        "'anonuid=65534,no_subtree_check,root_squash,rw,secure,sync', minimum required 'rw,no_root_squash'"
    ]


def test_export_client_is_matched_by_canonical_host_name(bed):
    bed.share("client1(rw)").start()
    assert bed.exportfs.clients() == ["client1.example.com"]
    assert bed.share("client1(rw)").status() is Status.UP
    bed.exportfs.names.clear()
    made = bed.share("client1(rw)")
    assert made.status() is Status.UP
    made.stop()
    assert bed.exportfs.clients() == []


def test_export_missing_from_our_exports_file_is_found_by_resolving_client_name(bed):
    made = bed.share("client1(rw)")
    made.start()
    made.file.unlink()
    assert made.status() is Status.UP
    made.stop()
    assert bed.exportfs.clients() == []


def test_exports_survive_nfs_server_restart(bed):
    made = bed.share("client1(rw) fe80::1(ro,mp)", around=[bed.own_fs()])
    made.start()
    assert bed.file() == [
        f"{bed.path} client1.example.com(rw,mp={bed.path}) # client1",
        f"{bed.path} fe80::1(ro,mp) # fe80::1",
    ]
    made.stop()
    assert list((bed.folder / "exports.d").iterdir()) == []


def test_unwritable_exports_directory_is_only_a_warning(bed):
    (bed.folder / "exports.d").write_text("a file")
    made = bed.share("n3(rw)")
    made.start()
    assert made.status() is Status.UP
    assert "a restart of the NFS server will end this export" in bed.recorder.texts("WARNING")[0]


def test_stale_export_from_before_power_cut_counts_as_neither_up_nor_in_use(bed):
    made = bed.share("n3(rw)", around=[bed.own_fs()])
    made.start()
    assert made.status() is Status.UP
    bed.mount()
    assert made.status() is Status.DOWN
    assert made.held() == ()
    bed.serve()
    assert made.held() == (f"export of {bed.path} to n3",)


def test_exported_path_behind_symlink_is_recognised(bed):
    (bed.folder / "link").symlink_to(bed.path)
    made = bed.share("n3(rw)", path=bed.folder / "link")
    made.start()
    assert made.status() is Status.UP
    assert bed.exportfs.lines()[0].startswith(f"{bed.path}\t")
    made.stop()
    assert bed.exportfs.lines() == []


def test_stop_removes_manual_exports_of_service_directories(bed):
    options = {"path": str(bed.path), "opts": (("n3", ("rw",)),)}
    others = SimpleNamespace(group="share", rid="share#2", options=options)
    for around, left in (([bed.own_fs(), others], ["n3"]), ([others], ["n3", "10.0.0.9"])):
        made = bed.share("client1(rw)", around=around)
        made.start()
        bed.exportfs.export(["-i", "-o", "rw", f"n3:{bed.path}"])
        bed.exportfs.export(["-i", "-o", "rw", f"10.0.0.9:{bed.path}"])
        made.stop()
        assert made.held() == ()
        assert bed.exportfs.clients() == left


def test_hung_exportfs_does_not_block_stop(bed):
    bed.exportfs.add("/srv/other\tnobody-knows(rw)")
    made = bed.share("n3(rw)")
    made.start()
    bed.exportfs.hangs = True
    made.stop()
    assert bed.exportfs.clients() == ["nobody-knows"]
    assert bed.exportfs.ran[-1].endswith("exportfs -f")


def test_only_missing_exports_are_added(bed):
    bed.share("10.77.1.0/24(rw) *(ro)").start()
    made = bed.share("10.77.1.0/24(rw) *(rw)")
    del bed.recorder.lines[:]
    made.start()
    assert made.activated is False
    assert bed.recorder.texts("INFO") == [f"exportfs -i -o rw *:{bed.path}"]


def test_failed_start_removes_its_exports(bed):
    made = bed.share("n3(rw) n4(bad)")
    with pytest.raises(ActionError, match="unknown keyword bad"):
        made.start()
    assert bed.exportfs.clients() == []


def test_ipv6_client_address_is_bracketed(bed):
    """exportfs could not tell the address from the path otherwise."""
    made = bed.share("fe80::1(rw)")
    made.start()
    assert bed.exportfs.ran[-1].endswith(f"exportfs -i -o rw [fe80::1]:{bed.path}")
    assert made.status() is Status.UP
    made.stop()
    assert bed.exportfs.ran[-1].endswith(f"exportfs -u [fe80::1]:{bed.path}")


def test_problems_that_would_fail_nfs_export_are_reported_in_advance(bed):
    made = bed.share("n3(rw) nobody(rw) 10.0.0.0/24(rw)", path=bed.folder / "nowhere")
    made.tools_path = ""
    missing = checked(made)[-1]
    assert missing == "exportfs is not installed: apt install nfs-kernel-server"
    (bed.folder / "exportfs").touch(0o755)
    made.tools_path = str(bed.folder)
    assert [line.partition(":")[0] for line in checked(made)] == [
        f"directory {bed.folder}/nowhere does not exist on this node",
        "the NFS server does not run on this node",
        "client nobody has no address",
    ]
    bed.serve()
    around = [file_system(bed.folder / "nowhere")]
    made = bed.share("n3(rw)", path=bed.folder / "nowhere/data", around=around)
    made.tools_path = str(bed.folder)
    assert checked(made) == ()


@pytest.mark.parametrize("opts", ["", "n3", "n3(rw", "n3(rw) n3(ro)", "(rw)", "n3(a b)"])
def test_malformed_export_options_are_refused(opts):
    expected = f"malformed share opts: '{opts}'. must be in client(opts) client(opts) format"
    with pytest.raises(ValueError) as refused:  # noqa: PT011  # the whole sentence is compared
        converted(driver("share.nfs"), opts=opts)
    assert str(refused.value) == expected


@pytest.mark.parametrize("path", ["srv", "/a b", ""])
def test_invalid_paths_are_refused(path):
    with pytest.raises(ValueError, match="is not an absolute path"):
        converted(driver("share.nfs"), path=path)
