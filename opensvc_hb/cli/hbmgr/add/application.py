"""What is done on one node with an application that has no service yet: find its data, stop it, restart it.

Called by `node`.
"""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any, Dict, List, Mapping, Optional, Sequence

from opensvc_hb.agent.command import run
from opensvc_hb.agent.comparison import guess_config_paths
from opensvc_hb.agent.holdings import all_holds_of, holds_of, looked_up
from opensvc_hb.agent.installed.commands import ending
from opensvc_hb.agent.installed.sections import holdings_of, value_of
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.local_data import own_pids, staying
from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.service_file.names import SUFFIXES
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.cli.hbmgr.add import containers, installed, inventory
from opensvc_hb.cli.hbmgr.add.directories import content_of, must
from opensvc_hb.cli.hbmgr.add.inventory import LOOK_S, VIRSH
from opensvc_hb.ini import parse
from opensvc_hb.installed_agent import choose
from opensvc_hb.linux import belongings
from opensvc_hb.linux.containers import Containers
from opensvc_hb.linux.external_manager import ReportedState
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.systemd_unit import Unit
from opensvc_hb.linux.unit_groups import units_of
from opensvc_hb.linux.written_places import Place
from opensvc_hb.ownership import CONTAINER_KINDS, Holding, HoldingKind
from opensvc_hb.paths import Root


class NewService:
    """The text of a service's file, as this node would read it."""

    def __init__(self, place: Root, node: str, request: Mapping[str, Any]) -> None:
        self.name: str = request["service"]
        self.text: str = request["text"]
        self.loader = Loader(place, node, write_log=lambda _lines: None)  # the service's log has the lines
        choice = choose(place)
        self.agent = choice.driving  # None for the embedded agent
        self.path = place.etc / f"{self.name}{SUFFIXES[0] if choice.agent is None else ending(choice.agent)}"
        self.reading = ResolvedConfig(parse(self.text, str(self.path), WORDS), self.name, node)
        self.service = None if self.agent else self.loader.judge_text(self.name, self.path, self.text).service

    def resources(self, *groups: str) -> List[Resource]:
        """Return the resources of some groups; an installed agent's service has none of ours."""
        return [
            each.resource for each in (self.service.members if self.service else ()) if each.group in groups
        ]

    @property
    def application(self) -> Optional[Resource]:
        return next(iter(self.resources("app", "container")), None)

    @property
    def units(self) -> List[str]:
        named = [str(each.options["unit"]) for each in self.resources("app") if "unit" in each.options]
        return named + [script for script, is_unit in installed.scripts_of(self.reading) if is_unit]

    def _in_file(self) -> Sequence[Holding]:
        return holds_of(self.service) if self.agent is None else tuple(holdings_of(self.reading))

    def compose_section(self) -> Dict[str, str]:
        """Return the keywords of its compose project; {} without one."""
        if value_of(self.reading, "container#1", "type") != "compose" or self.application is None:
            return {}
        texts = {entry.keyword: entry.value for entry in self.reading.file.entries("container#1")}
        return {
            **texts,
            **{key: str(self.application.options.get(key) or "") for key in ("file", "directory")},
        }

    def places(self) -> Dict[str, Any]:
        """Return the data that would not move, their size, and the directories that its units name."""
        runtime = str(self.loader.root.run)
        of_units = (belongings.Application((it,), has_section=False) for it in self.units)
        of_agent = looked_up(
            self._in_file(), [belongings.Belongings(it, runtime, run) for it in of_units if self.agent]
        )
        homes = inventory.homes(self.units)
        # A stopped unit has no processes that show its data, and a new project has no containers.
        more = [
            Place(it, "its unit names it") for it in homes if it.startswith("/var/") and content_of(it).files
        ]
        more += containers.places(self.compose_section()) if self.compose_section() else []
        holdings = of_agent if self.service is None else all_holds_of(self.service)
        found = staying(self.loader.root, self.reading, holdings, more)
        needs_bytes = sum(content_of(each.path).needs_bytes for each in found if not each.obstacle)
        paths = guess_config_paths(units_of(holdings), own_pids(self.loader.root, self.name, holdings))
        return {"places": found, "homes": homes, "needs_bytes": needs_bytes, "config_paths": paths}

    def address_conflicts(self) -> List[str]:
        """Ask the network whether another machine has one of its addresses."""
        found = [each.may_start() or "" for each in self.resources("ip")]
        addresses = [each.name for each in self._in_file() if self.agent and each.kind is HoldingKind.ADDRESS]
        for address in addresses if shutil.which("ping") else ():
            if run(("ping", "-c", "1", "-W", "1", address), LOOK_S).status == 0:
                found.append(f"{address} is already up on another host")
        return [f"{line}: choose a free address" for line in found if line]

    def runs(self) -> bool:
        if self.agent is not None:
            return bool(self._stops())
        # A project with one crashed container is down, but its other containers write on.
        return any(it.status() is Status.UP for it in self.resources("app", "container")) or bool(
            self._alive()
        )

    def _alive(self) -> List[Any]:
        found = Containers([it for it in self._in_file() if it.kind in CONTAINER_KINDS], run).found()
        return sorted((each for each in found if each.is_alive), key=lambda each: each.started_at)

    def restarts(self) -> List[Sequence[str]]:
        """Return the commands that bring back what runs now, after `stop`."""
        found: List[Sequence[str]] = [("systemctl", "start", unit) for unit in self.units]
        found += [(script, "start") for script, is_unit in installed.scripts_of(self.reading) if not is_unit]
        found += [(*VIRSH, "start", it.name) for it in self._in_file() if it.kind is HoldingKind.MACHINE]
        for each in self._alive():
            has_policy = each.engine == "docker" and each.restart_policy != "no"
            found += [("docker", "update", f"--restart={each.restart_policy}", each.id)] * has_policy
            found.append((each.engine, "start", each.id))
        return found

    def stop(self) -> None:
        """Stop the application in the way that its service would."""
        for resource in reversed(self.resources("app", "container") if self.runs() else []):
            resource.stop_by = boottime() + float(resource.context.default("stop_timeout") or 0.0)
            resource.stop()
        for argv in self._stops() if self.agent is not None else ():
            must(*argv)

    def _stops(self) -> List[Sequence[str]]:
        """Return the commands that stop those applications of an installed agent's service that run here."""
        found: List[Sequence[str]] = []
        for script, is_unit in installed.scripts_of(self.reading):
            if is_unit and Unit(script, run).ask().says is not ReportedState.DOWN:
                found.append(("systemctl", "stop", script))
            elif not is_unit and Path(script).exists() and run((script, "status"), LOOK_S).status == 0:
                found.append((script, "stop"))
        machines = [each.name for each in self._in_file() if each.kind is HoldingKind.MACHINE]
        found += [(*VIRSH, "shutdown", name) for name in machines if name in inventory.machines()]
        return found + [(each.engine, "stop", each.id) for each in self._alive()]
