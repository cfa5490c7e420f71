"""Records the undeclared work that the last comparison has found. Until the next one, it counts as unseen.

The record is kept under the name of the service, and under that of each of its units, because the start
script of an installed agent knows only its unit. Runs in: any process, also the guardian.
"""

from collections.abc import Sequence

from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile


def _file(runtime: str, owner: str) -> StateFile[str]:
    return StateFile(f"{runtime}/{owner}.observed", str)


def read(runtime: str, owner: str) -> tuple[Holding, ...]:
    return tuple(Holding(HoldingKind.UNSEEN, name) for name in _file(runtime, owner).read("").splitlines())


def write(runtime: str, owner: str, names: Sequence[str]) -> None:
    """Replace the record; raises OSError."""
    file = _file(runtime, owner)
    text = "\n".join(names)
    if not text:
        file.remove()
    elif text != file.read(""):
        file.write(text)
