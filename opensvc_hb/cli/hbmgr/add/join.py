"""`hbmgr add SVC --compose FILE` for a service that exists: a further stack joins it.

Only that stack is stopped. Its data are copied to the mounted disk, and its old directories are renamed,
before any node's file names it. Until then each step can be undone. Only if the disk is mounted on an
application's directory, the whole service is stopped first, and the disk gets its own (`rearrangement`).
"""

from __future__ import annotations

import argparse
import os
from dataclasses import replace
from functools import partial
from typing import Callable, Mapping, Optional, Sequence

from opensvc_hb.agent.config.edit_text import delete_sections
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring.parted_stacks import projects_of
from opensvc_hb.agent.service.change import split_parameter
from opensvc_hb.agent.service.local_data import note_left_behind
from opensvc_hb.cli.hbmgr.add.data import DISK, Holders
from opensvc_hb.cli.hbmgr.add.data_choice import DataChooser
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.first_sync import FirstSync
from opensvc_hb.cli.hbmgr.add.mount import Maintenance
from opensvc_hb.cli.hbmgr.add.move_data import MoveData
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.add.rearrangement import (
    Rearrangement,
    interrupted_rearrangement,
    possible_rearrangement,
)
from opensvc_hb.cli.hbmgr.add.stack_change import StackChange, StackPlan
from opensvc_hb.cli.hbmgr.add.transfer import Transfer, new_suffix
from opensvc_hb.cli.hbmgr.add.validation import once_each, report_differences
from opensvc_hb.cli.hbmgr.add.wanted import AddRequest, with_keywords
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.application import describe_stacks
from opensvc_hb.cli.hbmgr.provisioning.directories import state_file
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Commands, DataReport, Judgement, Request
from opensvc_hb.cli.hbmgr.provisioning.service_plan import with_directories
from opensvc_hb.cli.hbmgr.provisioning.service_steps import nodes_running
from opensvc_hb.cli.hbmgr.provisioning.stack_sections import Keywords, section_of, with_stacks
from opensvc_hb.linux.tracking.data_paths import DataPlace, is_below
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query
from opensvc_hb.parsing.ini import DEFAULT, parse


def join_stacks(
    options: argparse.Namespace, read_service: Callable[[], Maintenance], procedure: Procedure
) -> bool:
    """Return False if the service already has all the stacks that the options name."""
    maintenance = read_service()
    interrupted = interrupted_rearrangement(maintenance.root, maintenance.name)
    if interrupted is not None:
        if not _rearrange(interrupted, options, maintenance, procedure):
            return True
        maintenance = read_service()
    return JoinCommand(options, maintenance, procedure, read_service).execute()


def _rearrange(
    plan: Rearrangement, options: argparse.Namespace, maintenance: Maintenance, procedure: Procedure
) -> bool:
    """Give the disk its own directory, and have the service run here again; tell whether that was done."""
    move_options = argparse.Namespace(directories=[], data_from=None, dry_run=options.dry_run)
    MoveData(move_options, maintenance, procedure, plan).execute()
    if not procedure.changed:
        return False
    if set(nodes_running(maintenance.root, maintenance.name)) - {maintenance.node}:
        switch = {
            "request": "command",
            "verb": "switch",
            "services": [maintenance.name],
            "to": maintenance.node,
        }
        procedure.report(
            str(query(maintenance.root, {**switch, "reason": "hbmgr add"}, COMMAND_LIMIT_S).get("text", ""))
        )
    return True


