"""Load drivers as the package `opensvc_hb.drivers`, in a checkout and installed; and the context they get."""

import importlib
import importlib.util
import inspect
from pathlib import Path

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Concern,
    Occasion,
    Resource,
    ResourceContext,
    Severity,
)
from opensvc_hb.agent.service.prerequisites import provided_by, resource_findings
from opensvc_hb.agent.service.presence import Presence

DRIVERS = Path(__file__).resolve().parents[2] / "drivers"


def module(name):
    """Import a module of a driver by its place below `resource`, e.g. `fs.ext4`."""
    return importlib.import_module(f"opensvc_hb.drivers.resource.{name}")


def driver(name):
    """Return the one Resource subclass that the driver `name` defines."""
    found = [
        value
        for value in vars(module(name)).values()
        if inspect.isclass(value) and issubclass(value, Resource) and value.__module__.endswith(f".{name}")
    ]
    assert len(found) == 1, f"{name} defines {len(found)} resources"
    return found[0]


def converted(driver_class, **written):
    """Return options as the agent would give them: converted texts, defaults for the rest."""
    known = {keyword.name: keyword for keyword in driver_class.keywords}
    options = {name: keyword.default for name, keyword in known.items()}
    for name, text in written.items():
        options[name] = known[name].convert(text)
    return options


RECORDERS = []
"""Those of the test that runs."""


# These commands may be slow on a large disk, so they get the service's whole limit, by default 600 s.
SLOW_TOOLS = ("e2fsck", "mount ", "vgchange", "mdadm --assemble", "mdadm --stop", "drbdadm primary")


def note_service_start(resource):
    """Leave the flag that the agent writes when it starts the whole service."""
    runtime_dir = Path(resource.context.runtime)
    runtime_dir.mkdir(parents=True, exist_ok=True)
    (runtime_dir / f"{resource.context.svcname}.started").touch()


class Recorder:
    """A context's log lines, and its `run` fed by a transcript: [(argv, CommandResult or status)].

    When the test is over, all of the transcript must have been run (`conftest.py`).
    """

    def __init__(self, transcript=()):
        RECORDERS.append(self)
        self.lines = []
        self.transcript = list(transcript)
        self.ran = []
        self.limits_s = []

    def log(self, level):
        return lambda text: self.lines.append((level, text))

    def texts(self, level=None):
        return [text for of, text in self.lines if level in (None, of)]

    def run(self, argv, timeout_s, environment=None):
        """Answer by the transcript, in order; a command that it does not hold is a failure of the test."""
        self.environment = environment
        argv = tuple(str(word) for word in argv)
        assert timeout_s >= 600 if " ".join(argv).startswith(SLOW_TOOLS) else timeout_s > 0
        self.limits_s.append(timeout_s)
        self.ran.append(" ".join(argv))
        assert self.transcript, f"unexpected command: {argv}"
        expected, answer = self.transcript.pop(0)
        assert " ".join(argv) == expected
        if callable(answer):
            answer = answer()
        if isinstance(answer, ActionError):
            raise answer
        status, stdout, stderr = answer
        return CommandResult(argv, status, stdout, stderr)


def context(tmp_path, recorder, **changes):
    """A context as the agent lends it, under `tmp_path`."""
    values = {
        "node": "deb1",
        "svcname": "svc1",
        "nodes": ("deb1", "deb2"),
        "drpnodes": (),
        "etc": str(tmp_path / "etc/opensvc"),
        "var": str(tmp_path / "var/lib/opensvc"),
        "log": str(tmp_path / "var/log/opensvc"),
        "tmp": str(tmp_path / "var/tmp/opensvc"),
        "runtime": str(tmp_path / "run/opensvc"),
        "run": recorder.run,
        "info": recorder.log("INFO"),
        "warning": recorder.log("WARNING"),
        "error": recorder.log("ERROR"),
    }
    values.update(changes)
    return ResourceContext(**values)


def findings(resource, occasion):
    """Return what the agent finds for a resource: by its keywords, and by its driver."""
    presence = Presence(resource.context.run, lambda: provided_by(resource.context.service_resources()))
    return list(resource_findings(resource, presence, occasion))


def checked(resource):
    """Return the lines of `hbmgr check` except the dangers, as texts that have `keyword` and `prevents`."""
    found = [it for it in findings(resource, Occasion.CHECK) if it.severity is not Severity.DANGER]
    return tuple(Concern(it.text, it.keyword, it.severity is Severity.ERROR) for it in found)


def alarms_of(resource):
    """Return the dangers that a status reports."""
    return tuple(it.text for it in resource.findings(Occasion.STATUS) if it.severity is Severity.DANGER)


def obstacle_of(resource):
    """Return what the status of a spare node reports as missing, or an empty text."""
    return next((it.text for it in findings(resource, Occasion.STANDBY) if it.severity is Severity.ERROR), "")
