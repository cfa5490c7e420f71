"""`openha ps`: threads of the daemon under the names that OpenHA's operators look for."""

import fcntl
import os
import threading
from pathlib import Path

from opensvc_hb.cli.openha.ps import (
    DaemonInfo,
    ThreadInfo,
    binaries_directory,
    daemon_facts,
    daemon_pid,
    named_threads,
    ps_aux_lines,
    ps_ef_lines,
)
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import LinkStatus
from tests.waiting import LIMIT_S


def link(kind, role, device, address, port=0, timeout_s=10.0):
    return LinkStatus(type=kind, role=role, device=device, address=address, port=port, timeout_s=timeout_s)


def thread(thread_id, name):
    return ThreadInfo(thread_id, name, "S<", 3.5, 0.0)


LINKS = (
    link("net", "sender", "eth1", "239.131.50.10", 5010),
    link("net", "sender", "eth1", "239.131.50.20", 5020),
    link("unicast", "listener", "eth2", "10.0.0.1", 5030, 0.5),
    link("disk", "listener", "/dev/mapper/a-long-name-indeed", "40"),
)
THREADS = (
    thread(100, "python3"),
    thread(101, "journal"),
    thread(102, "net>eth1"),
    thread(103, "net>eth1"),
    thread(104, "unicast<eth2"),
    thread(105, "disk<a-long-nam"),
    thread(106, "unicast-of-mine"),
)


def test_process_listing_shows_each_heartbeat_link_thread_and_then_event_loop():
    found = [(one.thread_id, words) for one, words in named_threads(THREADS, 100, LINKS)]
    assert found == [
        (102, "heartd eth1 239.131.50.10 5010"),
        (103, "heartd eth1 239.131.50.20 5020"),
        (104, "heartc_unicast eth2 10.0.0.1 5030 0.5"),
        (105, "heartc_raw /dev/mapper/a-long-name-indeed 40 10"),
        (100, "nmond"),
    ]


def test_process_listing_uses_thread_names_when_daemon_does_not_answer():
    assert [words for _, words in named_threads(THREADS, 100, ())][:2] == ["net>eth1", "net>eth1"]


def test_process_listing_matches_both_ps_output_formats():
    daemon = DaemonInfo(100, 1, "root", "?", 35.0, 4096 * 1024, 8192 * 1024, 0.1, THREADS[:3])
    full, user = ps_ef_lines(daemon, LINKS, "/bin/of/openha"), ps_aux_lines(daemon, LINKS, "/bin/of/openha")
    assert full[0].split()[:4] == ["root", "102", "1", "10"]
    assert full[0].endswith(" 00:00:03 /bin/of/openha/heartd eth1 239.131.50.10 5010")
    assert user[-1].split()[:8] == ["root", "100", "10.0", "0.1", "8192", "4096", "?", "S<"]
    assert user[-1].endswith(" 0:03 /bin/of/openha/nmond")


def test_thread_names_and_cpu_times_are_read_from_kernel():
    done, named = threading.Event(), threading.Event()

    def live():
        Path(f"/proc/self/task/{threading.get_native_id()}/comm").write_bytes(b"dio<vdb")
        named.set()
        done.wait(LIMIT_S)

    worker = threading.Thread(target=live)
    worker.start()
    try:
        assert named.wait(LIMIT_S)
        facts = daemon_facts(os.getpid())
    finally:
        done.set()
        worker.join()
    ids = [one.thread_id for one in facts.threads]
    assert ids == sorted(ids)
    assert facts.pid in ids
    found = next(one for one in facts.threads if one.name == "dio<vdb")
    assert found.thread_id == worker.native_id
    assert found.began_at > 1e9
    assert facts.rss_bytes > 0
    assert facts.age_s > 0


def test_exited_daemon_process_yields_no_process_information():
    child = os.fork()
    if child == 0:
        os._exit(0)
    os.waitpid(child, 0)
    assert daemon_facts(child) is None


def test_daemon_pid_is_trusted_only_while_pid_file_is_locked(tmp_path):
    """A pid in a file that nobody has locked is a dead daemon's."""
    place = Root(tmp_path)
    place.run.mkdir(parents=True)
    assert daemon_pid(place) is None
    place.lock.write_text("4242\n")
    assert daemon_pid(place) is None
    with place.lock.open() as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        assert daemon_pid(place) == 4242
        place.lock.write_text("")
        assert daemon_pid(place) is None


def test_process_listing_shows_program_paths_as_if_under_openha_bin_directory():
    """Scripts look for them there."""
    assert binaries_directory({"EZ_BIN": "/usr/local/cluster/bin"}) == "/usr/local/cluster/bin"
    assert binaries_directory({}) == "/usr/lib/openha/bin"
