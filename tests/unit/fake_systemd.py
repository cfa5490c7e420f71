"""A systemd for tests: it shows units with their dependencies, and starts and stops them. Nothing runs."""

from __future__ import annotations

from driver_loader import Recorder

from opensvc_hb.linux.process.bounded_io import CommandResult

REVERSE = {
    "Requires": "RequiredBy",
    "Wants": "WantedBy",
    "BindsTo": "BoundBy",
    "Upholds": "UpheldBy",
    "Triggers": "TriggeredBy",
}
SPECIAL = {"Documentation": '"man:systemd.special(7)"'}


class FakeSystemd(Recorder):
    """Has `units`: for each its properties, and under the key `text` the content of its file."""

    def __init__(self, folder, units):
        super().__init__()
        self.units = {
            name: {"LoadState": "loaded", "ActiveState": "inactive", **it} for name, it in units.items()
        }
        for name, unit in self.units.items():
            unit["FragmentPath"] = str(folder / name)
            (folder / name).write_text(unit.pop("text", ""))

    @property
    def active(self):
        return {name for name, unit in self.units.items() if unit["ActiveState"] == "active"}

    def run(self, argv, timeout_s, environment=None):
        """Answer as `systemctl` does; a stop leaves the properties `after_stop` of a unit."""
        self.ran.append(" ".join(argv))
        assert argv[0] == "systemctl"
        names = argv[argv.index("--") + 1 :] if "--" in argv else ()
        for name in names if argv[1] == "start" else ():
            self._start(name)
        for unit in (self.units[name] for name in names if argv[1] == "stop"):
            unit.update(unit.get("after_stop", {"ActiveState": "inactive"}))
        text = "\n\n".join(map(self._shown, names)) if argv[1] == "show" else ""
        return CommandResult(tuple(argv), 0, f"{text}\n", "")

    def _start(self, name):
        if name in self.units and name not in self.active:
            self.units[name]["ActiveState"] = "active"
            for other in " ".join(self.units[name].get(key, "") for key in REVERSE).split():
                self._start(other)

    def _shown(self, name):
        shown = {"Id": name, "LoadState": "not-found", "ActiveState": "inactive", **self.units.get(name, {})}
        for key, reverse in REVERSE.items():
            shown[reverse] = " ".join(
                it for it, unit in self.units.items() if name in unit.get(key, "").split()
            )
        return "\n".join(f"{key}={value}" for key, value in shown.items())


SYSTEMCTL = """#!/bin/sh
case $1 in
show) echo Id=nowhere.service; echo ActiveState=$(cat $0.state); echo LoadState=loaded ;;
start) echo active >$0.state ;;
stop) echo inactive >$0.state ;;
esac
"""
