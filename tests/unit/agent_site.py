"""A node of its own for tests of the agent: a root directory with a site's driver in it.

The site driver `[fs#N] type = fake` is up while its file exists, notes each start and stop in
one common list, and fails on demand: the agent under test is the real one, drivers included
by path.
"""

import os
import re
import subprocess
import sys
import textwrap
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.resource import CommandResult, ToolMissingError
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.paths import Root

DRIVER = '''
"""A resource that is a file."""
import time
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, Keyword, Resource, Status


class Fake(Resource):
    """Up while its file exists."""

    group = "{group}"
    type_name = "{type_name}"
    types = ("fake",)
    sections = ("{family}",)
    keywords = (
        Keyword("type", "fake", required=True),
        Keyword("file", "Its file.", convert=Path, required=True, scopable=True),
        Keyword("fails", "Verbs that fail, or: veto, crash, hang.", default="", scopable=True),
    )

    @property
    def label(self):
        return "fake " + self.options["file"].name

    def note(self, verb):
        with (Path(self.context.etc) / "journal").open("a") as journal:
            journal.write(verb + " " + self.rid + "\\n")

    def status(self):
        if "crash" in self.options["fails"]:
            raise RuntimeError("broken driver")
        if "hang" in self.options["fails"]:
            time.sleep(600)
        return Status.UP if self.options["file"].exists() else Status.DOWN

    def start(self):
        if self.options["file"].exists():
            self.context.info(self.label + " is already up")
            return
        if "start" in self.options["fails"]:
            raise ActionError("cannot start " + self.rid)
        self.note("start")
        self.options["file"].touch()

    def stop(self):
        if "stop" in self.options["fails"]:
            raise ActionError("cannot stop " + self.rid)
        self.note("stop")
        self.options["file"].unlink(missing_ok=True)

    def may_start(self):
        return "it is up elsewhere" if "veto" in self.options["fails"] else None

    def announce(self):
        self.note("announce")
'''

FAMILIES = {"fs": "fs", "ip": "ip", "disk": "disk.fake", "share": "share.fake", "container": "container.fake"}


REPOSITORY = Path(__file__).resolve().parents[2]


def write_script(path: Path, text: str) -> Path:
    path.write_text(text)
    path.chmod(0o755)
    return path


class Site:
    """One node: files, services, and the messages.

    Args:
        top: an empty directory.
        node: the node's name.
    """

    def __init__(self, top: Path, node: str = "n1") -> None:
        self.top = top
        self.node = node
        self.root = Root(top)
        self.messages: list[str] = []
        self.commands: list[list[str]] = []
        self.answers: dict[str, Mapping[str, Any]] = {}
        self.results: dict[str, CommandResult] = {}
        for family, type_name in FAMILIES.items():
            folder = self.root.etc / "drivers/resource" / family
            folder.mkdir(parents=True)
            text = DRIVER.format(group=family, type_name=type_name, family=family)
            (folder / "fake.py").write_text(text)

    def launch(self, script: str) -> None:
        """Give it the service `svc`, which is a launcher alone, with this script."""
        write_script(self.top / "launcher", script)
        self.service("svc", APP)

    def extend_driver(self, family: str, text: str) -> None:
        """Add attributes or methods to the class of a fake driver."""
        with (self.root.etc / f"drivers/resource/{family}/fake.py").open("a") as file:
            file.write(f"\n{textwrap.indent(text, '    ')}\n")

    def act(self, action: str, name: str = "svc", **options: Any) -> int:
        loader = self.loader
        service = loader.service(name, options.get("cluster", False))
        return run_action(loader, service, action, Options(**options))

    def complaints(self, text: str, suffix: str = ".env") -> tuple[list[str], list[str]]:
        """Return the errors and notices of `validate config`, without the file's folder."""
        errors, notices = self.loader.validate(self.service("svc", text, suffix))
        folder = f"{self.root.etc}/"
        return [str(e).replace(folder, "") for e in errors], [str(n).replace(folder, "") for n in notices]

    @property
    def variables(self) -> dict[str, str]:
        """The variables that make a program run on this node."""
        return {"OSVC_ROOT": str(self.top), "OSVC_NODENAME": self.node, "PYTHONPATH": str(REPOSITORY)}

    def python(self, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
        """Run a new Python process on this node, with `text` as its input."""
        argv = [sys.executable, *arguments]
        environment = os.environ | self.variables
        return subprocess.run(
            argv, env=environment, input=text, capture_output=True, text=True, timeout=120, check=False
        )

    @property
    def loader(self) -> Loader:
        """A loader that keeps log lines, commands, and asks the test instead of a daemon."""
        return Loader(
            self.root, self.node, run=self.run, send_request=self.ask, write_log=self.messages.append
        )

    def run(
        self, argv: Any, timeout_s: float = 0.0, environment: Mapping[str, str] | None = None
    ) -> CommandResult:
        """Keep a command and answer it."""
        self.commands.append(list(argv))
        if argv[0] not in self.results:
            raise ToolMissingError(argv[0])
        return self.results[argv[0]]

    def ask(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        """Answer as the daemon; by default as if there were none."""
        return self.answers.get(str(request["request"]), {"ok": False, "running": False})

    def service(self, name: str, text: str, suffix: str = ".env") -> str:
        """Write a service's file; `FILE:x` stands for a file of the node."""
        self.root.etc.mkdir(parents=True, exist_ok=True)
        (self.root.etc / f"{name}{suffix}").write_text(text.replace("FILE:", f"{self.top}/"))
        return name

    @property
    def journal(self) -> list[str]:
        """What drivers did, in order; read once."""
        path = self.root.etc / "journal"
        lines = path.read_text().splitlines() if path.exists() else []
        path.unlink(missing_ok=True)
        return lines

    @property
    def log(self) -> list[str]:
        """Log lines without their time; read once."""
        lines = [
            " ".join(line.split()) for line in re.split(r"(?m)^\d\d:\d\d:\d\d ", "".join(self.messages))[1:]
        ]
        self.messages.clear()
        return lines


BASE = "[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n"
HEARTBEAT = "[hb#0]\ntype = OpenHA\n"
FS = "[fs#1]\ntype = fake\nfile = FILE:up\n"
APP = BASE + "[app#1]\nscript = FILE:launcher\nstart = 1\nstop = 1\ncheck = 1\n"
