"""What will an order leave down, and what is it waiting for?

`web: start 12 s: app#1 is not up yet, and has another 48 s`: on a terminal that is one line, rewritten each
second, and gone when the answer is there; elsewhere a line on stderr each ten seconds.

Runs in: a thread of its own, beside the command's, which waits for the daemon's answer.
"""

from __future__ import annotations

import contextlib
import sys
import threading
from typing import Callable, Iterator, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.progress import ERASE, columns_of, terminal_of, write_at_once
from opensvc_hb.errors import HbError
from opensvc_hb.status_types import ActionStatus, NodeStatus, ServiceStatus

STEP_S = 1.0
LINE_S = 10.0  # without a terminal; an order that finishes sooner shows nothing

_RUNS = ("STARTING", "STARTED", "FROZEN_START")
_MOVING = ("STARTING", "STOPPING", "START_READY")


def _named(status: NodeStatus, services: Optional[Sequence[str]]) -> Iterator[Tuple[str, ServiceStatus]]:
    """Yield the services given by heartbeat name or service name; all services if `services` is None."""
    for name, service in status["services"].items():
        if services is None or name in services or service["service"] in services:
            yield name, service


def down_after(status: NodeStatus, verb: str, services: Optional[Sequence[str]]) -> List[str]:
    """Return a line for each of these services that will stay down because no node can take it."""
    # After a `stop` this node may start it again, but not after `freeze-stop` or `leave`.
    here, lines = status["node"], []
    for name, service in _named(status, services):
        against = service.get("cannot_start", {})
        others = [why for node, why in against.items() if node != here]
        if service["instances"][here]["state"] not in _RUNS or not all(others):
            continue
        if verb != "stop" or against.get(here):
            why = "; ".join(others) or "no other node may run it"
            lines.append(f"{name}: it will be down, since nobody takes it: {why}")
    return lines


def waiting_text(status: NodeStatus, services: Optional[Sequence[str]]) -> str:
    """Return one line on the action or rule that these services wait for; None means all services."""
    texts, held = [], []
    for name, service in _named(status, services):
        if service["rule"]["id"]:
            held.append(f"{name}: {service['rule']['sentence']} (rule {service['rule']['id']})")
        for node, instance in service["instances"].items():
            if action := instance.get("action"):
                texts.append(f"{name}: {_words(action)}")
            elif node != status["node"] and instance["state"] in _MOVING:
                texts.append(f"{name}: {instance['state']} on {node}")
    texts = texts or held
    more = f" (and {len(texts) - 1} more)" if len(texts) > 1 else ""
    return f"{texts[0]}{more}" if texts else ""


def _words(action: ActionStatus) -> str:
    words = f"{action['verb']} {action['running_for_s']:.0f} s"
    if action["awaits"]:
        words += f": {action['awaits']} is not up yet, and has another {action['awaits_for_s']:.0f} s"
    return words


@contextlib.contextmanager
def shown(
    ask_status: Callable[[], Optional[NodeStatus]],
    services: Optional[Sequence[str]],
    environment: Mapping[str, str],
) -> Iterator[None]:
    """Show the progress of these services on stderr while a command waits for the daemon."""
    on_terminal = terminal_of(sys.stderr, environment)
    write, columns = write_at_once(sys.stderr.fileno()), columns_of(sys.stderr.fileno())
    done = threading.Event()

    def tell() -> None:
        while not done.wait(STEP_S if on_terminal else LINE_S):
            with contextlib.suppress(HbError):  # the order itself reports a daemon's error
                status = ask_status()
                text = waiting_text(status, services) if status else ""
                if text and not done.is_set():
                    write(f"{ERASE}{text[: max(columns() - 1, 0)]}" if on_terminal else f"waiting: {text}\n")

    telling = threading.Thread(target=tell, name="waiting", daemon=True)
    telling.start()
    try:
        yield
    finally:
        done.set()
        telling.join()
        if on_terminal:
            write(ERASE)
