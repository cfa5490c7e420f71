"""Records which services have run in this cluster, and from which files. That decides their conflicts.

A service must still start if its file is copied, or if another file is edited to use the same address. So the
daemon keeps in `var/lib/opensvc/hb.ran` which services have run, on whichever node, with a digest of each
file as it was last free to start. The checks of the files read this record. If the record is lost or old,
neither of two such services is chosen. A disk that cannot be written has its own alarm.
"""

from collections.abc import Callable, Mapping, Set
from typing import NamedTuple

from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

HISTORY_FILE_NAME = "hb.ran"
NO_HB_MARK = "/"  # the key prefix for a service outside the cluster; no cluster service name has a "/"


class ConflictRank(NamedTuple):
    """Of two conflicting services the one with the higher rank may start; equal ranks block each other."""

    generation: int
    is_file_unchanged: bool


NEVER_RAN = ConflictRank(generation=0, is_file_unchanged=False)


class RunRecord(NamedTuple):
    """A service that has run."""

    svcname: str = ""  # the service's name; "" if unknown
    digest: str = ""  # the file's digest when the service was last free of conflicts; "" if unknown
    suffix: str = ""  # the suffix of the file's name; "" if unknown, or if it has none
    # the last generation in which the service had no conflict; the counter rises when a service gets blocked
    generation: int = 1

    def conflict_rank(self, svcname: str, digest: str) -> ConflictRank:
        """Return the rank of a service in a conflict with another service; the higher rank wins."""
        if self.svcname not in ("", svcname):
            return NEVER_RAN  # the service that ran under this cluster name came from another file
        is_file_unchanged = bool(self.digest) and self.digest == digest
        return ConflictRank(self.generation, is_file_unchanged)


def read(root: Root) -> dict[str, RunRecord]:
    """Return the services that have run, by hb name; empty if the record cannot be read."""
    return _file(root).read({})


def _file(root: Root) -> StateFile[dict[str, RunRecord]]:
    return StateFile(root.var / HISTORY_FILE_NAME, dict[str, RunRecord], mode=0o600, durable=True)


def record_standalone(root: Root, svcname: str, digest: str) -> None:
    """Record a service that was started by hand or at boot, outside the heartbeat."""
    old_runs = read(root)
    _save_runs(root, old_runs, {**old_runs, f"{NO_HB_MARK}{svcname}": RunRecord(svcname, digest)})


def record_runs(root: Root, hb_names: Set[str]) -> None:
    """Record that the services with these hb names have run; existing entries stay."""
    old_runs = read(root)
    _save_runs(root, old_runs, {**dict.fromkeys(hb_names, RunRecord()), **old_runs})


def update(root: Root, free: Mapping[str, RunRecord], held: Set[str], has_run: Callable[[str], bool]) -> None:
    """Update the record from the current services, and drop those that no longer exist.

    Args:
        free: The services that may be started, by hb name.
        held: The services that are blocked: their files are invalid, or use a resource of another service.
    """
    saved = read(root)
    runs = {}
    for name, run in saved.items():
        if name in free or name in held or name.startswith(NO_HB_MARK):
            runs[name] = run

    newest_generation = max((run.generation for run in saved.values()), default=1)
    blocked_generations = {saved[name].generation for name in held if name in saved}
    free_generation = newest_generation
    if newest_generation in blocked_generations:  # the free services must outrank each blocked one
        free_generation += 1

    for name, run in free.items():
        if not has_run(name):
            continue
        is_outranked = name in saved and saved[name].generation < newest_generation
        # An invalid file may conflict with any service, so a service that ranked below it is not promoted.
        if is_outranked and blocked_generations:
            continue
        suffix = run.suffix or saved.get(name, run).suffix
        runs[name] = run._replace(suffix=suffix, generation=free_generation)
    _save_runs(root, saved, runs)


def _save_runs(root: Root, old_runs: Mapping[str, RunRecord], new_runs: Mapping[str, RunRecord]) -> None:
    if new_runs != old_runs:
        _file(root).try_write(dict(new_runs))
