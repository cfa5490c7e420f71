"""`hbmgr add SVC`: a service comes to all nodes of the cluster, with its data."""

import os
import shutil
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from opensvc_hb.admin.change import Bystanders, ServiceChange, new_suffix
from opensvc_hb.admin.daemon import is_at_rest, nodes_running, wait_for_first_reports
from opensvc_hb.admin.data.application import probe_addresses
from opensvc_hb.admin.data.bystanders import restore_bystanders
from opensvc_hb.admin.data.contents import find_disk_use
from opensvc_hb.admin.data.directories import BLANK, DirStats
from opensvc_hb.admin.data.disk import DataDisk, DiskSurvey, unmount_leftover_disk
from opensvc_hb.admin.data.holders import DISK
from opensvc_hb.admin.data.judging import (
    DataChoice,
    Verdict,
    judge_applications,
    judge_copies,
    judge_data,
    measure_on_nodes,
    replaced_directories,
    with_stops,
)
from opensvc_hb.admin.data.run import data_lock, report_differences, report_old_files, run_change
from opensvc_hb.admin.data.steps import Survey, change_steps
from opensvc_hb.admin.data.stored import continued_change
from opensvc_hb.admin.data.survey import describe_applications
from opensvc_hb.admin.data.work import keep_copies
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.programs import own_program
from opensvc_hb.admin.host.reservations import TrialStep, do_trial_step
from opensvc_hb.admin.host.services import service_files
from opensvc_hb.admin.kinds.base import StorageKind
from opensvc_hb.admin.kinds.copies import LOSS_TEXT
from opensvc_hb.admin.kinds.disk import usable_bytes
from opensvc_hb.admin.kinds.table import of_application_kinds, storage_layers
from opensvc_hb.admin.plan import (
    GiveOrder,
    On,
    Plan,
    Step,
    StepsFailed,
    approve,
    as_work,
    mark_finished,
    results_of,
    run_plan,
)
from opensvc_hb.admin.service_text import with_keywords
from opensvc_hb.admin.services.addresses import clients_text, shown_text
from opensvc_hb.admin.services.dialogue import Dialogue
from opensvc_hb.admin.services.draft import ServiceDraft
from opensvc_hb.admin.services.gateway_check import gateway_notes
from opensvc_hb.admin.services.join import join_stacks
from opensvc_hb.admin.services.outside_data import resolve_local_data
from opensvc_hb.admin.services.protect import record_step
from opensvc_hb.admin.services.protection_choice import (
    Protection,
    choose_protection,
    manual_takeover_steps,
    risk_steps,
)
from opensvc_hb.admin.services.reservation_trial import (
    config_of,
    do_disk_step,
    end_killed_trial,
    with_reservations,
)
from opensvc_hb.admin.services.surroundings import report_surroundings
from opensvc_hb.admin.services.wanted import AddQuestions, WantedService
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.first import FirstSync
from opensvc_hb.agent.config.late_writes import (
    accepts_late_writes,
    has_shared_disk,
    reserves_disks,
    undecided_sections,
)
from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import forget_local_data, note_left_behind
from opensvc_hb.agent.service.mount_points import MountPoints
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.programs import NO_TIME_LIMIT, Program
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.tried_disks import RESERVING


def add_service(session: Session, wanted: WantedService, questions: AddQuestions) -> None:
    """Write a service's file on all nodes, move its data to its disk, and start it if that is wanted."""
    cluster = session
    stated = [line.partition("=")[2].split() for line in wanted.keywords if line.startswith("DEFAULT.nodes=")]
    if stated and session.node in stated[-1] and set(session.nodes.names) >= set(stated[-1]):
        session = session.on_nodes(stated[-1])
    if wanted.data_from not in (None, DISK, *session.nodes.names):
        raise WrongInvocation(f"add --data-from: write {', '.join(session.nodes.names)} or {DISK}")
    with data_lock(session.root):
        if not join_stacks(session, wanted):
            AddCommand(session, cluster, wanted, questions).execute()
    if session.operator.changed and choose_agent(session.root).active is None:
        for kind, layer in _layers_to_fill(session, wanted.name):
            is_filled = kind.await_filled(session, wanted.name, layer)
            if is_filled and session.node in nodes_running(session.root, wanted.name):
                sync_to_peers(session, wanted.name)


def _layers_to_fill(session: Session, service: str) -> list[tuple[StorageKind, str]]:
    layers = storage_layers(session.root, session.node, service)
    return [(kind, layer) for kind, layer in layers if kind.is_filled_after_start]


