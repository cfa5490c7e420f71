"""Has a node do one step about a service, and decodes its reply."""

from __future__ import annotations

from typing import Callable, TypeVar, Union

from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Done, Request, encoded
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import SyncRequest
from opensvc_hb.linux.json_records import read_record

Reply = TypeVar("Reply")


def query_node(
    client: Client, step: str, request: Union[Request, SyncRequest], reply_type: Callable[..., Reply]
) -> Reply:
    """Have a node do a step; raises SetupRefused."""
    reply = client({"do": f"service {step}", **encoded(request)})
    try:
        return read_record(reply_type, encoded(reply))
    except ValueError as error:
        problem = f"a node's answer to '{step}' cannot be read ({error})"
        raise SetupRefused(f"{problem}: install the same release on all nodes") from None


def order(client: Client, step: str, request: Request) -> Done:
    return query_node(client, step, request, Done)
