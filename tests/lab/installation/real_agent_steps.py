"""Each keyword and each step of the real agent in AGENT is accounted for, in the types that we start for it.

The test reads the agent's source. A new name fails it, until somebody has read that code and listed it here.
The file has no `test_` in its name, because only `make test-agents` has such an agent.
"""

import ast
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.node.installed_agent import Family, find_agent
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import REAL, make_tree

pytestmark = [pytest.mark.lab, pytest.mark.filterwarnings("ignore::SyntaxWarning")]


class Kind(NamedTuple):
    """A type of resource. Each other field is a list of words."""

    rid: str
    lines: str
    files: dict[Family, str]
    builder: str  # the function of agent 1.8 that reads the section
    keywords: (
        str  # our driver obeys them, or they change no start and no stop; any other leaves it to the agent
    )
    same_steps: str  # our driver has the effect of these methods
    agents_steps: str = ""  # they act only with a keyword or a type that leaves the section to the agent
    other_steps: str = ""  # docs/2-setup/agents.md names what our driver does instead


# These methods only ask, log, lock, or run a command for another one.
PLUMBING = re.compile(
    r"_?(is|has|get|check|wait_for_(up|fn|cstate|kwown|shutdown|startup)|status|dom_state|dm|set_fsck).*"
    r"|start|stop|v?call|log|(un)?lock|oget|conf_get|save_exc|write_status_last|_current_time|capable"
)
KINDS = {
    "ip": Kind(
        "ip#1",
        "ipname = 192.0.2.10; ipdev = lo",
        {Family.V1: "resIp.py resIpLinux.py", Family.V2: "ip/__init__.py ip/host/linux.py"},
        "add_ip",
        "ipname ipdev netmask gateway alias network provisioner expose",
        "allow_start start_locked startip_cmd stopip_cmd arp_announce",
        "dns_update dns_rec_name wait_dns_records add_link del_link add_macvtap_link del_macvtap_link",
        "start_link",
    ),
    "fs": Kind(
        "fs#1",
        "type = ext4; dev = /dev/absent; mnt = /srv/absent",
        {Family.V1: "resFs.py resFsLinux.py", Family.V2: "fs/__init__.py fs/linux.py"},
        "add_fs",
        """dev mnt mnt_opt scsireserv no_preempt_abort prkey stat_timeout check_read
        vg size snap_size mkfs_opt create_options""",
        """start_mount prepare_mount validate_dev create_mntpt mount_generic set_loopdevice loop_dev_to_file
        realdev devlist sub_devs try_umount umount_generic kill_users remove_deeper_mounts""",
        "promote_rw mount_zfs mount_zfs_native umount_zfs umount_zfs_native",
        "fsck remove_holders remove_dev_holders",
    ),
    "directory": Kind(
        "fs#1",
        "type = directory; path = /srv/absent",
        {Family.V1: "resFsDir.py", Family.V2: "fs/directory/__init__.py"},
        "add_fs_directory",
        "path user group perm",
        "create",
    ),
    "share": Kind(
        "share#1",
        "type = nfs; path = /srv/absent; opts = 192.0.2.1(ro)",
        {Family.V1: "resShareNfsLinux.py", Family.V2: "share/nfs/__init__.py share/nfs/linux.py"},
        "add_share_nfs",
        "path opts",
        "parse_entry",
    ),
    "drbd": Kind(
        "disk#1",
        "type = drbd; res = web",
        {Family.V1: "resDiskDrbd.py", Family.V2: "disk/drbd/__init__.py"},
        "add_drbd",
        "res disk max_peers addr port network",
        """prereq res_defined start_connection start_role drbdadm_cmd drbdadm_up state_changing_action
        stopstandby go_secondary""",
        other_steps="drbdadm_down",
    ),
    "kvm": Kind(
        "container#1",
        "type = kvm; name = guest",
        {
            Family.V1: "resContainer.py resContainerKvm.py",
            Family.V2: "container/__init__.py container/kvm/__init__.py",
        },
        "add_container_kvm",
        "name guestos size",
        "container_start virsh_define container_stop container_forcestop post_container_stop where_up",
        "promote_rw qga_operational create_pg set_partition unset_partition",
        "operational wait_for_operational wait_for_ping install_drp_flag",
    ),
}
VALUES = {"netmask": "24", "gateway": "192.0.2.1", "perm": "755", "mnt_opt": "rw", "port": "7789"}


@pytest.fixture(scope="module")
def agent():
    return find_agent(Path(REAL))


def sources(agent, kind):
    folder = agent.library if agent.family is Family.V1 else agent.library / "drivers/resource"
    return [(folder / name).read_text() for name in kind.files[agent.family].split()]


def functions(source):
    return [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.FunctionDef)]


def keywords_of(agent, kind):
    if agent.family is Family.V2:
        return set(re.findall(r'"keyword": "(\w+)"', "".join(sources(agent, kind))))
    builders = functions((agent.library / "svcBuilder.py").read_text())
    (builder,) = (ast.unparse(node) for node in builders if node.name == kind.builder)
    return set(re.findall(r"conf_get\w+\(.*?'(\w+)'\)", builder)) - {"type"}


@pytest.mark.parametrize("name", KINDS)
def test_each_step_of_a_start_and_a_stop_is_accounted_for(agent, name):
    kind = KINDS[name]
    calls = {}
    for source in sources(agent, kind):
        for node in functions(source):
            calls.setdefault(node.name, set()).update(re.findall(r"\bself\.(\w+)\(", ast.unparse(node)))
    steps = ["start", "stop"]
    for step in steps:
        steps += sorted(calls.get(step, set()) - set(steps))
    known = f"{kind.same_steps} {kind.agents_steps} {kind.other_steps}".split()
    assert set(steps) & set(known)
    assert [step for step in steps if step not in known and not PLUMBING.fullmatch(step)] == []


@pytest.mark.parametrize("name", KINDS)
def test_each_keyword_is_obeyed_or_leaves_its_section_to_the_agent(agent, tmp_path, name):
    kind = KINDS[name]
    root = Root(make_tree(tmp_path, "1.8" if agent.family is Family.V1 else "2.1"))
    lines = dict(line.split(" = ") for line in kind.lines.split("; "))
    keywords = keywords_of(agent, kind)
    assert keywords
    ours = set()
    for keyword in keywords:
        section = {keyword: VALUES.get(keyword, "1"), **lines}
        text = "".join(f"{key} = {value}\n" for key, value in section.items())
        (root.etc / "web.conf").write_text(f"[DEFAULT]\nnodes = n1 n2\n[{kind.rid}]\n{text}")
        members = InstalledAdapter(root, "n1", find_agent(tmp_path)).loader().service("web").members
        if not next(member for member in members if member.rid == kind.rid).by_agent:
            ours.add(keyword)
    assert ours == keywords & set(kind.keywords.split())
