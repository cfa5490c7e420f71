"""A command in a unit of its own."""

import pytest

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.managers.transient_unit import run_in_unit
from opensvc_hb.linux.process.bounded_io import CommandResult


def test_output_that_cannot_be_read_is_an_error_and_not_an_empty_answer(tmp_path):
    def run_without_output(argv, _limit_s):
        return CommandResult(tuple(argv), 0, "", "")

    with pytest.raises(ActionError, match=r"docker has run, but its output \S+ cannot be read"):
        run_in_unit(run_without_output, (), ("docker", "compose", "config"), 5.0, tmp_path)
