"""Reading a service's file as its author intended: indentation, references, keywords of the agents."""

import pytest

from opensvc_hb.agent.config.keywords import Keyword
from opensvc_hb.agent.config.resolve import NODES_MAX, ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.errors import ConfigurationErrors, HbError
from opensvc_hb.parsing.ini import parse
from opensvc_hb.parsing.values import Kind
from tests.unit.agent_site import BASE, HEARTBEAT

FS = "[fs#1]\ntype = ext4\ndev = /dev/a\nmnt = /a\n"
SAYS = """
[DEFAULT]
nodes = n1, n2
[env]
base = /srv  # the disk
size = 4
[fs#data]
mnt = {env.base}/{svcname}
dev = /dev/{nodes[1]}.{#nodes}
size = $(2 * {env.size} + 1)
bad = {env.nowhere}
loop = {fs#data.loop}
[app#1]
script = {fs#data.mnt}/run
pre_start = awk '{print}' {fs#data.mnt} ${x}
"""


def value(text, section, name, kind=Kind.PATH):
    file = parse(text, "f", KEYS)
    return ResolvedConfig(file, "web", "n1", ("n1", "n2")).value(
        section, Keyword(name, "", scopable=True, kind=kind)
    )


def test_latin_1_text_is_accepted_in_description_but_refused_in_mount_options(site):
    """Old files are in Latin-1, and earlier agents read them."""
    old = "comment = Base de données"
    (site.root.etc / "web.env").write_bytes(f"{BASE}{old}\n{FS}".encode("latin-1"))
    errors, _ = site.loader.validate("web")
    assert errors == []
    assert site.loader.service("web").defaults["comment"] == "Base de données"
    (site.root.etc / "web.env").write_bytes(f"{BASE}{FS}mnt_opt = gid=é\n".encode("latin-1"))
    errors, _ = site.loader.validate("web")
    assert "fs#1.mnt_opt: is not UTF-8 text" in str(errors[0])


def test_references_in_braces_are_expanded_in_config_values():
    assert value(SAYS, "fs#data", "mnt") == "/srv/web"
    assert value(SAYS, "fs#data", "dev") == "/dev/n2.2"
    assert value(SAYS, "fs#data", "size", Kind.NUMBER) == "9"
    assert value(SAYS, "app#1", "script") == "/srv/web/run"


def test_unknown_variable_reference_is_refused_except_in_command_lines():
    """Nothing is ever mounted on a folder that is called {svcname}; awk keeps its braces."""
    with pytest.raises(ValueError, match=r"^\{env.nowhere\} cannot be put in: \[env\] has no"):
        value(SAYS, "fs#data", "bad")
    with pytest.raises(ValueError, match=r"^\{fs#data.loop\} refers to itself, or to words in .* 10 deep$"):
        value(SAYS, "fs#data", "loop")
    assert value(SAYS, "app#1", "pre_start", Kind.COMMAND) == "awk '{print}' /srv/web ${x}"


@pytest.mark.parametrize(
    ("text", "nodes"),
    [
        ("[DEFAULT]\n", ("n1",)),
        ("[DEFAULT]\n[hb#0]\ntype = OpenHA\n", ("n1", "n2")),
        ("[DEFAULT]\nnodes = *\n", ("n1", "n2")),
        ("[DEFAULT]\nnodes = {clusternodes}\n", ("n1", "n2")),
        ("[default]\nnodes = n2 N1 n2\n", ("n2", "n1")),
        ("[DEFAULT]\nnodes =\n", ()),
    ],
)
def test_cluster_service_without_node_list_defaults_to_all_nodes(text, nodes):
    assert ResolvedConfig(parse(text, "f", KEYS), "web", "n1", ("n1", "n2")).nodes == nodes


@pytest.mark.parametrize(
    ("lines", "mnt", "opt"),
    [
        ("mnt = /a\n  mnt_opt = rw", "/a", "rw"),
        ("  mnt = /a\n  mnt_opt = rw", "/a", "rw"),
        ("\tmnt: /a\n\tmnt_opt: rw", "/a", "rw"),
        ("mnt = /a\nmnt_opt = rw,\n   size=1g", "/a", "rw,\nsize=1g"),
        ("mnt = /a\nmnt_opt = rw\n   uid=5", "/a", "rw\nuid=5"),
        ("mnt = /a\nmnt_opt = rw, \\\n   sync", "/a", "rw,\nsync"),
        ("mnt = /a\n  own_word = 1\nmnt_opt = rw", "/a", "rw"),
    ],
)
def test_indented_keyword_is_parsed_as_keyword_and_not_as_continuation_line(lines, mnt, opt):
    file = parse(f"[fs#1]\n{lines}\n", "f", KEYS)
    assert (file.value("fs#1", "mnt"), file.value("fs#1", "mnt_opt")) == (mnt, opt)


def test_section_header_may_be_indented_and_in_any_letter_case():
    text = '[DEFAULT]\nsync_days = ["monday",\n  "friday"]\n  [FS#1]\n  mnt = /a\n'
    file = parse(text, "f", KEYS)
    assert list(file.sections) == ["DEFAULT", "fs#1"]
    assert file.value("fs#1", "mnt") == "/a"


