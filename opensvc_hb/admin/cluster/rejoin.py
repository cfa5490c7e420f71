"""`hbmgr rejoin NODE`: a node that was restored from a snapshot or a backup becomes a spare again.

That node is never a source. It gets the cluster's files, the services' files and the copied data, and only
then do its rules permit a start. With `--keep` it gets nothing, because its backup is to count.
"""

import tempfile
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from opensvc_hb.admin.cluster.files import File
from opensvc_hb.admin.cluster.fill import fill_node
from opensvc_hb.admin.cluster.link_wait import await_links
from opensvc_hb.admin.cluster.requests import SetupFacts, describe_node, write_cluster_files
from opensvc_hb.admin.cluster.service_files import missing_service_steps
from opensvc_hb.admin.cluster.setup_draft import SHARED_FILES
from opensvc_hb.admin.daemon import give_order
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.admin.plan import (
    Impact,
    On,
    Plan,
    Step,
    approve,
    as_final,
    as_work,
    mark_finished,
    run_plan,
    show_steps,
)
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.requests import list_placements
from opensvc_hb.agent.support.remote import BACKUP_FOLDER
from opensvc_hb.core.model.run_time import RunTime
from opensvc_hb.errors import HbError, WrongInvocation
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import DaemonRefused, query, query_daemon
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class RunTimes:
    """The reply to `read_run_times`."""

    own_s: int | None  # the run time on the node's own disk
    remembered_s: Mapping[str, int]  # the highest run time that the node knows of each node, and of itself


@request("run times", REPLY_TIMEOUT_S)
def read_run_times(root: Root, node: str) -> RunTimes:
    """Ask a node's daemon for the facts that show which node has gone back in time."""
    reply = query(root, {"request": "run-times"})
    return RunTimes(reply["own_s"], reply["remembered_s"])


@request("renew files", REPLY_TIMEOUT_S)
def renew_files(root: Root, node: str, files: tuple[File, ...], before: tuple[File, ...]) -> None:
    """Replace a restored node's files of the cluster, keep the old ones, and have its daemon read the new."""
    if before:
        _keep_old_files(root, before)
    write_cluster_files(files, before).answer(root, node)
    # The old files may promise a protection that the cluster has given up, so the reload is forced.
    reply = query_daemon(root, {"request": "reload", "force": True}, REPLY_TIMEOUT_S)
    if not (reply["ok"] or reply.get("applied")):
        raise DaemonRefused(reply)


def _keep_old_files(root: Root, before: tuple[File, ...]) -> None:
    parent = root.top / BACKUP_FOLDER
    parent.mkdir(parents=True, exist_ok=True)
    backup = Path(tempfile.mkdtemp(prefix=f"hb.{time.strftime('%Y%m%d-%H%M%S')}.", dir=parent))
    for file in before:
        replace_file(backup / Path(file.name).name, file.text.encode("latin-1"))


@request("freeze removed")
def freeze_removed(root: Root, node: str, service: str) -> None:
    """Keep a restored node from starting a service that the cluster has removed since the backup."""
    give_order(root, "freeze-stop", service, "the other nodes no longer have it")


@request("rejoin", REPLY_TIMEOUT_S)
def declare_current(root: Root, node: str) -> None:
    """Let the files and data of a restored node count again."""
    query(root, {"request": "rejoin"})


def rejoin(session: Session, node: str, keeps_backup: bool) -> None:
    if node not in session.nodes.names:
        raise WrongInvocation(f"rejoin: write {' or '.join(sorted(session.nodes.names))}")
    (_keep_backup if keeps_backup else _make_spare)(session, node)


def _keep_backup(session: Session, node: str) -> None:
    if not _is_restored(node, {node: session.nodes.send(node, read_run_times())}):
        session.report(f"{node} does not count as restored: nothing was changed")
        return
    text = f"let the restored files and data of {node} count; a service that starts there has no later writes"
    step = Step(text, On(node, declare_current()), impact=Impact.ERASES)
    show_steps(session, [step])
    operator = session.operator
    if session.is_dry_run or (operator.is_interactive and not operator.confirm("Do this?", default=False)):
        session.report("nothing was changed")
        return
    run_plan(session, Plan(["rejoin", node, "--keep"], [], [step]))
    session.report(f"{node} may start services again, with the files and data of its backup")


def _make_spare(session: Session, node: str) -> None:
    run_times = _run_times(session, node)
    sources = [other for other in run_times if other != node and not _is_restored(other, run_times)]
    is_restored = _is_restored(node, run_times)
    if not sources and is_restored:
        raise Refused(
            f"no node with current files answers, so nothing was changed; if the backup of {node} is to "
            f"count: hbmgr rejoin {node} --keep"
        )
    steps = _Rejoining(session, node, sources).steps(is_restored) if sources else []
    if not steps:
        mark_finished(session, "rejoin", node)
        session.report(f"{node} does not count as restored: nothing was changed")
    elif approve(session, steps):
        run_plan(session, Plan(["rejoin", node], [node], as_final(steps)))
        session.report(f"{node} is a standby node again. hbmgr status shows when it is ready.")


