"""Records what a unit or an installed agent's service has declared since its start: deployments change it.

An object that was declared earlier may still run, so it stays the service's until the next stop. The record
only adds to the current declarations: if it is lost, nothing else changes. Runs in: the process of an action.
"""

from collections.abc import Iterable

from opensvc_hb.node.ownership import Holding
from opensvc_hb.node.state_file import StateFile


def _file(runtime_dir: str, owner_name: str) -> StateFile[tuple[Holding, ...]]:
    return StateFile(f"{runtime_dir}/{owner_name}.declared", tuple[Holding, ...])


def read(runtime_dir: str, owner_name: str) -> tuple[Holding, ...]:
    return _file(runtime_dir, owner_name).read(())


def record(run_dir: str, owner: str, holdings: Iterable[Holding]) -> None:
    old_holdings = read(run_dir, owner)
    merged = tuple(dict.fromkeys((*old_holdings, *holdings)))
    if merged != old_holdings:
        _file(run_dir, owner).try_write(merged)


def forget(runtime_dir: str, owner_names: Iterable[str]) -> None:
    for owner_name in owner_names:
        _file(runtime_dir, owner_name).try_remove()