def _repair_storage(session: Session, wanted: WantedService) -> bool:
    """Offer to repair the first layer that a node has lost; tell whether there is one."""
    name = wanted.name
    for kind, layer in storage_layers(session.root, session.node, name):
        steps = kind.repair_steps(session, name, layer, wanted.replicate)
        if steps:
            if approve(session, steps):
                run_plan(session, Plan(["add", name], [name], steps))
            return True
    return False


def start_new_service(session: Session, service: str) -> None:
    keep_copies(session, service)
    wait_for_first_reports(session.root, service)
    GiveOrder("on", service, "hbmgr add")(session)
    # Until each node has all data of the disk, a sync is refused.
    if not _layers_to_fill(session, service):
        sync_to_peers(session, service)


def sync_to_peers(session: Session, service: str) -> None:
    """Run `syncnodes` for the service now, because sync#i0 warns until its first copy."""
    agent = choose_agent(session.root).active
    if agent is not None and installed.dialect(agent) != "1.8":  # the others are left to their schedulers
        return
    svcmgr = own_program("svcmgr") if agent is None else (str(agent.command),)
    argv = (*svcmgr, "-s", service, "syncnodes", "--force")
    if Program(argv, truncates_output=True).run(NO_TIME_LIMIT).status:
        advice = f"to see why: svcmgr -s {service} syncnodes --force"
        if shutil.which("rsync") is None:
            advice = f"each node needs rsync: {install_command('rsync')}"
        session.operator.report_error(f"{service}: its files were not copied to the other nodes; {advice}")


