"""What a status document tells the core."""

import pytest

from opensvc_hb.core.queries.status_record import read_status
from opensvc_hb.runner.protocol.status_codec import service_report


@pytest.mark.parametrize(
    ("status", "keys", "missing"),
    [
        ("down", {}, None),
        ("down", {"lacks": ""}, ""),
        ("down", {"lacks": "a disk"}, "a disk"),
        ("up", {}, ""),
    ],
)
def test_only_a_check_or_a_start_ends_the_alarm_of_a_missing_prerequisite(status, keys, missing):
    document = {"resources": {"fs#1": {"status": status}}, **keys}
    assert service_report("web", read_status(document)).missing == missing
