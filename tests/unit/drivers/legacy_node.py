"""A stand-in for an agent 1.x with our driver, and a socket that answers as the daemon does."""

import contextlib
import json
import os
import re
import shutil
import socket
import subprocess
import threading
import time
from pathlib import Path

from opensvc_hb.cli.hbmgr.agent_driver import BACKUP_SUFFIX
from tests.lab.agents.trees import make_tree
from tests.waiting import LIMIT_S

DRIVER = Path(__file__).parents[3] / "drivers/legacy/resHbOpenHA.py"
SHORT_LIMIT = "\nANSWER_S = 0.5\n"
PYTHON_2 = next(
    iter(sorted(Path.home().glob(".pyenv/versions/2.7*/bin/python2.7"))), shutil.which("python2.7")
)


class Daemon:
    """Answers on a control socket; `orders` are the verbs that it was given."""

    def __init__(self, path):
        self.path = str(path)
        self.state, self.peer, self.error, self.pause_s = "STARTED", "STOPPED", "", 0.0
        self.orders = []
        self.requests = []
        self.standby = {}
        self.notes = []  # about untried settings
        self.remarks = []  # the notes below [hb#N]
        self.active_peers = []
        self.status = {}  # further keys of the status
        self.target, self.warnings, self.changes = None, [], 0
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.path)
        self._listener.listen(16)
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self):
        while True:
            connection, _ = self._listener.accept()
            threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection):
        with connection, connection.makefile("rb") as lines:
            request = json.loads(lines.readline() or b"{}")
            if not request:  # the driver only wanted to know whether a daemon listens
                return
            self.requests.append(request.get("request"))
            time.sleep(self.pause_s)
            answer = self._answer(request)
            with contextlib.suppress(OSError):  # it has not waited for us
                connection.sendall(json.dumps({"version": 1, **answer}).encode() + b"\n")

    def _answer(self, request):
        status = {"STARTED": "up", "STOPPED": "down"}.get(self.state, "warn")
        named = f"cluster service status is {self.state.lower()}"
        named = "unable to determine cluster service state" if self.state == "UNKNOWN" else named
        one = {
            "status": status,
            "service": "web",
            "state": self.state,
            "wish": self.target,
            "notes": self.remarks,
            "active_peers": self.active_peers,
            "warnings": [named] * (status == "warn") + self.warnings,
        }
        if request.get("request") == "changed":
            self.changes += 1
            return {"ok": True}
        if self.state in ("STARTS_UP", "STRANGER") or request.get("service", "web") != "web":
            return {"ok": False, "code": 8 if self.state == "STARTS_UP" else 3, "error": self.state}
        if request.get("request") == "compare":
            return {"ok": True, "notes": self.notes}
        if request.get("request") == "status":
            return {"ok": True, "status": {"node": "n1", "standby": self.standby, **self.status}}
        if request.get("request") in ("standby", "online"):
            self.orders.append(f"{request['request']} force" if request["force"] else request["request"])
            why = request["reason"] or self.standby.get("n1", {}).get("why", "")
            self.standby = {"n1": {"why": why}} if request["request"] == "standby" else {}
            return {"ok": True}
        if request.get("request") == "instances":
            return {"ok": True, "instances": {"web": one}}
        if request.get("request") == "instance":
            nodes = {os.uname().nodename.lower(): self.state, "n2": self.peer}
            places = [node for node, state in nodes.items() if state != "FROZEN_STOP"]
            return {"ok": True, "nodes": nodes, "may_run_on": places, **one}
        self.orders.append(
            " ".join(filter(None, (request["verb"], request.get("to"), request.get("force") and "force")))
        )
        if (request["verb"], self.peer) == ("switch", "UNKNOWN"):
            return {"ok": False, "error": "nobody could take it"}
        return {"ok": not self.error, "text": "done", "error": self.error}


class Node:
    """A tree with the stand-in for an agent, whose driver is ours."""

    def __init__(self, top, version, python):
        self.tree = make_tree(top / "agent", version, python)
        self.library = (
            next(self.tree.glob("*/*/lib")) if version == "1.5" else self.tree / "usr/share/opensvc/lib"
        )
        self.program = self.library / ("early.py" if version == "1.5" else "svcmgr.py")
        assert SHORT_LIMIT in DRIVER.with_name("opensvc_hb_daemon.py").read_text()
        (self.library / DRIVER.name).rename(self.library / f"{DRIVER.name}{BACKUP_SUFFIX}")
        for path in DRIVER.parent.glob("*.py"):
            # the daemon of these tests is a thread of a busy process
            text = path.read_text().replace(SHORT_LIMIT, f"\nANSWER_S = {LIMIT_S}\n")
            (self.library / path.name).write_text(re.sub(r'"/(etc|usr)/', rf'"{top}/\1/', text))
        self.etc, self.var = top / "etc", top / "var"
        paths = self.library / "rcGlobalEnv.py"
        text = paths.read_text().replace('"/etc/opensvc"', repr(str(self.etc)))
        text = text.replace('"/var/lib/opensvc"', repr(str(self.var)))
        text = text.replace('os.path.join(TREE, "etc")', repr(str(self.etc)))
        paths.write_text(text.replace('os.path.join(TREE, "var")', repr(str(self.var))))
        self.etc.mkdir()
        self.var.mkdir()
        for ending in ("env", "conf"):
            (self.etc / f"web.{ending}").write_text("[hb#0]\ntype = OpenHA\n")
        self.python, self.socket = python, top / "hb.sock"

    def svcmgr(self, *words):
        """Return exit status and all that a person sees."""
        done = subprocess.run(
            [self.python, str(self.program), "-s", "web", *words],
            env={**os.environ, "OPENSVC_HB_SOCKET": str(self.socket)},
            capture_output=True,
            text=True,
            timeout=LIMIT_S,
            check=False,
        )
        assert "Traceback" not in done.stderr, done.stderr
        return done.returncode, done.stdout + done.stderr