class AddCommand:
    """One run of `hbmgr add` for a new service, or for one that some nodes lack."""

    def __init__(
        self, session: Session, cluster: Session, wanted: WantedService, questions: AddQuestions
    ) -> None:
        self._session = session
        self._cluster = cluster  # the same session, also with the nodes that do not get the service
        self._protection = Protection()
        self._wanted = wanted
        self._questions = questions
        self._name = wanted.name
        self._draft = ServiceDraft(session, wanted)
        self._first_sync = FirstSync(wanted.name, wanted.sync)
        self._mounted: list[str] = []  # the directories on which the operator has mounted the disk

    def execute(self) -> None:
        """Survey all nodes, show the file and the steps that are missing, and carry them out."""
        session = self._session
        name = self._name
        self._require_parents()
        unmount_leftover_disk(session.root)
        end_killed_trial(self._cluster, name)
        self._draft.discover()
        earlier = continued_change(session, "add", name, self._is_meant)
        change, survey = self._survey(earlier)
        session.operator.result["file"] = shown_text(change.text)

        is_unfinished = earlier is not None or not any(survey.texts.values())
        # The plan that a person agrees to includes the start.
        starts_by_consent = is_unfinished and (session.operator.is_interactive or session.has_consent)
        will_start = self._wanted.start or starts_by_consent or bool(earlier and change.restarts)
        steps = change_steps(change, survey)
        if is_unfinished:
            steps = self._with_protection(change, steps)
        # Start even if the service runs elsewhere: a node that gets the file late has the service frozen.
        if will_start and (not nodes_running(session.root, name) or steps):
            steps.append(Step(f"start {name}", as_work(start_new_service, name), is_final=True))
        if will_start:
            steps += _bystander_steps(change)
        if steps or earlier:
            steps += self._first_sync.steps(session)
        if not steps:
            mark_finished(session, "add", name)
            if self._draft.own_facts.dialect or not _repair_storage(session, self._wanted):
                session.report(f"{name} exists on all nodes: nothing to do")
            return

        question = "Do this?" if starts_by_consent and not self._wanted.start else None
        if not approve(session, steps, question, self._nothing_written):
            return
        if change.restarts and not will_start:
            raise Refused("an application is stopped only with --start: nothing was written")
        results = self._run(change, steps, will_start)
        comparison = report_differences(session, name) if will_start else {}
        if not self._draft.own_facts.dialect:
            self._review_mount_points()
        report_old_files(session, change, survey, results)
        report_surroundings(session, name, session.node, session.nodes.names[1:])
        self._report_result(change, will_start, comparison)
        _require_all_back(change, results)

    def _review_mount_points(self) -> None:
        session = self._session
        loader = Loader(session.root, session.node)
        mount_points = MountPoints(loader, loader.service(self._name))
        for trouble in mount_points.review(mount_points.of_other_services()):
            session.report(f"warning: {trouble.text}")

    def _with_protection(self, change: ServiceChange, steps: list[Step]) -> list[Step]:
        name = self._name
        config = config_of(self._cluster, name, change.text)
        if change.trial_outcome is not None:  # before the file, with which the daemons would ask for a trial
            steps = [record_step(config.nodes, name, change.trial_outcome), *steps]
        if self._protection.is_takeover_manual:
            return steps + manual_takeover_steps(self._cluster, name)
        reserves = reserves_disks(config) or change.trial_outcome in RESERVING
        if has_shared_disk(config) and accepts_late_writes(config) and not reserves:
            return steps + risk_steps(self._cluster, name)
        if not self._mounted or not reserves or self._draft.own_facts.dialect not in ("", "1.8", "2.1"):
            return steps
        # A start refuses a disk that is mounted without its reservation.
        node = self._session.node
        text = with_reservations(self._cluster, name, change.text)
        reserve = as_work(do_disk_step, node, do_trial_step(name, text, TrialStep.RESERVE))
        release = as_work(do_disk_step, node, do_trial_step(name, text, TrialStep.RELEASE))
        return [Step(f"reserve {change.device} for {node}", reserve, release), *steps]

    def _is_meant(self, change: ServiceChange) -> bool:
        return change.is_new_service and self._draft.matches_file(change.text)

    @property
    def _nothing_written(self) -> str:
        return "nothing else was written" if self._session.operator.changed else "nothing was written"

    def _require_parents(self) -> None:
        known = list_services(self._session.root)
        for parent in self._wanted.after:
            if parent.partition("@")[0] not in known:
                problem = f"add --after {parent}: no such service here (have {' '.join(known)})"
                raise Refused(f"{problem}; for a service of other nodes: --kw DEFAULT.parents={parent}")

    def _run(self, change: ServiceChange, steps: Sequence[Step], will_start: bool) -> list[object]:
        root = self._session.root
        options = ["--start"] * will_start + ["--sync"] * self._wanted.sync
        plan = Plan(["add", self._name, *options], [self._name], steps, change, undoes_earlier_run=True)
        # A command that continues an interrupted one does not search for the data again.
        note_left_behind(root, self._name, self._draft.left_behind)
        try:
            return run_change(self._session, plan)
        except StepsFailed:
            if self._name not in list_services(root):
                forget_local_data(root, self._name)
            raise

    def _report_result(self, change: ServiceChange, has_started: bool, comparison: Mapping[str, Any]) -> None:
        name = self._name
        report = self._session.report
        has_peers = len(self._session.nodes.names) > 1
        for warning in self._draft.warnings:  # again, because the steps have pushed them off the screen
            report(warning)
        for place in self._draft.left_behind:
            report(f"warning: {place} does not move with {name}")
        if change.directories:
            report(f"Only these directories move with {name}: {' '.join(change.directories)}")
            if not self._draft.own_facts.dialect:
                report(f"If it has data elsewhere: hbmgr move-data {name} DIRECTORY")
            if "\nmnt_opt" not in change.text:
                report(
                    "A power cut loses what the application has not written through, such as a new upload; "
                    "see mnt_opt = sync in docs/3-run/applications.md"
                )
        if change.synced:
            report(f"Only these directories are copied: {' '.join(change.synced)}\n{LOSS_TEXT}")
        if has_peers:
            for note in of_application_kinds(lambda kind: kind.notes(change)):
                report(note)
        if self._protection.is_missing:
            report(f"warning: a paused node can destroy the data on its disk: hbmgr protect {name}")
        for node in nodes_running(self._session.root, name) if has_started else ():
            report(f"\n{name} runs on {node}. To see its file: svcmgr -s {name} print config")
        report(clients_text(name, change.text, self._draft.ports, comparison))
        if not has_started:
            report(f"written; the service starts with: hbmgr on {name}")
        elif has_peers:
            report(f"Try a move before you need one: hbmgr drill {name}")

    # -- the survey -------------------------------------------------------------------------------

    def _survey(self, earlier: ServiceChange | None) -> tuple[ServiceChange, Survey]:
        texts = {node: facts.file for node, facts in self._draft.node_facts.items()}
        # While the service is at rest, somebody may have run the application by hand, on the old data.
        # Once a node has the file, a replicated disk is never made again: the service may have used it.
        may_copy_again = earlier is not None and earlier.directories and earlier.replica is None
        if not any(texts.values()) or (may_copy_again and is_at_rest(self._session.root, self._name)):
            return self._survey_data(earlier, texts)
        node, text = next((node, text) for node, text in texts.items() if text)
        if not self._draft.matches_file(text):
            remedy = f"change it with svcmgr -s {self._name} edit config, or first: hbmgr remove {self._name}"
            raise Refused(f"{self._name} exists on {node}, with other settings: {remedy}")
        return replace(earlier or ServiceChange(self._name), text=text), Survey(texts, is_copied=True)

    def _survey_data(
        self, earlier: ServiceChange | None, texts: Mapping[str, str]
    ) -> tuple[ServiceChange, Survey]:
        session = self._session
        draft = self._draft
        if earlier is None:
            change, seen = self._decide()
        else:
            change = earlier
            draft.disk = change.device
            draft.use_replica(change.replica)
            draft.discover()
            draft.check_disk(may_format=True)
            seen = self._survey_disk(change)
        if session.is_dry_run:
            session.report(f"--- {self._name}, on {' and '.join(texts)}\n{shown_text(change.text)}")
        for line in gateway_notes(change.text):
            session.report(line)
        verdict = self._judge(change, is_final_check=True)
        change = replace(
            change,
            stacks=change.stacks or describe_applications(session, change),
            triggers={**verdict.triggers, **change.triggers},
            source=self._wanted.data_from or change.source,
        )
        survey = Survey(texts, wanted_disk=draft.wanted_disk, running_nodes=tuple(verdict.restarts))
        if not change.device:
            former = draft.own_facts.former
            if former:
                session.report(
                    f"warning: {change.called} had its data on {former.disk}, and gets no disk now"
                )
            if change.synced:
                choice = judge_copies(session, change, config_of(self._cluster, self._name, change.text))
                replaced = replaced_directories(choice, session.nodes.names[1:], verdict.restarts)
                change = replace(change, source=choice.source)
                survey = replace(survey, choice=choice, replaced=replaced)
            will_start = self._wanted.start or session.operator.is_interactive or session.has_consent
            return with_stops(change, verdict, session.node, draft.needs_restart and will_start), survey

        if len(draft.directories) > 1:  # the first survey may have known only the mount point
            seen = self._survey_disk(change)
        disk = self._data_disk(change)
        contents = measure_on_nodes(session, change)
        choice = judge_data(session, change, contents, seen, change.directories, self._mounted)
        self._refuse_empty_start(change, choice)
        renamed = {**change.renamed, **_old_directories(choice, verdict.restarts)}
        change = replace(change, source=choice.source, renamed=renamed)
        stops_here = bool(choice.copied or renamed.get(session.node)) or not disk.is_mounted
        return with_stops(change, verdict, session.node, stops_here), replace(
            survey, disk=disk, choice=choice
        )

    def _decide(self) -> tuple[ServiceChange, DiskSurvey]:
        """Complete the options, and settle the service's file and its directories."""
        draft = self._draft
        Dialogue(self._session, self._wanted, draft).complete(self._questions)
        known, definition = draft.existing_settings
        called = (
            known.get("project") or " and ".join([*draft.programs, *draft.companions]) or ServiceChange.called
        )
        change = ServiceChange(
            self._name,
            text=draft.render(),
            called=f"the {len(draft.stacks)} stacks" if len(draft.stacks) > 1 else called,
            definition=definition,
            device=draft.disk,
            directories=tuple(draft.directories[:1]),
            suffix=new_suffix(self._name),
            replica=draft.replica,
        )
        has_stacks = bool(draft.stacks) or draft.kind.brings_directories
        if not has_stacks:
            self._judge(change, is_final_check=False)
        seen = self._survey_disk(change)
        for folder in seen.ignored:
            cause = "the list is not root's, or that directory cannot move"
            self._session.report(
                f"warning: {change.device} lists {folder}, but {cause}: only --mount uses its files"
            )
        resolve_local_data(self._session, draft, seen.contents, self._wanted.move_data)
        holds_several = len(draft.directories) > 1 or seen.is_mount_listed
        if holds_several and not (self._mounted or seen.has_top_files):
            draft.give_disk_its_directory()
        change = replace(change, text=draft.render(), directories=tuple(draft.directories))
        change = replace(change, synced=tuple(draft.synced))
        if has_stacks:  # only now is it known which of their files the disk brings along
            self._judge(change, is_final_check=False)
        return self._protected(change), seen

    def _protected(self, change: ServiceChange) -> ServiceChange:
        config = config_of(self._cluster, self._name, change.text)
        exists = service_files(self._session.root, self._name)
        if exists or not undecided_sections(config) or accepts_late_writes(config):
            return change
        self._protection = choose_protection(self._cluster, self._name, change.text)
        text = with_keywords(change.text, self._protection.keyword_lines)
        return replace(change, text=text, trial_outcome=self._protection.outcome)

    def _judge(self, change: ServiceChange, is_final_check: bool) -> Verdict:
        session = self._session
        verdict = judge_applications(session, change)
        errors = verdict.errors
        if is_final_check:
            for line in verdict.warnings:
                session.report(line)
            errors = errors or session.send_here(probe_addresses(self._name, change.text)).errors
        elif errors and not verdict.has_own_errors and self._supply_missing(change):
            return self._judge(change, is_final_check)
        if errors:
            raise Refused("\n".join([*errors, self._nothing_written]))
        return verdict

    def _supply_missing(self, change: ServiceChange) -> bool:
        """Offer once to send the scripts, units and images for which another node refuses the file."""
        session = self._session
        if session.is_dry_run or session.operator.changed or self._draft.own_facts.dialect:
            return False
        return self._first_sync.supply_missing(session, change.text)

    def _data_disk(self, change: ServiceChange) -> DataDisk:
        session = self._session
        mount = change.directories[0]
        is_mounted = bool(self._mounted)
        return DataDisk(
            session.root, session.node, self._name, change.device, mount, is_mounted, change.suffix
        )

    def _survey_disk(self, change: ServiceChange) -> DiskSurvey:
        """Look into the disk, unless a node uses it: a second mount would damage its file system."""
        if change.device:
            self._require_unused_disk(change.device, change.directories[0])
        if not change.device or self._draft.is_disk_blank:
            free_bytes = usable_bytes(self._draft.own_disk.size_bytes)
            return DiskSurvey(dict.fromkeys(change.directories, DirStats()), free_bytes)
        return self._data_disk(change).survey(change.directories)

    def _require_unused_disk(self, device: str, mount_point: str) -> None:
        """Refuse each use of the disk, except its mounts at their places on this node."""
        conflicts: list[str] = []
        for node, use in self._session.nodes.send_to_all(find_disk_use(self._name, device)).items():
            is_here = node == self._session.node
            if is_here and os.path.realpath(mount_point) in use.mounted:
                self._mounted = [mount_point, os.path.realpath(mount_point), *use.further]
            conflicts += use.conflicts(node, device, self._mounted if is_here else ())
        if conflicts:
            raise Refused("\n".join([*conflicts, "nothing was written"]))

    def _refuse_empty_start(self, change: ServiceChange, choice: DataChoice) -> None:
        """Refuse if the application would lack its former data, or its own program."""
        former = self._draft.own_facts.former
        if former and not choice.holders.holders():
            cause = f"{change.called} had its data on {former.disk}, and {change.device} is empty"
            raise Refused(f"{cause}: name that disk; or, to begin without data, delete {former.path}")
        program = self._draft.program
        for folder in choice.copied:
            if program.startswith(f"{folder}/") and not Path(program).exists():
                cause = f"{change.device} is empty, and {folder} does not have it either"
                raise Refused(f"{program} does not exist: {cause}")


