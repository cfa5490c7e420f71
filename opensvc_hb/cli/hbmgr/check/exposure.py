"""Can a user other than root change the programs that run as root here, or read the passwords?

`hbmgr check` asks this for the files that the heartbeat itself runs and reads; the agent checks a service's
own programs. Findings are only reported, never refused, because some sites want such permissions.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Iterator, List, Sequence, Tuple

from opensvc_hb.agent.writable_programs import who_can_change, who_can_read
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.paths import Root
from opensvc_hb.services_table import ServiceLine, services_path

# Options of fence agents that name the file of a password or a key.
_OF_A_SECRET = re.compile(r"(identity|passw|secret|key|token).*_file$")


def exposures(place: Root, settings: Settings, lines: Sequence[ServiceLine]) -> List[str]:
    """Return all programs and secrets that others can change or read, one line each, with the remedy."""
    found = [
        f"{where}: {what}" for where, path in _programs(place, settings) if (what := who_can_change(path))
    ]
    found += filter(None, map(who_can_change, _files(place)))
    found += scripts_of_others(place, lines)
    for where, path in _secrets(settings):
        who = who_can_read(path)
        if who:
            found.append(f"{where}: {who} can read {path}: chown root {path}; chmod 600 {path}")
    return list(dict.fromkeys(found))


def scripts_of_others(place: Root, lines: Sequence[ServiceLine]) -> List[str]:
    """Report the scripts in the services file that a user other than root can replace."""
    found = []
    for line in lines:
        for script in (line.script, line.check_script):
            what = who_can_change(script)
            if what:
                found.append(f"{services_path(place)}:{line.line}: {line.name}: {what}")
    return found


def _programs(place: Root, settings: Settings) -> Iterator[Tuple[str, str]]:
    """Yield the programs that hb.conf runs as root, each with the place that names it."""
    file = f"{place.hb}/hb.conf"
    if not settings.notify_user:
        yield f"{file}: hb.notify", str(settings.notify or "")
    yield f"{file}: etcd.password_script", settings.etcd.password_script
    for device in settings.fences:
        yield f"{device.place}: {device.section}", device.command
        for option, value in device.options:
            if option.endswith("_script"):
                yield f"{device.place}: {device.section}.{option}", value.partition(" ")[0]


def _files(place: Root) -> List[str]:
    """Return the heartbeat's configuration files and the site's own drivers."""
    drivers = (place.etc / "drivers").rglob("*.py")
    found = [*place.hb.glob("*"), *(place.hb / "conf.d").glob("*.conf"), *drivers]
    return sorted(str(path) for path in found if path.is_file())


def _secrets(settings: Settings) -> Iterator[Tuple[str, str]]:
    """Yield our files with passwords and keys, each with the place that names it."""
    for device in settings.fences:
        if device.secrets and device.line:
            yield f"{device.place}: {device.section}.{device.secrets[0]}", device.path
        for option, value in device.options:
            if _OF_A_SECRET.search(option) and Path(value).is_file():
                yield f"{device.place}: {device.section}.{option}", value
    for keyword, path in (("key", settings.etcd.key), ("password_file", settings.etcd.password_file)):
        if path:
            yield f"hb.conf: etcd.{keyword}", path