@pytest.mark.parametrize(
    ("line", "says"),
    [
        ("mnt_otp = rw", "unknown keyword: did you mean mnt_opt?"),
        ("options = rw", "unknown keyword: did you mean mnt_opt?"),
        ("mountpoint = /srv", "unknown keyword: did you mean mnt?"),
        ("zone = z1", "zones are of Solaris"),
        ("start_requires = ip#1(up)", "conditions between resources are not available"),
        (
            "standby = true",
            "only agents after 1.8 know it: install such an agent, which then runs the service",
        ),
    ],
)
def test_misspelt_keyword_gives_error_with_suggestion(site, line, says):
    site.service("svc", f"{BASE}{FS}{line}\n")
    errors, _ = site.loader.validate("svc")
    assert [says in str(error) for error in errors] == [True]


def test_running_service_still_loads_all_resources_despite_misspelt_keyword(site):
    site.service("svc", f"{BASE}{HEARTBEAT}{FS}nosuch = 1\n")
    assert [member.rid for member in site.loader.service("svc").members] == ["fs#1", "hb#0", "sync#i0"]


def test_provisioning_keywords_are_accepted_and_ignored_with_notice(site):
    site.service(
        "svc", f"{BASE}orchestrate = ha\ntopology = failover\n{FS}vg = data\nsize = 10g\nmkfs_opt = -q\n"
    )
    errors, notices = site.loader.validate("svc")
    assert errors == []
    assert [notice.where for notice in notices] == [
        "DEFAULT.orchestrate",
        "fs#1.vg",
        "fs#1.size",
        "fs#1.mkfs_opt",
    ]


@pytest.mark.parametrize(
    ("section", "says"),
    [
        ("[container#1]\ntype = lxd\n", "container type lxd: only agents after 1.8"),
        ("[volume#1]\nname = a\n", "[volume#N]: only agents after 1.8"),
        ("[ip#1]\ntype = netns\nipname = a\nipdev = lo\n", "ip type netns: only agents after 1.8"),
        ("[task#1]\ncommand = a\n", "unit = NAME.timer"),
    ],
)
def test_service_with_section_that_has_no_driver_is_refused(site, section, says):
    site.service("svc", BASE + section)
    assert any(says in str(error) for error in site.loader.validate("svc")[0])
    with pytest.raises(Exception, match=r"svc\.env"):
        site.loader.service("svc")


def test_service_node_missing_from_cluster_node_list_is_an_error(site):
    site.root.hb.mkdir(parents=True, exist_ok=True)
    (site.root.hb / "nodes").write_text("n1\nn2\n")
    site.service("svc", BASE.replace("n1 n2", "n1 n2.example.com") + HEARTBEAT)
    (error,) = site.loader.renewed().validate("svc")[0]
    assert error.where == "DEFAULT.nodes"
    assert error.what == "'n2.example.com' is not in /etc/opensvc/hb/nodes (have n1, n2): write n2"


def test_empty_disk_section_creates_no_resource(site):
    site.service("svc", f"{BASE}[disk#0]\n;type = lvm\n")
    errors, notices = site.loader.validate("svc")
    assert (errors, [notice.where for notice in notices]) == ([], ["disk#0"])
    site.service("svc", f"{BASE}[disk#0]\nvgname = a\n")
    assert [error.where for error in site.loader.validate("svc")[0]] == ["disk#0.type"]


@pytest.mark.parametrize(
    ("second", "says"),
    [
        ("[fs#1]\ntype = ext4\ndev = /dev/b\nmnt = /srv/b\n", "says another dev and mnt than line"),
        ("#[fs#2]\ntype = ext4\ndev = /dev/b\nmnt = /srv/b\n", "says another dev and mnt than line"),
        ("[fs#1]\ntype = ext4\ndev = /dev/b\nmnt = /srv/a\n", "says another dev than line"),
        ("mnt = /srv/b\n", ""),
        ("[fs#1]\nmnt_opt = ro\n", ""),
    ],
)
def test_two_resources_in_one_section_are_refused(site, second, says):
    site.service("web", f"{BASE}[fs#1]\ntype = ext4\ndev = /dev/a\nmnt = /srv/a\n{second}")
    errors = [str(error) for error in site.loader.check_file("web").errors]
    assert bool(errors) == bool(says)
    assert says in " ".join(errors)


