"""`hbmgr remove SVC --compose FILE`: a stack leaves its service, and the other stacks keep running.

The directories that only this stack uses are copied back to this node. Their copies on the disk are renamed,
never deleted. So the stack can run here without the cluster, and can join again.
"""

from __future__ import annotations

import argparse
import os
import shutil
from functools import partial
from pathlib import Path
from typing import Optional, Sequence

from opensvc_hb.agent.monitoring.disk_layout import bind_source
from opensvc_hb.agent.monitoring.parted_stacks import projects_of
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.mount import Maintenance
from opensvc_hb.cli.hbmgr.add.stack_change import StackChange, StackPlan
from opensvc_hb.cli.hbmgr.add.transfer import new_suffix
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.directories import measure, private_directory, run_ok, trusted_path
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.stack_sections import without_sections
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.containers.stack_ties import Footprint, read_footprints
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import pinned, pinned_entry
from opensvc_hb.linux.tracking.busy import shell_in
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.ownership import Holding, HoldingKind

_DRAFT = ".hbmgr-new"  # appended to the name of a copy until all copies are complete


class LeaveCommand:
    """One run of the command."""

    def __init__(self, options: argparse.Namespace, maintenance: Maintenance, procedure: Procedure) -> None:
        self._maintenance = maintenance
        self._procedure = procedure
        self._name = maintenance.name
        self._node = maintenance.node
        self._change = StackChange(maintenance, procedure)
        # A word without a slash that is no file is the name of a project.
        self._wanted = [
            os.path.abspath(word) if "/" in word or Path(word).is_file() else word  # noqa: PTH100 - keep links
            for word in options.compose
        ]
        rids = projects_of(maintenance.service).values()
        self._stacks = [member for member in maintenance.service.enabled if member.rid in rids]

    def execute(self) -> ExitCode:
        plan = self._change.interrupted_plan("remove", self._wanted) or self._new_plan()
        if plan is None:
            return ExitCode.DONE
        self._change.require_started_here()
        mount_point = shell_in(Holding(HoldingKind.MOUNT_POINT, folder) for folder in plan.directories)
        if mount_point:
            raise SetupRefused(f"your shell stands in {mount_point}, which is to be unmounted: cd / first")
        for folder in plan.directories:
            trusted_path(folder)
        disk = self._maintenance.data_disk(plan.suffix) if plan.directories else None
        own_step_text = f"stop {plan.names}, and write the service's file on {self._node}"
        steps = self._change.file_steps(plan, own_step_text)
        if disk is not None:
            text = f"copy {', '.join(plan.directories)} from {disk.device} back to {self._node}"
            steps.append(Step(text, partial(self._copy_back, disk, plan.directories), is_final=True))
        if self._change.run(plan, steps, disk, is_dry_run=False):
            self._report_result(plan, disk)
        return ExitCode.DONE

    def _new_plan(self) -> Optional[StackPlan]:
        """Return None if the service has none of the stacks."""
        leaving = [stack for stack in self._stacks if any(_is_named(stack, word) for word in self._wanted)]
        for word in self._wanted:
            if not any(_is_named(stack, word) for stack in leaving):
                names = ", ".join(stack.resource.label for stack in self._stacks) or "none"
                self._procedure.report(f"{self._name} has no stack {word} (has {names}): nothing to do")
        if not leaving:
            return None
        applications = self._maintenance.service.of_group("app", "container")
        if len(leaving) == len(applications):
            raise SetupRefused(f"nothing would be left of {self._name}: run hbmgr remove {self._name}")
        self._change.require_started_here()
        binds = self._own_binds(leaving)
        return StackPlan(
            verb="remove",
            files=tuple(str(stack.resource.options["file"]) for stack in leaving),
            projects=tuple(stack.resource.label for stack in leaving),
            former_text=self._change.own_text,
            text=without_sections(self._change.own_text, [member.rid for member in (*leaving, *binds)]),
            directories=tuple(str(bind.resource.options["mnt"]) for bind in binds),
            suffix=new_suffix(self._name),
        )

    def _own_binds(self, leaving: Sequence[ServiceResource]) -> list[ServiceResource]:
        """Return the disk's further directories that only these stacks use; warn of those that they share."""
        service = self._maintenance.service
        disk = self._maintenance.data_disk("")
        kept = KeptStacks(str(self._maintenance.root.var)).all()
        footprints = read_footprints(declared.SYSTEM_SOCKET, kept)
        own_paths: set[str] = set()
        other_paths: set[str] = set()
        for stack in self._stacks:
            footprint = footprints.get(stack.resource.label, Footprint(stack.resource.label))
            folder = os.path.dirname(stack.resource.options["file"])  # noqa: PTH120 - text
            paths = map(os.path.realpath, (folder, *footprint.paths))
            (own_paths if stack in leaving else other_paths).update(paths)
        # Nobody declares which directories a unit or a single container uses, so all of them stay.
        has_only_stacks = len(self._stacks) == len(service.of_group("app", "container"))
        binds = []
        for member in service.of_group("fs"):
            folder = str(member.resource.options.get("mnt"))
            real_folder = os.path.realpath(folder)
            if not any(is_below(path, [real_folder]) for path in own_paths):
                continue
            source = member.resource.options.get("dev")
            is_bind = disk is not None and source == bind_source(disk.mount, folder)
            if is_bind and has_only_stacks and not any(is_below(path, [real_folder]) for path in other_paths):
                binds.append(member)
            else:
                self._procedure.report(f"warning: {folder} stays with {self._name}, and moves with it")
        return binds

    def _copy_back(self, disk: DataDisk, directories: Sequence[str]) -> None:
        """Copy all or nothing: a stack must not start with a part of its data."""
        disk.set_aside(directories)
        missing = [folder for folder in directories if not names_in(folder)]
        needs_bytes = sum(measure(disk.aside_path(folder)).needs_bytes for folder in missing)
        if any(shutil.disk_usage(folder).free < 2 * needs_bytes for folder in missing):
            self._procedure.report(f"warning: that would take over half of the free space of {self._node}")
            return
        for folder in missing:
            with pinned_entry(f"{trusted_path(folder)}{_DRAFT}") as draft:
                run_ok("rm", "--recursive", "--force", "--one-file-system", "--", str(draft))
                with (
                    pinned(disk.aside_path(folder)) as source,
                    private_directory(draft.parent, draft.name) as copy,
                ):
                    run_ok("cp", "--archive", "--", f"{source}/.", f"{copy}/.")
                    run_ok("sync", "--file-system", str(copy))
        for folder in missing:
            with pinned_entry(trusted_path(folder)) as entry:
                Path(f"{entry}{_DRAFT}").rename(entry)

    def _report_result(self, plan: StackPlan, disk: Optional[DataDisk]) -> None:
        report = self._procedure.report
        report(f"{self._name} no longer has {plan.names}, which is stopped")
        if disk is not None:
            copies = {folder: disk.aside_path(folder) for folder in plan.directories}
            uncopied = [folder for folder, copy in copies.items() if names_in(copy) and not names_in(folder)]
            if uncopied:
                report("Its data are only on the disk. Before you start it, make room and copy them:")
                report("\n".join(f"    cp --archive {copies[folder]}/. {folder}" for folder in uncopied))
            else:
                report(f"Delete the disk's old files when you wish: {' '.join(copies.values())}")
        report(f"To run it on {self._node} with its restart policies:")
        report("    docker compose up -d --force-recreate")


def _is_named(stack: ServiceResource, word: str) -> bool:
    is_its_file = os.path.realpath(word) == os.path.realpath(stack.resource.options["file"])
    return is_its_file or word == stack.resource.label


def leave(options: argparse.Namespace, maintenance: Maintenance, procedure: Procedure) -> ExitCode:
    return LeaveCommand(options, maintenance, procedure).execute()
