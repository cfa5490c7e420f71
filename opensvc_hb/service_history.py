"""Which services have run in this cluster, and from which files? This decides conflicts between services.

A service must still start if its file is copied, or if another file is edited to use the same address. So the
daemon keeps in `var/lib/opensvc/hb.ran` which services have run, on whichever node, with a digest of each
file as it was last free to start. The checks of the files read this record. If the record is lost or old,
neither of two such services is chosen. A disk that cannot be written has its own alarm.
"""

from __future__ import annotations

import contextlib
import json
from typing import AbstractSet, Callable, Dict, Mapping, NamedTuple, Tuple

from opensvc_hb.files import WriteError, replace_file
from opensvc_hb.paths import Root

NAME = "hb.ran"
ALONE = "/"  # the prefix for a service without a heartbeat; no hb name can contain it


# Of two conflicting services the one with the higher rank may start; equal ranks block each other.
Standing = Tuple[int, bool]
NEVER_RAN: Standing = (0, False)


class Ran(NamedTuple):
    """A service that has run."""

    svcname: str = ""  # the service's name; "" if unknown
    file: str = ""  # the file's digest when the service was last free of conflicts; "" if unknown
    suffix: str = ""  # the suffix of the file's name; "" if unknown, or if it has none
    # the last generation in which the service was free of conflicts; a new one begins when a service gets
    # blocked
    at: int = 1

    def standing(self, svcname: str, file: str) -> Standing:
        """Return the rank of a service in a conflict with another service; the higher rank wins."""
        if self.svcname not in ("", svcname):
            return NEVER_RAN  # another file with the same hb name is the one that has run
        return self.at, bool(self.file) and self.file == file


def read(root: Root) -> Dict[str, Ran]:
    """Return the services that have run, by hb name; empty if the record cannot be read."""
    try:
        said = json.loads((root.var / NAME).read_bytes())
        return {
            str(name): Ran(str(svcname), str(file), str(suffix), int(at))
            for name, (svcname, file, suffix, at) in said.items()
        }
    except (OSError, ValueError, TypeError, AttributeError):
        return {}


def started_alone(root: Root, svcname: str, file: str) -> None:
    """Record a service that was started by hand or at boot, outside the heartbeat."""
    known = read(root)
    _write(root, known, {**known, f"{ALONE}{svcname}": Ran(svcname, file)})


def learn(root: Root, names: AbstractSet[str]) -> None:
    """Record that the services with these hb names have run; existing entries stay."""
    known = read(root)
    _write(root, known, {**dict.fromkeys(names, Ran()), **known})


def keep(root: Root, free: Mapping[str, Ran], held: AbstractSet[str], has_run: Callable[[str], bool]) -> None:
    """Update the record from the current services, and drop those that no longer exist."""
    # `free`: the services that may be started from their files, by hb name. `blocked`: the others, whose
    # files are invalid, or claim what another service has.
    known = read(root)
    newest = max((one.at for one in known.values()), default=1)
    lost = [known[name].at for name in held if name in known]
    now = {name: one for name, one in known.items() if name in free or name in held or name[:1] == ALONE}
    for name, one in free.items():
        # the claims of an invalid file are unknown, so a service that ranked below it stays below it
        if has_run(name) and not (lost and name in known and known[name].at < newest):
            suffix = one.suffix or known.get(name, one).suffix
            now[name] = one._replace(suffix=suffix, at=newest + (newest in lost))
    _write(root, known, now)


def _write(root: Root, known: Mapping[str, Ran], now: Mapping[str, Ran]) -> None:
    if now != known:
        with contextlib.suppress(WriteError):
            replace_file(root.var / NAME, json.dumps(now).encode())
