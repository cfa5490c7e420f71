"""`hbmgr daemon` with the faults that the JSON file in its argument orders.

The file maps a worker's name to "raise" or "hang", and "node" to "processes" or "descriptors". The names of
all workers are written next to it. If the event loop starts a thread, the daemon exits with 99.
"""

import contextlib
import errno
import json
import os
import resource
import runpy
import subprocess
import sys
import threading
import time
from pathlib import Path

from opensvc_hb.daemon.event_loop import EventLoop
from opensvc_hb.daemon.workers.worker import Worker

POLL_S = 0.1
ORDERS = Path(sys.argv[1])
DESCRIPTORS_MAX = 256

faults = {}
workers = []
loop_runs = threading.Event()


def before(owner, method_name, prelude):
    """Have `prelude` called with the object before each call of a method."""
    method = getattr(owner, method_name)

    def wrapped(self, *arguments, **options):
        prelude(self)
        return method(self, *arguments, **options)

    setattr(owner, method_name, wrapped)


def infect(worker):
    work = worker.work

    def sick_work():
        if faults.get(worker.name) == "raise":
            raise ValueError("the test's error")
        age_max_s = worker.age_max_s
        while faults.get(worker.name) == "hang":
            worker.age_max_s = 1.0
            time.sleep(POLL_S)
        worker.age_max_s = age_max_s
        return work()

    worker.work = sick_work
    workers.append(worker)
    ORDERS.with_suffix(".names").write_text(" ".join(each.name for each in workers))


def on_new_thread(_thread):
    if loop_runs.is_set() and threading.current_thread() is threading.main_thread():
        os._exit(99)
    if faults.get("node") == "processes":
        raise RuntimeError("can't start new thread")


def on_new_process(_popen):
    if faults.get("node") == "processes":
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))


def follow_orders(descriptor):
    leaked = []
    while True:
        time.sleep(POLL_S)
        try:
            ordered = json.loads(os.pread(descriptor, 65536, 0))
        except ValueError:  # the test is writing
            continue
        with contextlib.suppress(OSError):
            while ordered.get("node") == "descriptors":
                leaked.append(os.dup(descriptor))
        while leaked and ordered.get("node") != "descriptors":
            os.close(leaked.pop())
        if ordered != faults:
            faults.clear()
            faults.update(ordered)
            if faults:  # a worker must recover without help
                for worker in workers:
                    worker.wake()


resource.setrlimit(resource.RLIMIT_NOFILE, (DESCRIPTORS_MAX, DESCRIPTORS_MAX))
before(Worker, "start", infect)
before(EventLoop, "run", lambda _loop: loop_runs.set())
before(threading.Thread, "start", on_new_thread)
before(subprocess.Popen, "__init__", on_new_process)
threading.Thread(target=follow_orders, args=(os.open(ORDERS, os.O_RDONLY),), daemon=True).start()
sys.argv[1:] = ["daemon"]
runpy.run_module("opensvc_hb.cli.hbmgr", run_name="__main__")
