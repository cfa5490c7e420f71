"""A docker host on DRBD as the site of a week. Each request of its client writes to all three stacks."""

import contextlib
import http.client
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.lab.watch import now_s
from tests.lab.week.week_base import LIMIT_S, Trait
from tests.vm.docker_host_bed import DIRECT_LINK, DockerHostBed
from tests.vm.readme_beds import SERVICE_ADDRESS
from tests.vm.vm import Vm, wait
from tests.vm.week.kernel_week import KernelWeek

FOLDERS = {"proxy:/certificates", "blog:/files", "blog-db:/var/lib/db", "vault:/data"}
CONNECT_LIMIT_S = 0.3
ANSWER_LIMIT_S = 5.0
PAUSE_S = 0.5


def ask_stacks(row: str = "") -> set[int]:
    """Store a row, if one is given. Return the rows that all folders have; none without a whole answer."""
    connection = http.client.HTTPConnection(SERVICE_ADDRESS, timeout=CONNECT_LIMIT_S)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.connect()
        connection.sock.settimeout(ANSWER_LIMIT_S)
        connection.request("GET", f"/cgi-bin/rows/blog%20vault?{row}")
        lines = map(str.split, connection.getresponse().read().decode(errors="replace").splitlines())
        rows = {words[0]: {int(word) for word in words[2:] if word.isdigit()} for words in lines if words}
        if rows.keys() == FOLDERS:
            return set.intersection(*rows.values())
    return set()


class DockerHostWeek(KernelWeek):
    """A witness, DRBD on a direct cable, and the whole docker as the service."""

    bed_kind = DockerHostBed
    client_kind = "stacks"
    traits = Trait.KERNELS | Trait.WITNESS

    def begin(self) -> None:
        self.timeout_s = float(self.active.read("/etc/opensvc/hb/monitor").split()[-1])
        self._log.write_text("")
        self._clients = self.enter_context(ThreadPoolExecutor(2, initializer=self.bed.network.enter))
        self._is_over = threading.Event()
        self.callback(self._is_over.set)
        self._clients.submit(self._write_rows)
        self.wait_until_protected()

    def _write_rows(self) -> None:
        with self._log.open("a", buffering=1) as log:
            for number in itertools.count(1):
                if number in ask_stacks(str(number)):
                    log.write(f"{self.bed.service} {number} {now_s()}\n")
                if self._is_over.wait(PAUSE_S):
                    return

    def stored_rows(self) -> set[int]:
        return wait(lambda: self._clients.submit(ask_stacks).result(), LIMIT_S, "the rows are listed")

    def set_cable(self, node: Vm, is_connected: bool) -> None:
        super().set_cable(node, is_connected)
        if node in self.pair:
            (self.bed.heal if is_connected else self.bed.cut)(node, DIRECT_LINK)

    def set_data_disk(self, is_connected: bool) -> None:
        raise AssertionError("no event of this site takes the disk away")
