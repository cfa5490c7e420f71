"""`hbmgr add SVC --compose FILE` for a service that exists: a further stack joins it.

Only that stack is stopped. Only if the disk is mounted on an application's directory, the whole service is
stopped first, and the disk gets a directory of its own.
"""

import os
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain

from opensvc_hb.admin.change import Rearrangement, ServiceChange, new_suffix
from opensvc_hb.admin.daemon import give_order, nodes_running
from opensvc_hb.admin.data.choice import DataChooser
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.data.judging import (
    judge_applications,
    judge_data,
    judge_new_text,
    measure_on_nodes,
    with_stops,
)
from opensvc_hb.admin.data.run import report_differences, report_old_files, run_change
from opensvc_hb.admin.data.steps import Survey, change_steps
from opensvc_hb.admin.data.stored import continued_change, interrupted_changes, is_under_way
from opensvc_hb.admin.data.survey import describe_applications, find_data
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.services import own_file_text
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.plan import Plan, approve, show_steps
from opensvc_hb.admin.service_text import quoted, sections_of, values_of, with_directories, with_keywords
from opensvc_hb.admin.services.draft import ServiceDraft
from opensvc_hb.admin.services.move_data import MoveData
from opensvc_hb.admin.services.stack_choice import compose_options
from opensvc_hb.admin.services.stack_sections import Keywords, section_of, with_stacks
from opensvc_hb.admin.services.wanted import WantedService
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.first import FirstSync
from opensvc_hb.agent.config.edit_text import delete_sections
from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.service.change import split_parameter
from opensvc_hb.agent.service.local_data import note_left_behind
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.linux.tracking.data_paths import DataPlace, is_below
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.parsing.ini import DEFAULT


def join_stacks(session: Session, wanted: WantedService) -> bool:
    """Let stacks join, or continue their joining; return False if the command means nothing of that."""
    if not _may_join(session, wanted):
        return False
    return JoinCommand(ExistingService(session, wanted.name), wanted).execute()


def _may_join(session: Session, wanted: WantedService) -> bool:
    root = session.root
    name = wanted.name
    if choose_agent(root).active is not None or name not in list_services(root):
        return False
    if not all(APPLICATION_KINDS[option].is_stack for option in wanted.programs):
        return False
    for plan, change in interrupted_changes(root, name):
        if plan.verb == "add":  # the service's own `add` has to come to its end first
            return not change.is_new_service
    files = map(os.path.abspath, chain.from_iterable(wanted.programs.values()))
    return wanted.all_stacks or not values_of(own_file_text(root, name)).issuperset(map(quoted, files))