def _bystander_steps(change: ServiceChange) -> list[Step]:
    steps = []
    for node, stopped in change.bystanders.items():
        text = (
            f"start {', '.join(stopped.units)} again"
            if stopped.units
            else "check that the containers run again"
        )
        steps.append(
            Step(f"on {node}, {text}", On(node, restore_bystanders(change.service, stopped)), is_final=True)
        )
    return steps


def _require_all_back(change: ServiceChange, results: Sequence[object]) -> None:
    lines = []
    for node, down in zip(change.bystanders, results_of(Bystanders, results)):
        lines += [f"  {unit} on {node}: systemctl status {unit}" for unit in down.units]
        lines += [f"  the container {name} on {node}: docker ps --all" for name in down.containers]
    if lines:
        raise StepFailed(
            "\n".join([f"{change.service} is added, but these ran before, and are down:", *lines])
        )


def _old_directories(choice: DataChoice, running_nodes: Container[str]) -> dict[str, tuple[str, ...]]:
    """A running application may still create files, so its empty directories are renamed, too."""
    by_node = {}
    for node, contents in choice.holders.contents.items():
        in_use = choice.copied if node in running_nodes else {}
        folders = tuple(
            path for path, stats in contents.items() if stats.files or stats == BLANK or path in in_use
        )
        if folders and node != DISK:
            by_node[node] = folders
    return by_node
