"""Every command of ours in the documents, typed as it stands there, on two real nodes with a service."""

import re
import shlex

import pytest

from tests.documented import PAGES, commands
from tests.lab.lab import LIMIT_S, Lab, Node
from tests.lab.lab_config import ProbeService
from tests.lab.resources.node_commands import with_commands
from tests.lab.ssh_node import SshNodes

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

TIMEOUT_S = 2.0
SERVICE_NAMES = ("SVC", "NAME", "NEW", "db", "dns", "pg", "registry", "shop", "stacks")
NAMES = {**dict.fromkeys(SERVICE_NAMES, "web"), "NODE": "n2", "n3": "n2"}
"""What the documents call a service and a node."""
NEEDS_MORE = {
    r"hbmgr (setup|add|drill|remove)\b|.*fs#1\.dev": "a new cluster: test_two_nodes_steps.py",
    r"hbmgr (move-data|mount|unmount|off redis)\b": "a data disk: test_stock_applications.py",
    r"svcmgr -s pg ": "PostgreSQL: test_further_recipes.py",
    r"hbmgr (protect|notify set)\b|.* --data-from ": "a SCSI disk, a chat server, copies: their unit tests",
    r"hbmgr (un)?install$": "an installation with pip: test_upgrade_in_use.py",
    r"hbmgr (import|migrate|compat)\b": "OpenHA: test_openha_migration.py",
    r"svcmgr -s \w+ docker\b|.* registry,workers\b": "docker engines: test_openha_docker_page.py",
    r".* --rid container#": "compose stacks: tests/lab/stacks",
    r".* registry\.opensvc\.com": "running services of an OpenSVC agent: real_agent_adoption.py",
    r"hbmgr agent .|svcmgr -s SVC start$": "an OpenSVC agent: test_installed_agent.py",
    r"hbmgr (fence (test|describe)|replica)\b": "a device, DRBD: test_fence_agents.py, tests/vm",
    r"hbmgr (simulate|web\b|events --follow|status --watch)": "time: tests/sim, test_hbmgr_web.py",
    r"hbmgr (support|notify test)|.* db,web$": "a file, a command, a second service: their unit tests",
    r"hbmgr clear-disk|.*(edit config|create --config|startip)": "a terminal, an address: their unit tests",
}
"""Commands that need what this cluster lacks, and who types them."""
ALONE = "confirm-dead"
"""What is typed while the other node is dead, last."""
NAMED_ONLY = re.compile(
    r"hbmgr (on|off|hold|retry|switch|start|stop|freeze-\w+|unfreeze|force-\w+|confirm-dead)$|svcmgr [a-z]"
    r"|hbmgr (giveback|sync|restart|logs|rejoin)$|svcmgr -s SVC$"
)
"""The name of a command, in a sentence."""
REFUSED = {
    r"hbmgr force-stop SVC$": "what is up is not declared STOPPED",
    r"hbmgr keygen$": "the cluster has its key",
    r"svcmgr .*start --force$|svcmgr -s SVC stop$": "the heartbeat drives this service",
}
"""What a page names for another case: it ends otherwise than by 0 while the service is well."""
DISABLES = "disable --rid hb#0"


def typed(last: str) -> list[str]:
    """Return the command lines that this cluster can do, each once; those with the word `last` come last."""
    found = dict.fromkeys(line for page in PAGES for line in commands(page))
    lines = [
        line
        for line in found
        if not NAMED_ONLY.match(line) and not any(re.match(form, line) for form in NEEDS_MORE)
    ]
    return sorted(lines, key=lambda line: last in line)


def settle(lab: Lab) -> Node:
    """Have the service run again behind the last command; return the node that has it."""
    on = [node for node in lab.nodes if node.machine.is_on]
    for node in on:
        if not node.daemon.running:
            node.start_daemon()
    if sorted(node.state("web") for node in on) != ["STARTED", "STOPPED"][: len(on)]:
        for node in on:
            node.hbmgr("unfreeze", "web")
        on[0].hbmgr("on", "web")
    return lab.wait(lambda: next((node for node in on if node.state("web") == "STARTED"), None), "web runs")


def test_each_documented_command_succeeds_on_running_cluster(lab: Lab):
    with_commands(lab)
    ssh = SshNodes(lab)
    for node in lab.nodes:
        ssh.start(node)
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    lab.start_daemons()
    n1, n2 = lab.nodes
    wrong = []
    for line in typed(ALONE):
        if ALONE in line and n2.machine.is_on:
            n2.kill()
            lab.wait(lambda: n1.states("web")["n2"] == "UNKNOWN", "n1 finds n2 silent")
        where = settle(lab)
        program, *words = [NAMES.get(word, word) for word in shlex.split(line)]
        if ALONE in words:  # a page may tell of the death of n1
            words = ["n2" if word == "n1" else word for word in words]
        if "--to" in words or "--fetch-from" in words:
            words[-1] = lab.peer_of(where.name).name
        if program == "hbmgr" and words[0] == "sync" and "--from" in words:  # never towards a running service
            words[words.index("--from") + 1] = where.name
        ended = getattr(where, program)(*words)
        if bool(ended.status) != any(re.match(form, line) for form in REFUSED):
            wrong.append(f"{where.name}# {line}: {ended.status}: {ended.err or ended.out}")
        if line.startswith("hbmgr standby"):
            for node in lab.nodes:
                where.hbmgr("online", node.name).check()
        if line == "svcmgr -s SVC freeze":
            where.svcmgr(*words[:2], "thaw").check()
        if line == "hbmgr leave":
            where.daemon.wait(LIMIT_S)
        if line.endswith(DISABLES):
            where.svcmgr(*words[:2], "enable", *words[3:]).check()
    assert not wrong, "\n".join(wrong)
    assert lab.overlaps("web") == []