@pytest.mark.parametrize(
    ("text", "argv"),
    [
        ("/bin/mail -s 'it is up' root", ("/bin/mail", "-s", "it is up", "root")),
        ("/bin/echo it's", ("/bin/echo", "it's")),
        ("/bin/find /x -exec rm {} ';'", ("/bin/find", "/x", "-exec", "rm", "{}", ";")),
        ("/bin/a && /bin/b", ("/bin/sh", "-c", "/bin/a && /bin/b")),
        ("/bin/date > /run/up", ("/bin/sh", "-c", "/bin/date > /run/up")),
        ("/bin/echo $OPENSVC_SVCNAME", ("/bin/sh", "-c", "/bin/echo $OPENSVC_SVCNAME")),
        ("/bin/echo '$1 & *'", ("/bin/echo", "$1 & *")),
        ('/bin/echo "on $HOSTNAME"', ("/bin/sh", "-c", '/bin/echo "on $HOSTNAME"')),
        ("LANG=C /bin/date", ("/bin/sh", "-c", "LANG=C /bin/date")),
    ],
)
def test_trigger_command_is_split_into_arguments_or_run_by_shell_if_it_has_shell_syntax(site, text, argv):
    site.service("web", f"{BASE}[app#1]\nscript = /srv/a\npre_start = {text}\n")
    member = next(member for member in site.loader.service("web").members if member.rid == "app#1")
    assert member.triggers["pre_start"] == argv


def test_keyword_scoped_to_node_outside_service_node_list_gives_notice(site):
    (site.root.etc / "hb").mkdir(exist_ok=True)
    (site.root.etc / "hb/nodes").write_text("n1\nn2\n")
    site.service("web", f"{BASE}[app#1]\nscript = /srv/a\nstart = 1\ndisable_on = n3\nmonitor_on = nodes\n")
    notices = [str(notice) for notice in site.loader.check_file("web").notices]
    assert len(notices) == 1
    assert "app#1.disable_on: 'n3' is no node of this service" in notices[0]
    site.service("db", BASE.replace("n1 n2", "n1 n9"))
    notices = [str(notice) for notice in site.loader.check_file("db").notices]
    assert "DEFAULT.nodes: 'n9' is not in /etc/opensvc/hb/nodes" in " ".join(notices)


@pytest.mark.parametrize("section", ["[pool#1]\npoolname = tank\n", "[disk#1]\ntype = zpool\nname = tank\n"])
def test_zfs_pool_is_accepted_in_syntax_of_every_opensvc_version(site, section):
    site.service("web", BASE + section)
    assert "pool tank" in [member.resource.label for member in site.loader.service("web").members]


def test_deeply_nested_variable_references_expand_in_bounded_time():
    """Each of five levels has the one below 25 times: ten million in all, which would hold up a reload."""
    levels = "".join(f"a{at} = {f'{{env.a{at - 1}}}' * 25}\n" for at in range(1, 6))
    text = f"[DEFAULT]\nstart_timeout = {{env.a5}}1\n[env]\na0 =\n{levels}"
    with pytest.raises(ValueError, match="this file has too many references to references"):
        value(text, "DEFAULT", "start_timeout", Kind.NUMBER)


@pytest.mark.parametrize("text", ["9.0*" * 999 + "9", "(" * 300 + "1" + ")" * 300, "-" * 100_000 + "1"])
def test_invalid_arithmetic_in_config_value_is_left_unexpanded(text):
    assert value(f"[fs#1]\nsize = $({text})\n", "fs#1", "size", Kind.NUMBER) == f"$({text})"


def test_pathological_service_file_is_refused_within_time_limit():
    """The files of other services wait for it."""
    with pytest.raises(ConfigurationErrors, match="has more than 20000 lines"):
        parse("x\n" * 30_000, "f", KEYS)
    with pytest.raises(ValueError, match="# # #"):
        value("[a#1]\nk = ' " + "# " * 60_000, "a#1", "k", Kind.WORD)


def drp_nodes(count):
    return "drpnodes = " + " ".join(f"d{at}" for at in range(count)) + "\n"


def programs(count, arguments=""):
    return "".join(f"[app#{at}]\ntype = simple\nstart = /bin/true {arguments}\n" for at in range(count))


LONG_VARIABLE = f"[env]\na = {'x' * 1000}\n"
PRODUCTS = {
    "nodes": (drp_nodes(5000) + programs(1), "at most 128 are allowed"),
    "nodes by sections": (drp_nodes(100) + programs(400), "is too large with 401 sections"),
    "sections by inherited value": (f"comment = {'x' * 90_000}\n" + programs(400), "is too large with 401"),
    "references by length": (LONG_VARIABLE + programs(1, "{env.a}" * 1000), "is longer than 128 KiB"),
    "references by sections": (LONG_VARIABLE + programs(21, "{env.a}" * 100), "too many references"),
    "references by nodes": (drp_nodes(40) + LONG_VARIABLE + programs(1, "{env.a}" * 120), "too many refer"),
}


@pytest.mark.parametrize("product", PRODUCTS)
def test_small_file_that_multiplies_to_minutes_of_work_is_refused_by_name(site, product):
    text, reason = PRODUCTS[product]
    site.service("web", BASE + text)
    errors, _ = site.loader.validate("web")
    assert reason in str(errors[0])
    assert errors[0].path == str(site.loader.path_of("web"))
    with pytest.raises(HbError, match=reason):
        site.loader.service("web")


def test_file_with_as_many_nodes_as_the_limit_permits_is_valid(site):
    site.service("web", BASE + drp_nodes(NODES_MAX - 2) + programs(1))
    assert site.loader.validate("web")[0] == []
