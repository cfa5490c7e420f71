"""Records the outcome of the trial of a service's shared disks. It decides if the file lacks `scsireserv`.

Each node keeps the outcome outside the file, which belongs to the operator. The running node gets it last,
because a node without it could not take a reserved disk over.

A trial begins with a comparison of the disks that the file calls each node's own.
"""

import enum
from collections.abc import Callable, Mapping
from pathlib import Path

from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile, Value


class TrialOutcome(enum.Enum):
    """How the nodes use the disks."""

    RESERVED = "reserved"
    RESERVED_WITHOUT_ABORT = "reserved without abort"  # as with `no_preempt_abort`
    UNRESERVED = "unreserved"


RESERVING = (TrialOutcome.RESERVED, TrialOutcome.RESERVED_WITHOUT_ABORT)


def read_outcome(root: Root, svcname: str) -> TrialOutcome | None:
    """Return None if the disks have not been tried, or the record is lost."""
    return _file(root.var, svcname, TrialOutcome).read(None)


def covers_all_disks(root: Root, svcname: str) -> bool:
    """A trial of release 0.9.0 has left out each disk that seemed to be a node's own."""
    return _file(root.var, f"{svcname}#all", str).exists()


def write_outcome(root: Root, svcname: str, outcome: TrialOutcome) -> None:
    _file(root.var, svcname, TrialOutcome).write(outcome)
    _file(root.var, f"{svcname}#all", str).write("")


def forget_outcome(root: Root, svcname: str) -> None:
    for suffix in ("", "#all", "#own"):
        _file(root.var, svcname + suffix, str).remove()


def read_comparison(var: Path, svcname: str) -> Mapping[str, bool]:
    """Return for each compared disk whether the nodes have different ones."""
    return _file(var, f"{svcname}#own", dict[str, bool]).read({})


def write_comparison(var: Path, svcname: str, differs: Mapping[str, bool]) -> None:
    _file(var, f"{svcname}#own", dict[str, bool]).write(dict(differs))


def _file(var: Path, name: str, value_type: Callable[..., Value]) -> StateFile[Value]:
    return StateFile(var / "hb/tried-disks" / name, value_type, durable=True)
