"""The comparison with a release notices what would break a program, and accepts additions."""

import pytest

from tests.lab.releases.release_corrections import Correction, wrong_result_of
from tests.lab.releases.release_facts import Difference, changes, json_types, json_values, metrics


@pytest.mark.parametrize(
    ("reader", "old", "new", "expected"),
    [
        (json_values, '{"a": 1, "text": "one way"}', '{"a": 2.5, "text": "another way", "b": 1}', []),
        (json_values, '{"a": {"b": [1]}}', "{}", ["json.a: <dict> -> absent"]),
        (json_values, '{"a": 1}', '{"a": null}', ["json.a: <number> -> <NoneType>"]),
        (json_types, '{"silences": [{"silent_s": 4.5}]}', '{"silences": [{"silent_s": null}]}', []),
        (
            json_types,
            '{"silences": [{"silent_s": null}]}',
            '{"silences": [{}]}',
            ["json.silences[].silent_s: <number> -> absent"],
        ),
        (json_values, '[{"ok": true}]', '[{"ok": false}]', ["json[].ok: True -> False"]),
        (json_values, '{"state": "OK"}', '{"state": "WARNING"}', ["json.state: OK -> WARNING"]),
        (json_values, "{}", "no document", ["json: <dict> -> absent"]),
        (
            metrics,
            "opensvc_up 1\nopensvc_a_total 1",
            "opensvc_up 0\nopensvc_a_total 2",
            ["opensvc_up: 1 -> 0"],
        ),
        (metrics, 'opensvc_up{a="b"} 1', 'opensvc_up{c="b"} 1', ['opensvc_up{a="b"}: 1 -> absent']),
    ],
)
def test_only_a_lost_or_changed_value_is_a_difference(reader, old, new, expected):
    assert list(changes(reader(0, old), reader(0, new))) == expected


def test_correction_covers_only_its_own_release_state_command_and_change():
    """A correction must not hide another difference."""
    (change,) = changes(json_values(1, ""), json_values(0, ""))
    listed = Difference("advice", "n1", "hbmgr status --exit-code", change)
    corrections = {
        "7b56ebec": [Correction("advice failed a command", "advice", "hbmgr status .*", "exit: 1 -> 0")]
    }
    assert wrong_result_of("7b56ebec", listed, corrections)
    assert wrong_result_of("47421736", listed, corrections) is None
    for field in ("state", "command", "change"):
        assert wrong_result_of("7b56ebec", listed._replace(**{field: "another"}), corrections) is None