class JoinCommand:
    """One run of the command."""

    def __init__(
        self,
        options: argparse.Namespace,
        maintenance: Maintenance,
        procedure: Procedure,
        read_service: Callable[[], Maintenance],
    ) -> None:
        self._options = options
        self._read_service = read_service  # for a file that has changed
        self._maintenance = maintenance
        self._procedure = procedure
        self._name = maintenance.name
        self._node = maintenance.node
        self._clients = maintenance.clients
        self._request = AddRequest(options, maintenance.root, self._clients, procedure)
        self._change = StackChange(maintenance, procedure)
        self._transfer = Transfer(procedure, self._clients)
        self._source: str = options.data_from or ""  # the place whose data count
        self._left_behind: Sequence[DataPlace] = ()

    def execute(self) -> bool:
        """Return False if the service already has all the stacks that the options name."""
        named_files = self._request.programs
        plan = self._change.interrupted_plan("add", self._new_files(named_files))
        if plan is None:
            all_files = self._request.chooser.all_files() if self._options.all_stacks else []
            files = self._new_files([*named_files, *all_files])
            if not files:
                return False
            self._change.require_started_here()
            plan = self._new_plan(self._request.chooser.with_related(files))
        elif self._change.own_text != plan.text:
            self._change.require_started_here()
        self._carry_out(plan)
        return True

    def _new_files(self, files: Sequence[str]) -> list[str]:
        service = self._maintenance.service
        rids = projects_of(service).values()
        own_files = [member.resource.options["file"] for member in service.enabled if member.rid in rids]
        known = set(map(os.path.realpath, own_files))
        return [file for file in dict.fromkeys(files) if os.path.realpath(file) not in known]

    def _new_plan(self, files: Sequence[str]) -> StackPlan:
        former_text = self._change.own_text
        stacks = self._request.chooser.keywords_of(files)
        text = self._with_stacks(former_text, stacks)
        projects = tuple(stack["project"] for stack in stacks)
        plan = StackPlan("add", tuple(files), projects, former_text, text, (), new_suffix(self._name))
        disk = self._maintenance.data_disk(plan.suffix)
        directories = self._choose_directories(plan, disk)
        if disk is None:
            return plan
        return replace(plan, text=with_directories(text, disk.mount, directories), directories=directories)

    def _with_stacks(self, former_text: str, stacks: Sequence[Keywords]) -> str:
        sections = [section_of(stack) for stack in stacks]
        for section in set(sections).intersection(parse(former_text, "", KEYS).sections):
            raise SetupRefused(f"{self._name} has a section [{section}] already: give it another name first")
        text = with_stacks(former_text, stacks, self._request.chooser.providers)
        return with_keywords(text, self._own_keyword_lines(sections))

    def _own_keyword_lines(self, sections: Sequence[str]) -> list[str]:
        """Return the --kw for the new sections and [DEFAULT]; refuse any other change."""
        own_lines: list[str] = []
        other_lines: list[str] = []
        for line in self._options.kw:
            section = split_parameter(line.partition("=")[0])[0]
            (own_lines if section in (DEFAULT, *sections) else other_lines).append(line)
        if not self._request.has_settings_of(self._change.own_text, other_lines):
            remedy = f"leave those options out, or change it with svcmgr -s {self._name} edit config"
            raise SetupRefused(f"{self._name} exists on {self._node}, with other settings: {remedy}")
        return own_lines

    def _choose_directories(self, plan: StackPlan, disk: Optional[DataDisk]) -> tuple[str, ...]:
        mount_points = self._maintenance.mount_points
        named = [path for path in self._request.directories if not is_below(path, mount_points)]
        if named and disk is None:
            raise SetupRefused(f"{self._name} has no file system on a disk: leave out --mount")
        if disk is not None:
            plan = replace(plan, text=with_directories(plan.text, disk.mount, named))
        report = query_node(self._clients[self._node], "places", self._draft(plan), DataReport)
        chooser = DataChooser(self._procedure, disk.device if disk else "", True, self._options.move_data)
        choice = chooser.choose(report)
        self._left_behind = choice.left
        return (*named, *choice.moved)

    def _draft(self, plan: StackPlan) -> Request:
        """Return a request with the new file, without the applications that the service has already."""
        former_sections = parse(plan.former_text, "", KEYS).sections
        running = [name for name in former_sections if name.startswith(("app#", "container#", "check#"))]
        return Request(self._name, text=delete_sections(plan.text, running), directories=plan.directories)

    def _own_draft(self, plan: StackPlan) -> Request:
        """This node has the disk mounted, and would miss the directories that are still to be copied."""
        draft = self._draft(plan)
        former_sections = parse(plan.former_text, "", KEYS).sections
        file_systems = [name for name in parse(draft.text, "", KEYS).sections if name.startswith("fs#")]
        new_binds = [name for name in file_systems if name not in former_sections]
        return replace(draft, text=delete_sections(draft.text, new_binds), starts=True)

    def _carry_out(self, plan: StackPlan) -> None:
        self._procedure.result["file"] = plan.text
        disk = self._maintenance.data_disk(plan.suffix) if plan.directories else None
        steps = []
        if self._change.is_under_way(plan):  # the copy is complete, and the stacks may have used it
            steps += [step._replace(is_final=True) for step in self._rename_steps(plan)]
        else:
            self._show_new_sections(plan)
            restarts = self._judge(plan)
            descriptions = describe_stacks(self._maintenance.root, self._node, self._draft(plan))
            own_restarts = plan.restarts or restarts.get(self._node, ())
            plan = replace(plan, restarts=own_restarts, descriptions=plan.descriptions or descriptions)
            steps += self._stop_steps(plan, restarts)
            steps += self._copy_steps(plan, disk) if disk else []
            steps += self._rename_steps(plan)
        own_step_text = f"write the service's file on {self._node}, and start {plan.names}"
        own_step, *other_steps = self._change.file_steps(plan, own_step_text)
        steps += [own_step._replace(do=partial(self._start, own_step)), *other_steps]
        steps += FirstSync(self._name, self._options.sync, self._procedure, self._clients).steps()
        if not (self._options.start or self._options.dry_run or self._procedure.is_interactive):
            raise SetupRefused("a stack joins a running service only with --start: nothing was written")
        rearrangement = None
        if disk is not None and not self._change.is_under_way(plan):
            rearrangement = possible_rearrangement(self._maintenance, disk, (), self._procedure)
        if rearrangement is not None:
            self._rearrange_first(rearrangement, plan, steps)
            return
        copied_to = disk if self._change.own_text != plan.text else None
        if self._change.run(plan, steps, copied_to, self._options.dry_run):
            self._report_result(plan)

    def _rearrange_first(self, rearrangement: Rearrangement, plan: StackPlan, steps: Sequence[Step]) -> None:
        """All checks of the join have passed. Its plan is made again for the new file."""
        self._procedure.report(
            f"The disk is mounted on {rearrangement.folder}, where a deployment could erase the data of "
            f"{plan.names}. So {self._name} first stops for a moment, and the disk gets its own directory."
        )
        if not _rearrange(rearrangement, self._options, self._maintenance, self._procedure):
            if self._options.dry_run:
                self._procedure.show_plan(steps)
            return
        self._maintenance = self._read_service()
        self._change = StackChange(self._maintenance, self._procedure)
        self._change.require_started_here()
        former_text = self._change.own_text
        text = self._with_stacks(former_text, self._request.chooser.keywords_of(plan.files))
        text = with_directories(text, rearrangement.mount, plan.directories)
        self._carry_out(replace(plan, former_text=former_text, text=text))

    def _show_new_sections(self, plan: StackPlan) -> None:
        former_sections = parse(plan.former_text, "", KEYS).sections
        new_text = delete_sections(plan.text, list(former_sections)).strip()
        self._procedure.report(f"--- new in {self._name}, on {' and '.join(self._clients)}\n{new_text}\n")

    def _judge(self, plan: StackPlan) -> dict[str, Commands]:
        """Have each node judge the new stacks; return the nodes that run them, with what restarts them."""
        judgements = {}
        for node, client in self._clients.items():
            request = self._own_draft(plan) if node == self._node else self._draft(plan)
            judgements[node] = query_node(client, "judge", request, Judgement)
        restarts = {node: judgement.restarts for node, judgement in judgements.items() if judgement.runs}
        if restarts and self._node not in restarts and not plan.restarts:
            node = next(iter(restarts))
            remedy = f"run hbmgr switch {self._name} --to {node}, and then this command there"
            raise SetupRefused(f"{plan.names} runs on {node}, with its data: {remedy}")
        for line in once_each({node: judgement.warnings for node, judgement in judgements.items()}):
            self._procedure.report(line)
        errors = once_each({node: judgement.errors for node, judgement in judgements.items()})
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))
        return restarts

    def _stop_steps(self, plan: StackPlan, restarts: Mapping[str, Commands]) -> list[Step]:
        draft = self._draft(plan)
        by_node = {node: commands for node, commands in restarts.items() if node != self._node}
        if plan.directories and plan.restarts:  # a stack without data to copy is adopted while it runs
            by_node[self._node] = plan.restarts
        steps = []
        for node, commands in by_node.items():
            stop = partial(order, self._clients[node], "stop", draft)
            restart = partial(order, self._clients[node], "restart", replace(draft, commands=commands))
            steps.append(Step(f"stop {plan.names} on {node}", stop, restart))
        return steps

    def _copy_steps(self, plan: StackPlan, disk: DataDisk) -> list[Step]:
        disk.require_mounted()
        request = replace(self._draft(plan), disk=disk.device)
        by_node = self._transfer.contents(request, "add a section [app#N] with  unit = {}")
        survey = disk.survey(plan.directories)
        on_disk = {path: survey.contents[path] for path in plan.directories}
        data = Holders(self._node, {**by_node, DISK: on_disk})
        self._source = self._transfer.settle_source(data, self._source)
        return self._transfer.copy_steps(
            disk, data.dirs_to_copy(self._source, disk.device), survey.free_bytes
        )

    def _rename_steps(self, plan: StackPlan) -> list[Step]:
        folders = dict.fromkeys(self._clients, plan.directories) if plan.directories else {}
        return self._transfer.rename_steps(self._name, folders, plan.suffix)

    def _start(self, own_step: Step) -> None:
        """Forget the copy before a stack may use it: a copy that is noted may be deleted."""
        state_file(self._maintenance.root, self._name, "copy").unlink(missing_ok=True)
        own_step.do()

    def _report_result(self, plan: StackPlan) -> None:
        note_left_behind(self._maintenance.root, self._name, self._left_behind)
        report_differences(self._maintenance.root, self._name, self._procedure)
        self._transfer.report_old_files(plan.suffix)
        for place in self._left_behind:
            self._procedure.report(f"warning: {place} does not move with {self._name}")
        self._procedure.report(f"{self._name} now also has {plan.names}")