class JoinCommand:
    """One run of the command."""

    def __init__(self, existing: ExistingService, wanted: WantedService) -> None:
        self._existing = existing  # read again after the disk has got its own directory
        self._session = existing.session
        self._wanted = wanted
        self._name = wanted.name
        self._draft = ServiceDraft(self._session, wanted)
        self._left_behind: Sequence[DataPlace] = ()

    def execute(self) -> bool:
        """Return False if the service already has all the stacks that the options name."""
        named = self._new_files(self._draft.programs)
        change = continued_change(
            self._session, "add", self._name, lambda earlier: set(named) <= set(earlier.files)
        )
        if change is None:
            chooser = self._draft.chooser
            files = self._new_files([*named, *(chooser.all_files() if self._wanted.all_stacks else [])])
            if not files:
                return False
            self._existing.require_started_here()
            change = self._decide(chooser.with_related(files))
        elif change.layout is None and self._existing.own_text != change.text:
            self._existing.require_started_here()
        change = replace(change, source=self._wanted.data_from or change.source)
        if change.layout is None:
            self._carry_out(change)
        else:
            self._require_consent()
            self._rearrange_and_join(change, change.layout)
        return True

    def _new_files(self, files: Sequence[str]) -> list[str]:
        known = {os.path.realpath(stack.resource.options["file"]) for stack in self._existing.stacks}
        return [file for file in dict.fromkeys(files) if os.path.realpath(file) not in known]

    def _command(self, change: ServiceChange) -> list[str]:
        return ["add", self._name, *compose_options(change.files), "--start", *["--sync"] * self._wanted.sync]

    # -- the decisions ----------------------------------------------------------------------------

    def _decide(self, files: Sequence[str]) -> ServiceChange:
        former_text = self._existing.own_text
        stacks = self._draft.chooser.keywords_of(files)
        projects = tuple(stack["project"] for stack in stacks)
        change = ServiceChange(
            self._name,
            former_text,
            self._with_stacks(former_text, stacks),
            called=", ".join(projects),
            files=tuple(files),
            projects=projects,
            suffix=new_suffix(self._name),
        )
        disk = self._existing.data_disk(change.suffix)
        directories = self._choose_directories(change, disk)
        if disk is None:
            return change
        return replace(
            change, text=with_directories(change.text, disk.mount, directories), directories=directories
        )

    def _with_stacks(self, former_text: str, stacks: Sequence[Keywords]) -> str:
        sections = [section_of(stack) for stack in stacks]
        for section in set(sections).intersection(sections_of(former_text)):
            raise Refused(f"{self._name} has a section [{section}] already: give it another name first")
        text = with_stacks(former_text, stacks, self._draft.chooser.providers)
        return with_keywords(text, self._own_keyword_lines(sections))

    def _own_keyword_lines(self, sections: Sequence[str]) -> list[str]:
        """Return the --kw for the new sections and [DEFAULT]; refuse any other change."""
        own_lines: list[str] = []
        other_lines: list[str] = []
        for line in self._wanted.keywords:
            section = split_parameter(line.partition("=")[0])[0]
            (own_lines if section in (DEFAULT, *sections) else other_lines).append(line)
        if not self._draft.has_settings_of(self._existing.own_text, other_lines):
            remedy = f"leave those options out, or change it with svcmgr -s {self._name} edit config"
            raise Refused(f"{self._name} exists on {self._session.node}, with other settings: {remedy}")
        return own_lines

    def _choose_directories(self, change: ServiceChange, disk: DataDisk | None) -> tuple[str, ...]:
        named = [path for path in self._draft.directories if not is_below(path, self._existing.mount_points)]
        if named and disk is None:
            raise Refused(f"{self._name} has no file system on a disk: leave out --mount")
        if disk is not None:
            change = replace(change, text=with_directories(change.text, disk.mount, named))
        report = self._session.send_here(find_data(self._name, change.stopped_text))
        chooser = DataChooser(
            self._session.operator, disk.device if disk else "", True, self._wanted.move_data
        )
        choice = chooser.choose(report)
        self._left_behind = choice.left
        return (*named, *choice.moved)

    # -- the plan ---------------------------------------------------------------------------------

    def _survey(self, change: ServiceChange) -> tuple[ServiceChange, Survey]:
        session = self._session
        existing = self._existing
        disk = existing.data_disk(change.suffix) if change.directories else None
        if is_under_way(change, existing.own_text):
            return change, Survey(existing.texts, disk, is_copied=True)
        new_text = delete_sections(change.text, sections_of(change.former_text)).strip()
        session.report(f"--- new in {self._name}, on {' and '.join(session.nodes.names)}\n{new_text}\n")
        verdict = judge_applications(session, change)
        for line in verdict.warnings:
            session.report(line)
        if verdict.errors:
            raise Refused("\n".join([*verdict.errors, "nothing was written"]))
        change = replace(change, stacks=change.stacks or describe_applications(session, change))
        # A stack without data to copy is adopted while it runs.
        change = with_stops(change, verdict, session.node, stops_here=bool(change.directories))
        if disk is None:
            return change, Survey(existing.texts)
        disk.require_mounted()
        change = replace(change, device=disk.device)
        contents = measure_on_nodes(session, change)
        choice = judge_data(session, change, contents, disk.survey(change.directories), change.directories)
        return replace(change, source=choice.source), Survey(existing.texts, disk, choice)

    def _carry_out(self, change: ServiceChange) -> None:
        session = self._session
        session.operator.result["file"] = change.text
        change, survey = self._survey(change)
        judge_new_text(session, change, survey.texts)
        steps = [*change_steps(change, survey), *FirstSync(self._name, self._wanted.sync).steps(session)]
        self._require_consent()
        layout = (
            None if survey.disk is None or survey.is_copied else self._existing.new_layout(survey.disk, ())
        )
        if layout is not None:
            self._rearrange_first(change, layout)
            if session.is_dry_run:
                show_steps(session, steps)
            return
        if not approve(session, steps):
            return
        plan = Plan(
            self._command(change), [self._name], steps, change, undoes_earlier_run=not survey.is_copied
        )
        held_disk = survey.disk if self._existing.own_text != change.text else None
        results = run_change(session, plan, held_disk)
        note_left_behind(session.root, self._name, self._left_behind)
        report_differences(session, self._name)
        report_old_files(session, change, survey, results)
        for place in self._left_behind:
            session.report(f"warning: {place} does not move with {self._name}")
        session.report(f"{self._name} now also has {change.called}")

    def _require_consent(self) -> None:
        session = self._session
        if not (
            self._wanted.start or session.has_consent or session.is_dry_run or session.operator.is_interactive
        ):
            raise Refused("a stack joins a running service only with --start: nothing was written")

    def _rearrange_first(self, change: ServiceChange, layout: Rearrangement) -> None:
        """All checks of the join have passed. Its decisions are made again for the new layout."""
        self._session.report(
            f"The disk is mounted on {layout.folder}, where a deployment could erase the data of "
            f"{change.called}. So {self._name} first stops for a moment, and the disk gets its own directory."
        )
        self._rearrange_and_join(
            self._for_file(change, layout.new_text(self._existing.own_text), layout), layout
        )

    def _for_file(self, change: ServiceChange, former_text: str, layout: Rearrangement) -> ServiceChange:
        text = self._with_stacks(former_text, self._draft.chooser.keywords_of(change.files))
        return replace(
            change, former_text=former_text, text=with_directories(text, layout.mount, change.directories)
        )

    def _rearrange_and_join(self, change: ServiceChange, layout: Rearrangement) -> None:
        """The plan of the rearrangement stores the join's decisions, so one command continues both."""
        session = self._session
        move = MoveData(self._existing, (), change.source, layout)
        if not move.execute(self._command(change), replace(change, layout=layout)):
            return
        if not session.is_dry_run and set(nodes_running(session.root, self._name)) - {session.node}:
            compare_nodes(session.root)  # the daemon judges a move by its last comparison
            session.report(give_order(session.root, "switch", self._name, "hbmgr add", to=session.node))
        self._existing = ExistingService(session, self._name)
        self._existing.require_started_here()
        if self._existing.own_text != change.former_text:  # somebody has edited it after an interruption
            change = self._for_file(change, self._existing.own_text, layout)
        self._carry_out(replace(change, layout=None))
