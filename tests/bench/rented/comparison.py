"""Our cluster with a witness and Pacemaker's with a quorum device meet the same faults, on real kernels.

The two clusters run side by side, so they have the same load.
"""

import contextlib
import io
import os
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from tests.bench.figures import OURS, PACEMAKER, Target
from tests.bench.plan import LONG_SAMPLES, Plan, say
from tests.bench.rented.pacemaker_week import PacemakerWeek
from tests.lab.week.machine_events import cut_power
from tests.lab.week.week_events import EVENTS
from tests.lab.week.week_judge import Event, observe
from tests.nodes import LabError
from tests.vm.bed import Bed
from tests.vm.image import ensure_image
from tests.vm.kept_clusters import NewBed, disk_with, restore_kept_cluster
from tests.vm.packages import built_packages
from tests.vm.unstable_kernel import UnstableUserModeVm, with_unstable_kernel
from tests.vm.user_mode import UserModeVm
from tests.vm.week.kernel_events import lose_network, lose_network_briefly
from tests.vm.week.kernel_week import KernelWeek, ReplicatedWeek

FAULTS = [event for event in EVENTS if event.act in (lose_network_briefly, lose_network, cut_power)]


class Sample(NamedTuple):
    fault: Event
    wait_s: float
    resets: int
    lost_rows: int


def measure_rented_servers(plan: Plan) -> None:
    """Add the figures of each fault; the machines print each command, so their output is dropped."""
    weeks: dict[str, KernelWeek] = {}
    with contextlib.ExitStack() as running, contextlib.redirect_stdout(io.StringIO()):
        parent = os.environ.get("VM_DISKS", "/var/tmp")
        folder = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="bench-rented-", dir=parent)))
        for column, begin in ((PACEMAKER, _begin_pacemaker), (OURS, _begin_ours)):
            if column in plan.columns:
                with plan.attempt(f"rented servers, {column}"), contextlib.ExitStack() as beginning:
                    weeks[column] = begin(beginning, folder, _bed_maker(folder))
                    running.push(beginning.pop_all())
        with ThreadPoolExecutor() as pool:
            samples = {column: pool.submit(_play, plan, column, week) for column, week in weeks.items()}
    for column, future in samples.items():
        _add_figures(plan, column, future.result())


def _bed_maker(folder: Path) -> NewBed:
    image, machine_kind = ensure_image(), UserModeVm
    if os.environ.get("VM_KERNEL") != "stable":
        image, machine_kind = with_unstable_kernel(image), UnstableUserModeVm

    def new_bed(kind: type[Bed]) -> Bed:
        return kind(image, Path(tempfile.mkdtemp(dir=folder)), machine_kind)

    return new_bed


def _begin_ours(running: contextlib.ExitStack, folder: Path, new_bed: NewBed) -> KernelWeek:
    bed = running.enter_context(new_bed(ReplicatedWeek.bed_kind))
    restore_kept_cluster(bed, disk_with(built_packages(folder), "installed", bed.image, new_bed), new_bed)
    bed.boot()
    week = running.enter_context(ReplicatedWeek(bed))
    week.begin()
    return week


def _begin_pacemaker(running: contextlib.ExitStack, _folder: Path, new_bed: NewBed) -> KernelWeek:
    bed = running.enter_context(new_bed(PacemakerWeek.bed_kind))
    bed.make_cluster()
    week = running.enter_context(PacemakerWeek(bed))
    week.begin()
    return week


def _play(plan: Plan, column: str, week: KernelWeek) -> list[Sample]:
    """Return the samples up to the end, or up to the fault after which the cluster has not recovered."""
    samples = []
    with plan.attempt(f"the faults of rented servers, {column}"):
        week.take_resets()  # the first boot is none
        for fault in plan.times(LONG_SAMPLES) * FAULTS:
            waits_s, _needless_wait_s, seen = observe(week, fault)
            if seen.overlaps:
                raise LabError(f"{fault.name}: {seen.overlaps}")
            sample = Sample(fault, max(waits_s.values()), len(week.take_resets()), len(seen.lost_writes))
            samples.append(sample)
            outcome = f"{sample.wait_s:.1f} s, {sample.resets} resets, {sample.lost_rows} lost rows"
            say(f"{column}, {fault.name}: {outcome}, load {os.getloadavg()[0]:.1f}")
    return samples


def _add_figures(plan: Plan, column: str, samples: list[Sample]) -> None:
    for fault in FAULTS:
        own = [sample for sample in samples if sample.fault is fault]
        plan.add("rented", fault.name, "longest wait", column, [each.wait_s for each in own], unit="s")
        plan.add("rented", fault.name, "resets", column, [each.resets for each in own], unit="")
    lost_rows = [sample.lost_rows for sample in samples]
    plan.add("rented", "each fault", "lost writes", column, lost_rows, Target(0.0, "max"), unit="")
