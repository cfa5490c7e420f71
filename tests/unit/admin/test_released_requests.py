"""A node of the last release can still send and answer the requests of `hbmgr setup`."""

import inspect
from dataclasses import is_dataclass
from pathlib import Path
from typing import get_type_hints

import pytest

from opensvc_hb.admin.requests import REQUESTS, import_requests

RELEASED = (Path(__file__).parents[2] / "golden/released/setup-requests.txt").read_text().splitlines()[1:]


@pytest.mark.parametrize("line", RELEASED)
def test_request_keeps_its_verb_and_its_keys(line):
    import_requests()
    verb, _, rest = line.partition(":")
    keys, reply_keys = map(str.split, rest.split("->"))
    kind = REQUESTS[verb]
    _root, _node, *parameters = inspect.signature(kind.function).parameters.values()
    by_key = {kind.wire_names.get(parameter.name, parameter.name): parameter for parameter in parameters}
    required = {key for key, parameter in by_key.items() if parameter.default is parameter.empty}
    assert required <= set(keys) <= set(by_key)
    reply = get_type_hints(kind.function)["return"]
    assert set(reply_keys) <= set(get_type_hints(reply) if is_dataclass(reply) else [kind.reply_key])
    assert not kind.needs_same_release
