"""Which addresses of a service are free, so that an installed agent need not ping them for 5 s?

Our own driver asks the network, as for a start of the embedded agent. This module refuses nothing: without a
proof the agent pings, and decides. `drivers/legacy/opensvc_hb_addresses.py` reads the proof in the agent.

Runs in: a worker of the runner.
"""

from __future__ import annotations

import contextlib
import os
from typing import Callable, Iterator, Optional, Protocol, runtime_checkable

from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.service.model import Service
from opensvc_hb.linux.clock import boottime

PROOF_VARIABLE = "OPENSVC_HB_FREE_ADDRESSES"
PROOF_VALID_S = 10.0  # an agent that needs longer to reach its addresses pings them


@runtime_checkable
class _Address(Protocol):
    """A resource that can probe for its address."""

    def prove_free(self) -> Optional[str]: ...


def probe_ahead(load_service: Callable[[], Service]) -> None:
    """Probe now, so that the proof for a start within the next seconds takes no time."""
    with contextlib.suppress(*DRIVER_ERRORS), contextlib.ExitStack() as afterwards:  # the start probes again
        for member in load_service().enabled:
            if isinstance(member.resource, _Address):
                afterwards.callback(member.resource.clear_up)
                member.resource.ask_ahead()


@contextlib.contextmanager
def proof_in_environment(load_service: Callable[[], Service], rid: str = "") -> Iterator[None]:
    """Probe for the addresses of a service, or of its resource `rid`, and tell the agent the free ones."""
    with contextlib.ExitStack() as afterwards:
        free_addresses = []
        with contextlib.suppress(*DRIVER_ERRORS):  # the agent may well start what our drivers cannot read
            for member in load_service().enabled:
                if isinstance(member.resource, _Address) and rid in ("", member.rid):
                    afterwards.callback(member.resource.clear_up)
                    free_addresses.append(member.resource.prove_free())
        if any(free_addresses):
            expiry = f"{boottime() + PROOF_VALID_S:.2f}"
            os.environ[PROOF_VARIABLE] = " ".join([expiry, *filter(None, free_addresses)])
            afterwards.callback(os.environ.pop, PROOF_VARIABLE, None)
        yield
