"""The README's cluster with DRBD and a witness, made by Enter on servers that have Red Hat's habits.

They are Debian. The chapters share the machines, so this is one test.
"""

import json
import re

from tests.lab.watch import Outcome, now_s
from tests.lab.week.week_base import as_sudo_user
from tests.nodes import on_each
from tests.vm.red_hat_like import VOLUME_GROUP, RedHatLikeBed, denials, labelled_disk
from tests.vm.vm import Vm
from tests.vm.week.kernel_week import ReplicatedWeek

POLICY_LIMIT_S = 600.0  # semodule compiles the whole policy
DRBD_STATE = """
drbdsetup events2 --now all; drbdadm get-gi postgresql; ls /etc/drbd.d /var/lib/drbd; losetup --list
"""
# The domains in which our programs run, and those which they enter by starting a tool or the application.
OUR_DOMAINS = re.compile(
    r"scontext=\w+:\w+:(kernel|initrc|unconfined|drbd|mount|fsadm|lvm|ifconfig|semanage|postgresql)_t"
)
HARMLESS_DENIALS = re.compile(
    # Debian's policy lets no domain watch a whole file system.
    r"\{ watch_sb \}"
    # A tool inherits a temporary file for its output, which it may only write.
    r"|\{ (read|getattr) \}.*:user_tmp_t:"
)


def have_the_habits(node: Vm) -> None:
    assert "opensvc_hb" in node.status("semodule --list-modules").split()
    assert node.status("firewall-cmd --state") == "running"
    assert node.status("nmcli --get-values GENERAL.CONNECTION device show eth0") == "eth0"
    assert "PVID=" in node.read("/etc/lvm/devices/system.devices")
    assert node.status("drbdadm sh-ll-dev postgresql") == f"/dev/{VOLUME_GROUP}/postgresql"


def handler_result(node: Vm, exit_status: int) -> dict:
    """Run `guard test`, which must leave DRBD as it was."""
    before = node.status(DRBD_STATE)
    result = node.run(as_sudo_user("sudo hbmgr guard test --format json"))
    assert result.status == exit_status, result
    assert node.status(DRBD_STATE) == before
    [handler] = (guard for guard in json.loads(result.out)["guards"] if guard["guard"] == "handler")
    return handler


def lose_the_module(node: Vm) -> None:
    """Without our module, the handler fails. `check` and `guard test` name a remedy that works."""
    node.run("semodule --remove opensvc_hb", POLICY_LIMIT_S).check()
    handler = handler_result(node, 1)
    assert handler["verdict"] == "cannot answer"
    assert any("hb.sock" in line and ":drbd_t:" in line for line in denials(node))
    [remedy] = (step for step in handler["next"] if step.startswith("semodule"))
    assert remedy in node.run("hbmgr check", POLICY_LIMIT_S).out
    node.run(remedy, POLICY_LIMIT_S).check()
    assert handler_result(node, 0)["verdict"] == "would pass"
    assert remedy not in node.run("hbmgr check", POLICY_LIMIT_S).out


def expect_no_denials(node: Vm) -> None:
    assert node.status("getenforce") == "Enforcing"
    ours = filter(OUR_DOMAINS.search, denials(node))
    assert [line for line in ours if not HARMLESS_DENIALS.search(line)] == []


def test_the_readme_s_replicated_cluster_takes_over_under_selinux(make_bed, vm_image, packages, tell):
    bed = make_bed(RedHatLikeBed, labelled_disk(vm_image))
    n1, n2 = bed.nodes
    bed.boot()
    bed.install_product(packages)
    tell("the packages are installed")
    bed.prepare()
    bed.type(bed.setup_command)
    assert "postgresql runs on n1" in bed.type(bed.add_command)
    tell("the cluster is made")
    with ReplicatedWeek(bed) as week:
        week.begin()
        assert [node.status("getenforce") for node in bed.nodes] == ["Enforcing"] * 2
        bed.type("sudo hbmgr switch postgresql")
        week.wait_until_moved()
        week.wait_until_protected()
        week.gather()
        tell("a switch")
        assert [handler_result(node, 0)["verdict"] for node in bed.nodes] == ["would pass"] * 2
        tell("the guards are tested")
        n2.run("sync").check()  # for its audit log
        cut_at = now_s()
        n2.kill()
        week.wait_until_moved()
        week.wait_until_served(3.0)
        assert week.lost_rows() == []
        assert week.take_resets() == []
        tell(f"a power cut; the client has waited {week.longest_wait_s(bed.service, cut_at):.1f} s")
        week.power_on(n2)
        week.wait_until_protected()
        week.gather()
        assert handler_result(n2, 0)["verdict"] == "would pass"  # a boot gives /run/opensvc another label
        tell("the node is back")
        on_each(bed.nodes, have_the_habits)
        on_each(bed.nodes, expect_no_denials)
        with week.watch.expecting(Outcome.UNTOUCHED):
            lose_the_module(n1)
        assert week.take_resets() == []
        tell("the active node has lost the module")
    n2.run("apt-get remove --yes opensvc-hb", POLICY_LIMIT_S).check()
    assert "opensvc_hb" not in n2.run("semodule --list-modules").check().out.split()
