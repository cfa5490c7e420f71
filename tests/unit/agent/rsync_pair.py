"""Two nodes on this machine, between which the real rsync copies by a stand-in for ssh."""

import os
import subprocess
import sys
from pathlib import Path

from tests.unit.agent_site import Site, write_script
from tests.waiting import LIMIT_S, PROGRESS_LINE

FS = "[fs#1]\ntype = fake\nfile = FILE:up\n"
SSH = """#!/bin/sh
# ssh [-o OPTION]... [--] NODE COMMAND...: runs it here, as that node; a node without a root is away
master=; socket=
while :; do
    case $1 in
    -o) case $2 in ControlMaster=[ay]*) master=yes ;; ControlPath=*) socket=${2#*=} ;; esac; shift 2 ;;
    --) shift; break ;;
    *) break ;;
    esac
done
node=$1; shift
if [ -e "$socket" ]; then shared=" (shared connection)"; else shared=; fi
printf '%s\\n' "$node$shared: $*" >> {top}/ssh.log
if [ ! -d {top}/$node ]; then
    echo "ssh: connect to host $node port 22: No route to host" >&2
    exit 255
fi
if [ -n "$master" ] && [ -n "$socket" ]; then : >"$socket"; fi
if [ -e {top}/slow ]; then case "$*" in rsync*) exec sleep 600 ;; esac; fi
export OSVC_ROOT={top}/$node OSVC_NODENAME=$node
if [ -e {top}/$node/name ]; then OSVC_NODENAME=$(cat {top}/$node/name); fi
eval "$*"
"""


class Pair:
    """Nodes n1 and n2, each with a root of its own, and programs named ssh and svcmgr."""

    def __init__(self, top: Path) -> None:
        self.top = top
        self.n1 = Site(self._root("n1"), "n1")
        self.n2 = Site(self._root("n2"), "n2")
        self.programs = top / "bin"
        self.programs.mkdir()
        write_script(self.programs / "ssh", SSH.replace("{top}", str(top)))
        write_script(
            self.programs / "svcmgr", f'#!/bin/sh\nexec {sys.executable} -m opensvc_hb.cli.svcmgr "$@"\n'
        )

    def _root(self, name: str) -> Path:
        (self.top / name).mkdir()
        return self.top / name

    def argv(self, *arguments: str, module: str = "svcmgr") -> list:
        return [sys.executable, "-m", f"opensvc_hb.cli.{module}", *arguments]

    def environment(self, site: Site) -> dict:
        return {**os.environ, **site.variables, "PATH": f"{self.programs}:{os.environ['PATH']}"}

    def call(self, *arguments: str, site=None, module: str = "svcmgr"):
        done = subprocess.run(
            self.argv(*arguments, module=module),
            env=self.environment(site or self.n1),
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        done.stderr = PROGRESS_LINE.sub("", done.stderr)
        return done

    def sync(self, *arguments: str, site=None):
        """Run syncnodes; returns the exit code and the log lines without their times."""
        done = self.call("-s", "svc", *(arguments or ("syncnodes", "--force")), site=site)
        assert done.stdout == ""
        return done.returncode, [" ".join(line[9:].split()) for line in done.stderr.splitlines()]

    def status(self, site: Site) -> str:
        """The lines of the syncs in `print status`."""
        tree = self.call("-s", "svc", "print", "status", site=site).stdout
        return " ".join(tree.partition("sync ")[2].split())
