"""Which services have run in this cluster, and from which files? This decides conflicts between services.

A service must still start if its file is copied, or if another file is edited to use the same
address. So the daemon keeps in `var/lib/opensvc/hb.ran` which services have run, on whichever
node, with a mark of each file as it was last free to start. The checks of the files read this record.
Where the record is lost or old, neither of two such services is chosen. A disk that takes nothing has its
own alarm.
"""

from __future__ import annotations

import contextlib
import json
from typing import AbstractSet, Callable, Dict, Mapping, NamedTuple, Tuple

from opensvc_hb.files import WriteError, replace_file
from opensvc_hb.paths import Root

NAME = "hb.ran"
ALONE = "/"  # before the name of a service that no heartbeat drives; in the heartbeat no name has it


# Of two conflicting services the one with the higher rank may start; equal ranks block each other.
Standing = Tuple[int, bool]
NEVER_RAN: Standing = (0, False)


class Ran(NamedTuple):
    """A service that has run."""

    svcname: str = ""  # whose file it is; "" for not known
    file: str = ""  # a mark of what that said when it was last free to start; "" for not known
    suffix: str = ""  # of that file's name; "" for not known, or where it has none
    # the number of the last look that found it free; they are counted where one is found less free
    at: int = 1

    def standing(self, svcname: str, file: str) -> Standing:
        """Return the rank of a service in a conflict with another service; the higher rank wins."""
        if self.svcname not in ("", svcname):
            return NEVER_RAN  # another file of the same name in the heartbeat is what has run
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
    # `free`: by name in the heartbeat, those that may be started from their files. `held`: the others:
    # their files are wrong, or they want what another one has.
    known = read(root)
    newest = max((one.at for one in known.values()), default=1)
    lost = [known[name].at for name in held if name in known]
    now = {name: one for name, one in known.items() if name in free or name in held or name[:1] == ALONE}
    for name, one in free.items():
        # while a file is wrong nobody sees what it claims: who stood behind stays behind
        if has_run(name) and not (lost and name in known and known[name].at < newest):
            suffix = one.suffix or known.get(name, one).suffix
            now[name] = one._replace(suffix=suffix, at=newest + (newest in lost))
    _write(root, known, now)


def _write(root: Root, known: Mapping[str, Ran], now: Mapping[str, Ran]) -> None:
    if now != known:
        with contextlib.suppress(WriteError):
            replace_file(root.var / NAME, json.dumps(now).encode())
