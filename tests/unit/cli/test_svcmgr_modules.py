"""Actions whose module is imported only when one of them is given."""

import importlib

import pytest

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.svcmgr import HANDLER_MODULES
from opensvc_hb.cli.svcmgr_options import ACTION_HELP, CommandLine
from opensvc_hb.node.paths import Root


@pytest.mark.parametrize("module", sorted(set(HANDLER_MODULES.values())))
def test_each_action_module_defines_handlers_for_exactly_its_actions(tmp_path, module):
    handlers = importlib.import_module(f"opensvc_hb.cli.{module}").handlers
    named = {action for action, its_module in HANDLER_MODULES.items() if its_module == module}
    assert set(handlers(Loader(Root(tmp_path), "n1"), CommandLine("get"))) == named
    assert named <= set(ACTION_HELP)
