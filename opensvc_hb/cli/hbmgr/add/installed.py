"""What does `hbmgr add` do differently on a node whose services an installed OpenSVC agent drives?

Our drivers may not be installed there, and the agent may know more than they do. So only the facts that hold
for every agent are checked here. Called by `node`.
"""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
from pathlib import Path
from typing import Dict, Iterator, List, Tuple

from opensvc_hb.agent.command import run
from opensvc_hb.agent.installed.commands import is_first, is_later
from opensvc_hb.agent.installed.sections import applications_of, holdings_of, value_of
from opensvc_hb.agent.preflight import problem_with
from opensvc_hb.agent.service_file.names import list_services, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.errors import HbError
from opensvc_hb.files import replace_file
from opensvc_hb.ini import read
from opensvc_hb.installed_agent import Family, InstalledAgent
from opensvc_hb.linux.systemd_unit import Unit
from opensvc_hb.ownership import LAUNCHER_MARK, UNIT_KINDS, HoldingKind
from opensvc_hb.paths import Root

_ONLY_OURS = ("unit", "ocf", "containers", "node_units", "untracked", "container_name")
_CANNOT_RUN = {
    "1.5": ("compose", "podman", "docker"),
    "1.6": ("compose", "podman", "docker"),  # its docker needs an engine of the service's own
    "1.8": ("compose", "podman"),
    "2.1": ("compose",),
}


def dialect(agent: InstalledAgent) -> str:
    """Return the oldest release whose files this agent reads."""
    if agent.family is Family.TWO:
        return "2.1"
    return "1.8" if is_later(agent) else "1.5" if is_first(agent) else "1.6"


def errors_of(place: Root, agent: InstalledAgent, new: ResolvedConfig) -> Iterator[str]:
    """Yield what this agent cannot run, what is missing on this node, and what another service has."""
    instead = "let a systemd unit run it, and give --unit"
    for section in new.file.sections:
        kind = value_of(new, section, "type")
        if kind in _CANNOT_RUN[dialect(agent)]:
            yield f"{agent.name} cannot run a {kind} container: {instead}"
        for keyword in (each for each in _ONLY_OURS if new.file.own(section, each) is not None):
            yield f"{agent.name} does not know {section}.{keyword}: see docs/applications.md"
    held = set(holdings_of(new))
    mounts = tuple(f"{each.name}/" for each in held if each.kind is HoldingKind.MOUNT_POINT)
    units = {script for script, is_unit in scripts_of(new) if is_unit}
    for script, is_unit in scripts_of(new):
        if is_unit:
            Unit(script, run).must_be_loadable()
        elif not script.startswith(mounts) and problem_with(script):
            yield f"{script} {problem_with(script)}"
    for svcname in (each for each in list_services(place) if each != new.svcname):
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            other = ResolvedConfig(read(service_file(place, svcname), words=WORDS), svcname, new.node)
            shared = units & {unit for _, each in applications_of(other) for unit in each.units}
            shared |= {each.name for each in held.intersection(holdings_of(other))}
            yield from (f"{name} belongs to the service {svcname}" for name in sorted(shared))


def scripts_of(new: ResolvedConfig) -> List[Tuple[str, bool]]:
    """Return the start scripts' paths with False, and the units' names with True."""
    folder = Path(new.file.path).with_suffix(".d")
    named = [value_of(new, each, "script") for each in new.file.sections if each.startswith("app#")]
    return [
        (it, True) if "/" not in it and it.endswith(UNIT_KINDS) else (str(folder / it), False)
        for it in named
        if it
    ]


def make_links(agent: InstalledAgent, new: ResolvedConfig) -> None:
    """Create the links by which the agent knows the service and its applications."""
    links, stubs = _links(agent, new)
    for link, target in links.items():
        link.parent.resolve().mkdir(parents=True, exist_ok=True)
        if not os.path.lexists(link):
            link.symlink_to(target)
    for stub, text in stubs.items():
        stub.parent.mkdir(exist_ok=True)
        replace_file(stub, text.encode(), 0o755)


def remove_links(agent: InstalledAgent, new: ResolvedConfig) -> None:
    """Remove what `make_links` creates; a folder with other files stays."""
    links, stubs = _links(agent, new)
    folder = Path(new.file.path).with_suffix(".d")
    ours = [link for link, target in links.items() if link.is_symlink() and str(link.readlink()) == target]
    for path in (*stubs, *(link for link in ours if link != folder)):
        path.unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        for emptied in (*(stub.parent for stub in stubs), folder.resolve()):
            emptied.rmdir()
        folder.unlink()  # the link of agent 1.5


def _links(agent: InstalledAgent, new: ResolvedConfig) -> Tuple[Dict[Path, str], Dict[Path, str]]:
    """Return the links with their targets, and the scripts with their texts."""
    name, folder = new.svcname, Path(new.file.path).with_suffix(".d")
    hbmgr = shutil.which("hbmgr") or "/usr/bin/hbmgr"
    links = {folder.with_name(name): str(agent.command)} if agent.family is Family.ONE else {}
    links.update({folder: f"{name}.dir"} if is_first(agent) else {})
    stubs = {}
    for number, (script, is_unit) in enumerate(scripts_of(new), 10):
        if is_unit and agent.family is Family.ONE:  # 1.x resolves links, which would hide the unit's name
            links[folder / script] = f"{script}.d/hbmgr"
            line = f'{LAUNCHER_MARK}={shlex.quote(str(folder / script))} exec {shlex.quote(hbmgr)} "$@"'
            stubs[folder / links[folder / script]] = f"#!/bin/sh\n{line}\n"
        elif is_unit:
            links[folder / script] = hbmgr
        for verb in "SKC" if is_first(agent) else "":  # agent 1.5 reads no [app#N]
            links[folder / f"{verb}{number}{Path(script).name}"] = script
    return links, stubs
