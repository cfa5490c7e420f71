"""What do a stack's joining and its leaving have in common? The service keeps running during both.

This node changes its file first, under the service's lock and together with the resources. The plan is kept
on this node, because a stopped stack no longer shows what it uses. The same command continues it.
"""

from __future__ import annotations

import contextlib
import json
import os
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Iterator, Optional, Sequence

from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.mount import Maintenance
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, StepsFailed
from opensvc_hb.cli.hbmgr.provisioning.directories import state_file
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Commands, Judgement, Request
from opensvc_hb.cli.hbmgr.provisioning.service_steps import query_service
from opensvc_hb.linux.json_records import read_record
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import runs_on, states_of


@dataclass(frozen=True)
class StackPlan:
    """The decisions of one command."""

    verb: str  # "add" or "remove"
    files: tuple[str, ...]  # the stacks' compose files
    projects: tuple[str, ...]
    former_text: str  # the service's file before the command
    text: str
    directories: tuple[str, ...]  # the directories that go to the disk, or leave it
    suffix: str  # appended to the name of each old directory
    restarts: Commands = ()  # the commands that start the stacks again without the cluster
    descriptions: tuple[str, ...] = ()  # those of the joining stacks, encoded

    @property
    def names(self) -> str:
        return ", ".join(self.projects)


def plan_file(root: Root, service: str) -> Path:
    return state_file(root, service, "stacks")


class StackChange:
    """A running service whose stacks change. Raises SetupRefused."""

    def __init__(self, maintenance: Maintenance, procedure: Procedure) -> None:
        self._maintenance = maintenance
        self._procedure = procedure
        self._name = maintenance.name
        self._node = maintenance.node
        self._plan_file = plan_file(maintenance.root, maintenance.name)
        self.texts = maintenance.file_texts()
        self.own_text = self.texts[self._node]

    def interrupted_plan(self, verb: str, files: Sequence[str]) -> Optional[StackPlan]:
        """Return the plan that this command continues; refuse if another command has to end first."""
        saved_text = text_of(self._plan_file)
        plan = read_record(StackPlan, json.loads(saved_text)) if saved_text else None
        if plan is None or self.own_text not in (plan.former_text, plan.text):
            return None
        command = f"hbmgr {plan.verb} {self._name} {' '.join(f'--compose {file}' for file in plan.files)}"
        if plan.verb == verb and set(files) <= {*plan.files, *plan.projects}:
            self._procedure.report(f"an earlier {command} was interrupted: this one continues it")
            return plan
        if self.is_under_way(plan):
            raise SetupRefused(f"an earlier command was interrupted: first repeat {command}")
        return None

    def is_under_way(self, plan: StackPlan) -> bool:
        """Tell whether a plan has changed the file, or has renamed a directory after its copy."""
        old_folders = [Path(os.path.realpath(folder) + plan.suffix) for folder in plan.directories]
        return self.own_text == plan.text or any(folder.exists() for folder in old_folders)

    def require_started_here(self) -> None:
        status = query_service(self._maintenance.root, self._name)
        state = states_of(status).get(self._node, "UNKNOWN")
        running_nodes = runs_on(status)
        if running_nodes and self._node not in running_nodes:
            remedy = f"run this command there, or first hbmgr switch {self._name} --to {self._node}"
            raise SetupRefused(f"{self._name} runs on {running_nodes[0]}: {remedy}")
        if state != "STARTED":
            raise SetupRefused(f"{self._name} is {state} on {self._node}: first run hbmgr on {self._name}")

    def file_steps(self, plan: StackPlan, own_step_text: str) -> list[Step]:
        """Return the steps that change this node and the other nodes' files; each node judges first."""
        leaving = plan.projects if plan.verb == "remove" else ()
        request = Request(self._name, plan.text, plan.former_text, stacks=plan.descriptions, leaving=leaving)
        steps = []
        for node, client in self._maintenance.clients.items():
            if self.texts[node] not in (plan.former_text, plan.text):
                remedy = f"where it is right, run svcmgr -s {self._name} syncnodes --force"
                raise SetupRefused(f"the file of {self._name} differs on {node}: {remedy}")
            for error in query_node(client, "judge change", request, Judgement).errors:
                raise SetupRefused(f"{node}: {error}\nnothing was written")
            if node == self._node:
                steps.append(Step(own_step_text, partial(order, client, "apply", request), is_final=True))
            elif self.texts[node] != plan.text:
                write = partial(order, client, "replace", request)
                steps.append(Step(f"write the service's file on {node}", write, is_final=True))
        return steps

    def run(self, plan: StackPlan, steps: Sequence[Step], disk: Optional[DataDisk], is_dry_run: bool) -> bool:
        """Show the steps, and carry them out unless the operator declines; tell whether they were done."""
        self._procedure.show_plan(steps)
        if is_dry_run or (self._procedure.is_interactive and not dialogue.confirm("Do this?")):
            self._procedure.report("nothing was written")
            return False
        was_under_way = self.is_under_way(plan)
        os.chdir("/")  # a directory that is renamed or unmounted must not be in use
        with _kept_mounted(disk):
            self._plan_file.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._plan_file, json.dumps(asdict(plan)).encode(), 0o600)
            try:
                self._procedure.run_steps(steps)
            except StepsFailed:
                if not (self._procedure.changed or was_under_way):
                    self._plan_file.unlink()
                raise
        self._plan_file.unlink()
        return True


@contextlib.contextmanager
def _kept_mounted(disk: Optional[DataDisk]) -> Iterator[None]:
    """Hold the disk open. If the service leaves, its stop ends this command, so no copy misses the disk."""
    if disk is None:
        yield
        return
    descriptor = os.open(disk.mount, os.O_RDONLY | os.O_DIRECTORY)
    try:
        disk.require_mounted()
        yield
    finally:
        os.close(descriptor)
