"""What all unit tests share."""

import errno
import socket
import tempfile
from pathlib import Path

import pytest

from opensvc_hb.linux.managers import package_manager
from opensvc_hb.linux.network import gateways, netlink
from tests import etcd_bed
from tests.unit.driver_loader import RECORDERS

FAILED = pytest.StashKey()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Note whether the test itself failed."""
    report = (yield).get_result()
    if report.when == "call":
        item.stash[FAILED] = report.failed


@pytest.fixture(autouse=True, scope="session")
def nothing_is_left_running():
    """The etcd that tests share ends with them."""
    yield
    etcd_bed.end_shared()


@pytest.fixture(autouse=True)
def transcripts_are_used_up(request):
    """If a command of a transcript was not run, the driver did too little, and the test fails."""
    RECORDERS.clear()
    yield
    left = [expected for recorder in RECORDERS for expected, _answer in recorder.transcript]
    assert not left or request.node.stash.get(FAILED, True), f"never run: {left}"


@pytest.fixture(autouse=True)
def packages_rest(monkeypatch):
    """Whoever installs something on this machine meanwhile is not asked for."""
    monkeypatch.setattr(package_manager, "LOCKS", {})


@pytest.fixture(autouse=True)
def no_gateway(monkeypatch):
    """No test may send anything to this machine's gateway."""
    monkeypatch.setattr(gateways, "ROUTE_TABLES", Path("/nonexistent"))


@pytest.fixture(autouse=True)
def no_change_of_the_network(monkeypatch):
    """Even as root, a test that reaches a real driver sends no ARP packet, and changes no address."""
    open_socket = socket.socket.__init__

    def refuse(*_arguments, **_options):
        raise PermissionError(errno.EPERM, "a unit test may not touch this machine's network")

    def open_ordinary_socket(self, family=-1, *arguments, **options):
        (refuse if family == socket.AF_PACKET else open_socket)(self, family, *arguments, **options)

    monkeypatch.setattr(socket.socket, "__init__", open_ordinary_socket)
    monkeypatch.setattr(netlink, "add_address", refuse)
    monkeypatch.setattr(netlink, "delete_address", refuse)


@pytest.fixture
def open_folder():
    """Return a folder that every user of this machine can enter: pytest's own is closed to them."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        folder.chmod(0o755)
        yield folder
