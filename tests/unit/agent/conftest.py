"""What the tests of the agent share."""

import logging
import os
import queue
from subprocess import CompletedProcess

import pytest

from opensvc_hb.agent import drivers
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.cli import svcmgr
from opensvc_hb.runner.client.api import Runner
from tests.unit.agent_site import Site


@pytest.fixture(autouse=True)
def trust_in_site_drivers(monkeypatch):
    """A trial forks at each use of a driver. `test_agent_site_drivers.py` tests the trials."""
    monkeypatch.setattr(drivers, "_try_in_child", lambda *_: None)


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.fixture
def adapter(site):
    return NodeAdapter(site.root, site.node, site.loader)


@pytest.fixture
def call_svcmgr(site, monkeypatch, capfd):
    """Run svcmgr in this process, which costs far less than a new one."""
    for name, value in site.variables.items():
        monkeypatch.setenv(name, value)

    def call(*arguments):
        return CompletedProcess(arguments, svcmgr.main(list(arguments), "svcmgr"), *capfd.readouterr())

    return call


@pytest.fixture
def inbox():
    return queue.Queue()


@pytest.fixture
def runner(site, inbox):
    made = Runner(inbox, logging.getLogger("test.runner"), {**site.variables, "PATH": os.environ["PATH"]})
    made.start()
    yield made
    made.close()
