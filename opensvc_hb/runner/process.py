"""The warm action runner: a process with the agent imported, which forks workers for actions.

A thousand takeovers cost a few forks, and no interpreter start. `runner/server/loop` is what it does.

Runs in: the runner process, started by `runner/client/supervisor` as `python -m opensvc_hb.runner.process
--fd N`.
"""

from __future__ import annotations

import gc
import importlib
import os
import resource
import signal
import socket
import sys
import traceback
from typing import Optional, Sequence

from opensvc_hb.linux.process.memlock import trim_heap
from opensvc_hb.node import paths
from opensvc_hb.runner.protocol.messages import Channel, Unable
from opensvc_hb.runner.server.loop import RunnerLoop
from opensvc_hb.runner.worker.action import AgentAdapter
from opensvc_hb.runner.worker.main import make_first_thread, rebind_streams
from opensvc_hb.runner.worker.settings import settings_of_this_process

DEFAULT_ADAPTER = "opensvc_hb.agent.preload:warm_agent"
_COLLECT_AFTER = 10_000  # new objects; Python's own 700 would mean a collection in each start


def load_adapter(spec: str) -> AgentAdapter:
    module, _, factory = spec.partition(":")
    adapter: AgentAdapter = getattr(importlib.import_module(module), factory)(
        paths.root().pinned(), paths.node_name()
    )
    return adapter


def main(arguments: Optional[Sequence[str]] = None) -> int:
    """Run the runner on the socket `--fd`; a test may replace the agent with `--adapter`."""
    argv = sys.argv[1:] if arguments is None else arguments
    options = dict(zip(argv[::2], argv[1::2]))
    max_parallel = options.get("--max")
    # Only the end of the socket stops the runner: a terminal's ^C, or a SIGTERM to the whole control group,
    # must not end running actions.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    with socket.socket(fileno=int(options["--fd"])) as sock:
        sock.set_inheritable(False)
        channel = Channel(sock)
        try:
            adapter = load_adapter(options.get("--adapter", DEFAULT_ADAPTER))
        except Exception as error:  # any site driver may be imported here
            traceback.print_exc()
            sock.setblocking(True)
            channel.send(Unable(f"cannot load the agent: {type(error).__name__}: {error}".splitlines()[0]))
            channel.flush()
            return 1
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        os.chdir("/")
        null = os.open(os.devnull, os.O_RDONLY)
        os.dup2(null, 0)
        os.close(null)
        rebind_streams()
        make_first_thread()
        gc.collect()
        trim_heap()
        gc.freeze()  # keeps the collector from writing to pages that are shared with the workers
        gc.set_threshold(_COLLECT_AFTER)
        root = paths.root()
        log_fd, permit_fd = int(options["--book"]), int(options["--leave"])
        for descriptor in (log_fd, permit_fd):
            os.set_inheritable(descriptor, False)
        settings = settings_of_this_process((root.locks, root.legacy_locks), soft, log_fd, permit_fd)
        RunnerLoop(channel, adapter, settings, None if max_parallel is None else int(max_parallel)).run()
    return 0


if __name__ == "__main__":
    sys.exit(main())
