"""Programs of Debian packages that are not installed here: they would start, or are another Debian's.

Fetched once, unpacked into a folder that all tests share, never installed.
"""

import fcntl
import shutil
import subprocess
import tempfile
from pathlib import Path

UNPACKED = Path("/var/tmp/opensvc-hb-tools")
KEYS = "/usr/share/keyrings/debian-archive-keyring.gpg"
LIMIT_S = 300


def folders_of(program, package, suite=""):
    """Return the folders that have a program and its like, as in PATH: the system's, or the package's.

    Args:
        suite: the Debian that has the package, such as "trixie"; "" for what this machine installs.
    """
    installed = shutil.which(program, path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
    if installed and not suite:
        return str(Path(installed).parent)
    top = UNPACKED / (f"{package}-{suite}" if suite else package)
    if not top.exists():
        UNPACKED.mkdir(exist_ok=True)
        with (UNPACKED / ".lock").open("w") as lock:  # other tests may want it, too
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not top.exists():
                _fetch(package, suite, top)
    return ":".join(str(path) for path in sorted(top.rglob("*bin")) if path.is_dir())


def _fetch(package, suite, top):
    with tempfile.TemporaryDirectory(dir=UNPACKED) as place:
        work = Path(place)
        _apt(["download", package], work, _index(suite, work) if suite else ())
        (archive,) = work.glob("*.deb")
        subprocess.run(["dpkg", "-x", str(archive), str(work / "root")], check=True, timeout=LIMIT_S)
        (work / "root").rename(top)


def _index(suite, work):
    """Read what this machine's mirror has of another Debian; return what tells apt-get to go by that."""
    listing = _apt(["indextargets", "--format", "$(REPO_URI)", "Created-By: Packages"], work)
    mirror = next(uri for uri in listing.split() if "security" not in uri)
    (work / "lists/partial").mkdir(parents=True)
    (work / "sources.list").write_text(f"deb [signed-by={KEYS}] {mirror} {suite} main\n")
    places = {"Etc::SourceList": "sources.list", "State::Lists": "lists", "Cache": "cache"}
    options = [f"--option=Dir::{name}={work / place}" for name, place in places.items()]
    options += ["--option=Dir::Etc::SourceParts=/dev/null", "--option=Acquire::Languages=none"]
    _apt(["update"], work, options)
    return options


def _apt(words, work, options=()):
    command = ["apt-get", "--option=APT::Sandbox::User=root", *options, *words]
    done = subprocess.run(command, cwd=work, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, f"{' '.join(command)}\n{done.stderr}"
    return done.stdout
