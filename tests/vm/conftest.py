"""Fixtures of the VM tier: one image, one machine on which our package was installed, then pairs of nodes.

A test gets two nodes that have just booted from disks of their own, the package installed and nothing
configured, and it may break whatever it likes. A boot takes half a minute: a test is a story of several
chapters, each of which begins where the last one ended.

The machines are User-mode Linux, except for a test with the mark `qemu`, and where that kernel cannot run.

A pair of machines needs two processors. On a host with four, `-n 2` tells two stories side by side.
The process that distributes the tests keeps what they share, and removes it.
"""

import contextlib
import os
import shutil
import tempfile
import time
from pathlib import Path

import pytest

from tests import released
from tests.evidence import on_failure
from tests.vm.bed import Bed
from tests.vm.image import ensure_image
from tests.vm.kept_clusters import disk_with, restore_kept_cluster
from tests.vm.packages import built_packages
from tests.vm.qemu import QemuVm
from tests.vm.unstable_kernel import UnstableUserModeVm, with_unstable_kernel
from tests.vm.user_mode import UserModeVm, can_run

HERE = Path(__file__).resolve().parent
BED = pytest.StashKey()
WORKDIR = pytest.StashKey()
HAS_UNSTABLE_KERNEL = os.environ.get("VM_KERNEL") == "unstable"


def pytest_collection_modifyitems(items):
    """Everything here is of the VM tier, and nothing of `make test`."""
    for item in items:
        if HERE in Path(item.fspath).parents:
            item.add_marker(pytest.mark.vm)
            item.add_marker(pytest.mark.nightly)


@pytest.fixture(scope="session")
def vm_image():
    """The image, built by now unless pytest was called directly."""
    if os.geteuid() != 0:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("the VM tier needs root")
    return with_unstable_kernel(ensure_image()) if HAS_UNSTABLE_KERNEL else ensure_image()


def pytest_configure(config):
    """Make a directory for what the machines write, one for all the processes of this run."""
    if not hasattr(config, "workerinput"):
        parent = os.environ.get("VM_DISKS", "/var/tmp")
        config.stash[WORKDIR] = Path(tempfile.mkdtemp(prefix="opensvc-hb-vmtest-", dir=parent))


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node):
    """Tell a process that runs tests for us where it is."""
    node.workerinput["vm_workdir"] = str(node.config.stash[WORKDIR])


def pytest_unconfigure(config):
    """Remove it."""
    if WORKDIR in config.stash:
        shutil.rmtree(config.stash[WORKDIR])


@pytest.fixture(scope="session")
def vm_workdir(pytestconfig):
    """The directory for what the machines write; gone after the tests."""
    given = getattr(pytestconfig, "workerinput", {}).get("vm_workdir")
    return Path(given) if given else pytestconfig.stash[WORKDIR]


@pytest.fixture(scope="session")
def packages(vm_workdir):
    """The Debian packages of a node without an OpenSVC agent, built from the tree."""
    return built_packages(vm_workdir)


@pytest.fixture(scope="session")
def quickest_machine(vm_image):
    if HAS_UNSTABLE_KERNEL:
        return UnstableUserModeVm
    return UserModeVm if can_run(vm_image) else QemuVm


@pytest.fixture(scope="session")
def new_bed(vm_image, vm_workdir, quickest_machine):
    """A function that returns a bed whose machines are off. Its caller closes the bed."""

    def make(kind=Bed, machine_kind=quickest_machine):
        return kind(vm_image, Path(tempfile.mkdtemp(dir=vm_workdir)), machine_kind)

    return make


@pytest.fixture
def make_bed(new_bed, request):
    """The same for one test, and with our packages. If the test fails, the machines' logs are kept."""
    with contextlib.ExitStack() as beds:

        def make(kind=Bed, root_disk=None):
            made = new_bed(kind, QemuVm) if request.node.get_closest_marker("qemu") else new_bed(kind)
            beds.enter_context(made)
            made.install(root_disk or request.getfixturevalue("installed_disk"))
            request.node.stash[BED] = made
            on_failure(request.node, made.save_evidence)
            return made

        yield make


@pytest.fixture(scope="session")
def installed_disk(vm_image, packages, new_bed):
    """The disk of a machine with our packages."""
    return disk_with(packages, "installed", vm_image, new_bed)


@pytest.fixture(scope="session")
def released_disk(vm_image, vm_workdir, source_of, new_bed):
    """The disk of a machine with the packages of the last release."""
    return disk_with(built_packages(vm_workdir, source_of(released.LAST)), "released", vm_image, new_bed)


@pytest.fixture(scope="session")
def restore_cluster(new_bed, installed_disk):
    """A function that gives a bed the disks of its cluster, which is made once for these packages."""
    return lambda bed: restore_kept_cluster(bed, installed_disk, new_bed)


@pytest.fixture
def unbooted_bed(make_bed):
    """Two nodes that are off, the package installed, nothing configured."""
    return make_bed()


@pytest.fixture
def bed(unbooted_bed):
    """Two nodes, booted, the package installed, nothing configured."""
    unbooted_bed.boot()
    return unbooted_bed


@pytest.fixture
def tell():
    """Tell how far a story has come, and how long that took; shown when it fails, and by pytest -s."""
    began = time.monotonic()
    return lambda chapter: print(f"{time.monotonic() - began:6.1f} s  {chapter}", flush=True)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    """Add what the machines have to say to the report of a failure that does not show it already."""
    outcome = yield
    report = outcome.get_result()
    made = item.stash.get(BED, None)
    is_shown = "--- array: console" in str(report.longrepr)
    if report.failed and report.when != "teardown" and made is not None and not is_shown:
        report.sections.append(("machines", made.report()))
