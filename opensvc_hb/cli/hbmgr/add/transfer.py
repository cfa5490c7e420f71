"""Which steps bring directories from the nodes to a shared disk? `add` and `move-data` both use these."""

from __future__ import annotations

import time
from functools import partial
from typing import Container, Mapping, Sequence

from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.data import DISK, Holders, content_text, total_content
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.directories import DirStats
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Contents, Request
from opensvc_hb.parsing.printable import size_text

_LISTED_MAX = 5  # a step names so many directories; the service's file has them all


def _listed(folders: Sequence[str]) -> str:
    return ", ".join(folders) if len(folders) <= _LISTED_MAX else f"{len(folders)} directories"


def new_suffix(service: str) -> str:
    """Return what is appended to the name of each old data directory."""
    return time.strftime(f".before-{service}-%Y%m%d-%H%M%S")


class Transfer:
    """The directories of one command; `clients` has this node first."""

    def __init__(self, procedure: Procedure, clients: Mapping[str, Client]) -> None:
        self._procedure = procedure
        self._clients = clients
        self._node = next(iter(clients))
        self._renamed: dict[str, Sequence[str]] = {}  # the directories renamed so far, by node
        self._copied_nodes: Container[str] = ()  # the nodes whose files are known to be on the disk, too

    def contents(self, request: Request, unit_remedy: str) -> dict[str, Mapping[str, DirStats]]:
        """Return each node's files; refuse if another unit uses them. `unit_remedy` has {} for that unit."""
        by_node = {}
        errors = []
        for node, client in self._clients.items():
            reply = query_node(client, "contents", request, Contents)
            by_node[node] = reply.contents
            for unit, usage in reply.users.items():
                remedy = f"{unit_remedy.format(unit)}, or: systemctl disable --now {unit}"
                errors.append(f"{node}: {unit} {usage}, and is no part of the service: {remedy}")
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))
        return by_node

    def settle_source(self, data: Holders, source: str) -> str:
        """Return whose data count; ask if that matters, and `source` does not say it."""
        if not source and data.is_source_ambiguous:
            source = self._ask_source(data)
        self._copied_nodes = [node for node in self._clients if not data.unused_directories(node)]
        return source

    def _ask_source(self, data: Holders) -> str:
        lines = ["The service can have the data of one place only:", *data.summary(time.time())]
        if not data.default_source and DISK not in data.holders():
            lines.append(
                f"Choose the node on which the application was used; if on none, choose {self._node}."
            )
            lines.append("The files of the other nodes are renamed, not deleted.")
        if data.conflicts_with_disk:
            lines.append(f"If you choose {DISK}, the files of the nodes are renamed, not deleted.")
            lines.append(f"The disk's files are never replaced: the data of {self._node} need a blank disk.")
        self._procedure.report("\n".join(lines))
        holders = list(dict.fromkeys((self._node, *data.holders())))
        if not self._procedure.is_interactive:
            options = " or ".join(f"--data-from {holder}" for holder in holders)
            raise SetupRefused(f"say whose data are the right ones: {options}; the others are kept")
        return dialogue.choose_source(holders, data.default_source)

    def copy_steps(self, disk: DataDisk, copied: Mapping[str, DirStats], free_bytes: int) -> list[Step]:
        """Return the step that copies these directories, if there are any; refuse if they do not fit."""
        if not copied:
            return []
        total = total_content(copied.values())
        if total.needs_bytes > free_bytes:
            needed = size_text(total.needs_bytes)
            free = size_text(max(0, free_bytes))
            raise SetupRefused(
                f"the data need {needed}, and {disk.device} takes {free}: choose a larger disk"
            )
        text = f"copy {_listed(list(copied))} to {disk.device} ({content_text(total)})"
        copy = partial(disk.copy, list(copied), total.needs_bytes, self._procedure.report)
        return [Step(text, copy, partial(disk.discard, list(copied)))]

    def rename_steps(self, service: str, by_node: Mapping[str, Sequence[str]], suffix: str) -> list[Step]:
        steps = []
        for node, folders in by_node.items():
            request = Request(service, directories=tuple(folders), suffix=suffix)
            text = f"on {node}, rename {_listed(folders)} to *{suffix}"
            put_back = partial(order, self._clients[node], "put back", request)
            steps.append(Step(text, partial(self._rename, node, request), put_back))
        return steps

    def _rename(self, node: str, request: Request) -> None:
        done = order(self._clients[node], "set aside", request)
        self._renamed[node] = done.renamed
        if done.hidden:
            self._procedure.report(
                f"  the disk is mounted there: old files stay below {', '.join(done.hidden)}"
            )

    def report_old_files(self, suffix: str) -> None:
        report = self._procedure.report
        for node, folders in self._renamed.items():
            if folders:
                old = " ".join(f"{folder}{suffix}" for folder in folders)
                advice = "delete them when you wish"
                if node not in self._copied_nodes:
                    advice = "the disk may not have what they hold, so look before you delete them"
                report(f"{node}: nothing uses the old files any more; {advice}: {old}")
        if self._renamed.get(self._node):
            folders = self._renamed[self._node]
            places = " or ".join(folders) if len(folders) <= _LISTED_MAX else "one of them"
            report(f"a shell that stood in {places} is now among the old files: cd again")