def _run_times(session: Session, node: str) -> dict[str, RunTimes]:
    """Return the answers by node; only the node that rejoins must answer."""
    # A slow node remembers newer run times than the others had when they answered, as if they were restored.
    # So each node's own time is read after all have said what they remember.
    memories = _read_run_times(session, node)
    answers = _read_run_times(session.on_nodes(list(memories)), node)
    return {name: replace(memories[name], own_s=answer.own_s) for name, answer in answers.items()}


def _read_run_times(session: Session, node: str) -> dict[str, RunTimes]:
    answers, failures = session.nodes.try_all(read_run_times())
    if node in failures:
        raise failures[node]
    for error in failures.values():
        session.report(f"warning: {error}")
    return answers


def _is_restored(node: str, run_times: Mapping[str, RunTimes]) -> bool:
    """A node with an old key hears nobody, so the other nodes' memory counts as well as its own."""
    remembered_s = max(answer.remembered_s.get(node, 0) for answer in run_times.values())
    return RunTime(run_times[node].own_s, remembered_s).is_restored


class _Rejoining:
    """The plan for one node. `sources` are the nodes that answer, and that were not restored."""

    def __init__(self, session: Session, node: str, sources: Sequence[str]) -> None:
        self._session = session.on_nodes([node, *sources])
        self._node = node
        self._sources = sources
        self._placements = {name: session.nodes.send(name, list_placements()) for name in (node, *sources)}
        self._model = session.nodes.send(sources[0], describe_node())
        self._facts = session.nodes.send(node, describe_node())

    def steps(self, is_restored: bool) -> list[Step]:
        """Return no steps if nothing shows that the node is behind the cluster."""
        if not is_restored and not self._has_old_shared_files():
            return []
        services = self._service_sources()
        steps = self._file_steps()
        steps += missing_service_steps(self._session, self._node, self._model.members).values()
        for service in self._removed_services():
            text = f"freeze {service} on {self._node}: the other nodes no longer have it"
            steps.append(Step(text, On(self._node, freeze_removed(service))))
        if services:
            names = ", ".join(services)
            text = f"give {self._node} the files and copied data of {names}; it keeps its old ones"
            steps.append(Step(text, as_work(_fill, self._node, services)))
        return [*steps, Step(f"let {self._node} start services again", On(self._node, declare_current()))]

    def _has_old_shared_files(self) -> bool:
        """Tell whether the node has another key or other links than a node that runs services.

        A backup of release 0.7.0 or older has no run time.
        """
        model = self._model
        differs = not all(self._facts.has(model.file(name)) for name in SHARED_FILES if name in model.files)
        return differs and bool(self._services_on(model.node)) and not self._services_on(self._node)

    def _services_on(self, node: str) -> list[str]:
        """Return the services that a node runs, except those that no other node may run."""
        placements = self._placements[node].by_svcname
        return [name for name, each in placements.items() if node in each.running and len(each.nodes) > 1]

    def _service_sources(self) -> dict[str, str]:
        """Return for each of the node's services the node whose files count; refuse if that is unknown."""
        running = ",".join(self._services_on(self._node))
        if running:
            raise Refused(
                f"{self._node} runs {running}, so nothing was changed; first: hbmgr switch {running}; "
                f"or, if its backup is to count: hbmgr rejoin {self._node} --keep"
            )
        chosen = {}
        for source in self._sources:
            for service, placement in self._placements[source].by_svcname.items():
                if self._node in placement.nodes and (service not in chosen or source in placement.running):
                    chosen[service] = source
        for service, source in chosen.items():
            # Data are copied only from a running service, and the restored node may count as its last one.
            has_data = service in self._placements[source].with_node_data
            if has_data and service not in self._services_on(source):
                raise Refused(
                    f"{service} runs on no node, so its data cannot be copied, and nothing was changed; "
                    f"first: hbmgr on {service}"
                )
        return chosen

    def _file_steps(self) -> list[Step]:
        files = tuple(file for file in map(self._model.file, self._model.files) if not self._facts.has(file))
        if not files:
            return []
        before = tuple(self._facts.file(file.name) for file in files if file.name in self._facts.files)
        names = ", ".join(file.name for file in files)
        text = f"give {self._node} the files {names} of {self._model.node}; it keeps its old ones"
        return [
            Step(text, On(self._node, renew_files(files, before))),
            Step(f"wait until {self._node} is heard", as_work(_await_links, self._model, self._facts)),
        ]

    def _removed_services(self) -> list[str]:
        return [
            service
            for service, placement in self._placements[self._node].by_svcname.items()
            if set(placement.nodes) & set(self._sources)
            and not any(service in self._placements[source].by_svcname for source in self._sources)
        ]


def _await_links(session: Session, source: SetupFacts, node: SetupFacts) -> None:
    """Wait for a node that has got a new key. It then learns that it was restored."""
    is_typed_there = session.node == node.node
    await_links(session, *((node, source) if is_typed_there else (source, node)))


def _fill(
    session: Session,
    node: str,
    sources: Mapping[str, str],  # by service
) -> None:
    """Send the services' files and data. If a part is left, the node does not rejoin."""
    left = fill_node(session, node, sources, has_daemon=True)
    if left:
        raise HbError("\n  ".join(["this is left to do:", *left]))
