"""The repository keeps its own promises: who imports whom, which clock decides, what documents say."""

import ast
import collections
import functools
import graphlib
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.xdist_group("repository")  # one process reads all files, once

TOP = Path(__file__).resolve().parents[3]
DRAW_RULES = TOP / "packaging/draw-rules"


def _sources(*rooms):
    return sorted(path for room in rooms for path in (TOP / room).rglob("*.py"))


@functools.cache
def _nodes(path):
    """All nodes of a module's syntax tree."""
    return tuple(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))


@pytest.fixture(autouse=True, scope="module")
def files_are_forgotten():
    """What was read is gone after these tests: the others need the memory."""
    yield
    _nodes.cache_clear()
    _text_files.cache_clear()


def _name(path):
    return str(path.relative_to(TOP))


@functools.cache
def _text_files():
    """Every text file of the project that a person wrote, captures and the licence left out."""
    skipped = {".git", ".hypothesis", "build", "dist", "data", "__pycache__"}
    built = ("_cache", ".egg-info")
    found = []
    for folder, folders, names in os.walk(TOP):
        folders[:] = sorted(
            name
            for name in folders
            if name not in skipped and not name.startswith(".venv") and not name.endswith(built)
        )
        for path in (Path(folder, name) for name in sorted(names) if name not in {".git", "LICENSE"}):
            if path.is_symlink():
                continue
            try:
                found.append((path, path.read_text(encoding="utf-8")))
            except UnicodeDecodeError:
                continue
    return found


def _imports(path):
    """Full names of what a module imports, `from a import b` as `a.b`; lazy imports included."""
    for node in _nodes(path):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield alias.name
        elif isinstance(node, ast.ImportFrom):
            module = node.module or ""
            if node.level:
                parts = path.relative_to(TOP).parts
                package = parts if parts[0] == "opensvc_hb" else ("opensvc_hb", *parts)
                module = ".".join([*package[: len(package) - node.level], *module.split(".")]).rstrip(".")
            for alias in node.names:
                yield f"{module}.{alias.name}"


def _within(name, packages):
    return any(name == package or name.startswith(package + ".") for package in packages)


# -- who imports whom ----------------------------------------------------------------


def test_core_package_imports_no_io_clock_or_thread_modules():
    data_modules = (
        "__future__ bisect collections dataclasses enum functools hashlib heapq itertools math struct zlib"
        " graphlib"
    )
    allowed = [*data_modules.split(), "operator", "typing", "opensvc_hb.core", "opensvc_hb.errors"]
    wrong = [
        f"{_name(path)} imports {name}"
        for path in _sources("opensvc_hb/core")
        for name in _imports(path)
        if not _within(name, allowed)
    ]
    assert wrong == []


def test_drivers_import_only_the_resource_interface_of_our_package():
    rooms = "agent.resource client errors drivers linux node.state_file"
    allowed = [f"opensvc_hb.{name}" for name in rooms.split()]
    wrong = [
        f"{_name(path)} imports {name}"
        for path in _sources("drivers")
        for name in _imports(path)
        if _within(name, ["opensvc_hb"]) and not _within(name, allowed)
    ]
    assert wrong == []


def test_the_socket_client_imports_the_standard_library_only():
    allowed = [*sys.stdlib_module_names, "opensvc_hb.errors"]
    assert [name for name in _imports(TOP / "opensvc_hb/client.py") if not _within(name, allowed)] == []


def test_tests_import_support_modules_and_no_other_tests():
    """Only the files that may import a test are parsed: to parse all tests would take seconds."""
    suspects = re.compile(r"^ *(?:from|import) (?:.*\btest_|.*\(\s[^)]*\btest_)", re.MULTILINE)
    wrong = [
        f"{_name(path)} imports {name}"
        for path in _sources("tests")
        if suspects.search(path.read_text(encoding="utf-8"))
        for name in _imports(path)
        if any(part.startswith("test_") for part in name.split("."))
    ]
    assert wrong == []


# -- clocks and shells ----------------------------------------------------------------

WALL_CLOCK = {
    ("time", "time"),
    ("time", "time_ns"),
    ("datetime", "now"),
    ("datetime", "utcnow"),
    ("datetime", "today"),
    ("date", "today"),
}

WHERE_PEOPLE_READ_IT = {
    "opensvc_hb/admin/cluster/witness.py": "the dates of a certificate, with years to spare",
    "opensvc_hb/admin/data/judging.py": "the age of data, for the operator who chooses them",
    "opensvc_hb/agent/adapters/comparison/untried.py": "the time of a file, which only refuses a move",
    "opensvc_hb/daemon/journal/format.py": "the time of an entry",
    "opensvc_hb/agent/support/log.py": "the time of a line",
    "opensvc_hb/daemon/watchers/silence_history.py": "the hour of a silence",
    "opensvc_hb/agent/adapters/node.py": "the time of a status document",
    "opensvc_hb/agent/adapters/declaration.py": "the age of a file, for the text of an alarm",
    "opensvc_hb/agent/adapters/agent.py": "the time of a status document",
    "opensvc_hb/agent/adapters/installed_status.py": "the time of a status document",
    "opensvc_hb/agent/monitoring/background_status.py": "the time of a status document",
    "opensvc_hb/node/services_table.py": "files have their times by it; a jump costs a reading",
    "opensvc_hb/agent/service/node_named_data.py": "files have their times by it; the result only warns",
    "opensvc_hb/linux/containers/docker_engine.py": "docker dates events by it; a jump may repeat a signal",
    "opensvc_hb/linux/managers/systemd_unit.py": "the journal dates lines by it; the result is only quoted",
    "opensvc_hb/linux/managers/unit_causes.py": "files have their times by it; a known stop stays an order",
    "opensvc_hb/cli/hbmgr/history/events.py": "since when entries are shown",
    "opensvc_hb/cli/hbmgr/importing/command.py": "the name of a backup",
    "opensvc_hb/cli/hbmgr/status/live.py": "the time of a view",
    "opensvc_hb/cli/hbmgr/report/command.py": "until when a page tells",
    "opensvc_hb/cli/openha/hb.py": "the time of a beat",
    "opensvc_hb/cli/svcmgr.py": "the time of a status document",
    "opensvc_hb/cli/svcmon.py": "the time of a status document",
    "opensvc_hb/links/etcd/check.py": "a certificate has the date of its end",
    "opensvc_hb/admin/cluster/web_page.py": "certificates and files have dates; the plan shows what follows",
    "opensvc_hb/cli/hbmgr/web/command.py": "the page says when it was made",
    "opensvc_hb/cli/hbmgr/history/moves.py": "when a service moved",
    "opensvc_hb/cli/hbmgr/changes/drill.py": "how long a service was away",
    "opensvc_hb/admin/services/drill.py": "which entries of the journal are shown as this drill's",
    "opensvc_hb/links/network/datagram.py": "the kernel stamps datagrams by it, trusted to 20 ms",
    "opensvc_hb/links/openha/host.py": "the sender's clock in the C program's structure: the format wants it",
    "drivers/legacy/opensvc_hb_daemon.py": "Python 2 has no other clock; a wrong wait costs half a second",
    "drivers/resource/fs/ext4.py": "a file system has the date of its last check",
    "drivers/resource/sync/_snapshots.py": "files have their times by it; a jump costs a snapshot",
    "opensvc_hb/agent/service/mount_points.py": "a day outlasts boots; a jump costs one more rename",
    "opensvc_hb/agent/sync/frequent.py": "a schedule names hours and days",
    "opensvc_hb/linux/storage/drbd_verification.py": "a month outlasts boots; a jump costs a verification",
    "opensvc_hb/daemon/control/answers.py": "the age of a copy, for the status",
    "drivers/resource/sync/_rsync.py": "its stamps are dates, in the agents' format",
}


def test_wall_clock_is_not_used_for_decisions():
    """The wall clock can jump, so it is only shown to people."""
    wrong = []
    for path in _sources("opensvc_hb", "drivers"):
        for node in _nodes(path):
            if isinstance(node, ast.Attribute):
                base = node.value
                owner = base.id if isinstance(base, ast.Name) else getattr(base, "attr", "")
                if (owner, node.attr) in WALL_CLOCK and _name(path) not in WHERE_PEOPLE_READ_IT:
                    wrong.append(f"{_name(path)}:{node.lineno}: {owner}.{node.attr}")
    assert wrong == []


def test_no_command_is_run_through_a_shell():
    wrong = []
    for path in _sources("opensvc_hb", "drivers"):
        for node in _nodes(path):
            if isinstance(node, ast.keyword) and node.arg == "shell":
                wrong.append(f"{_name(path)}:{node.value.lineno}: shell=")
            if isinstance(node, ast.Attribute) and node.attr in (
                "system",
                "popen",
                "getoutput",
                "getstatusoutput",
            ):
                base = node.value
                if isinstance(base, ast.Name) and base.id in ("os", "subprocess"):
                    wrong.append(f"{_name(path)}:{node.lineno}: {base.id}.{node.attr}")
    assert wrong == []


STARTS_A_PROGRAM = re.compile(
    r"subprocess\.(Popen|run|call|check_call|check_output)|os\.(exec[lv]|spawn|posix_spawn)\w*|pty\.spawn"
)

WHO_STARTS_PROGRAMS = {
    "opensvc_hb/linux/process/programs.py": "the one way",
    "opensvc_hb/linux/tracking/launching.py": "posix_spawn halves the time, if a thousand applications start",
    "opensvc_hb/guardian/stops.py": "the guardian must not wait for an exec, which hangs if the disk does",
    "opensvc_hb/cli/edit_config.py": "an editor on the operator's terminal",
    "opensvc_hb/cli/docker_passthrough.py": "docker's client on the operator's terminal",
}


def test_programs_are_started_in_one_way():
    """Use `Program` or `start_detached`: a new way would forget a limit, or what the program has started."""
    found = set()
    for path in _sources("opensvc_hb", "drivers/resource"):  # drivers/legacy cannot import our package
        types = {node.value for node in _nodes(path) if isinstance(node, ast.Subscript)}  # Popen[bytes]
        names = list(_imports(path))
        for node in _nodes(path):
            if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node not in types:
                names.append(f"{node.value.id}.{node.attr}")
        if any(STARTS_A_PROGRAM.fullmatch(name) for name in names):
            found.add(_name(path))
    assert found == set(WHO_STARTS_PROGRAMS)


# -- texts ----------------------------------------------------------------------------


UNWANTED_TEXTS = {
    "outside the repository": r"(?<![\w.])/(?:work|home/\w+|workspace)/|\bdesign\.md\b|\bissue #?\d+\b",
    "section of another document": r"(?<![\w.%-])[A-F]\.\d{1,2}(?!\w)|\bof the design\b|\bSource: ours\b",
    "unfinished work": r"#.*\b(?:TODO|FIXME|XXX)\b",
}


@pytest.mark.parametrize("pattern", UNWANTED_TEXTS.values(), ids=list(UNWANTED_TEXTS))
def test_no_file_refers_to_something_that_a_reader_cannot_find(pattern):
    wrong = [
        f"{_name(path)}: {found[0]}"
        for path, text in _text_files()
        if path != Path(__file__)
        for found in re.finditer(pattern, text)
    ]
    assert wrong == []


def test_relative_links_in_documentation_point_to_existing_files():
    wrong = [
        f"{_name(path)}: {target}"
        for path, text in _text_files()
        if path.suffix == ".md"
        for target in re.findall(r"\]\(([^)#:]+)\)", text)
        if not (path.parent / target).exists()
    ]
    assert wrong == []


def test_documented_exit_codes_match_code():
    from opensvc_hb.errors import ExitCode

    text = (TOP / "docs/5-reference/alarms.md").read_text(encoding="utf-8").partition("\n## Exit codes")[2]
    listed = re.findall(r"^\| (\d+) \| (\w+) \|", text, re.MULTILINE)
    assert listed == [(str(int(code)), code.name) for code in ExitCode]


def test_the_manual_page_has_every_exit_code():
    from opensvc_hb.errors import ExitCode

    section = (TOP / "docs/man/hbmgr.1").read_text(encoding="utf-8").partition(".SH EXIT STATUS")[2]
    listed = re.findall(r"^\.B (\d+)$", section.partition(".SH")[0], re.MULTILINE)
    assert listed == [str(int(code)) for code in ExitCode]


def test_rules_documentation_matches_decision_table():
    drawn = subprocess.run(
        [sys.executable, str(DRAW_RULES)], capture_output=True, text=True, check=True
    ).stdout
    assert (TOP / "docs/5-reference/rules.md").read_text(encoding="utf-8") == drawn, "run: make docs"


def test_version_number_is_the_same_in_all_packaging_files():
    from opensvc_hb import __version__

    newest = re.search(r"^## (\d\S*)", (TOP / "CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE)
    debian = re.match(r"opensvc-hb \((\S+)\)", (TOP / "debian/changelog").read_text(encoding="utf-8"))
    rpm = re.search(r"^Version: (\S+)", (TOP / "packaging/opensvc-hb.spec").read_text(encoding="utf-8"), re.M)
    assert (newest.group(1), debian.group(1), rpm.group(1)) == (__version__, __version__, __version__)
    for page in (TOP / "docs/man").iterdir():
        assert f'"opensvc-hb {__version__}"' in page.read_text(encoding="utf-8").partition("\n")[0], page.name


@pytest.mark.slow
def test_make_without_python_says_what_to_install(tmp_path):
    argv = ["make", "-C", str(TOP), "-o", "setup", "venv", f"VENV={tmp_path}", "PYTHON="]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert result.returncode != 0
    assert "apt install python3-venv" in result.stderr
    assert "not found" not in result.stderr


@pytest.mark.slow
def test_make_help_lists_documented_targets():
    shown = subprocess.run(
        ["make", "-C", str(TOP), "--no-print-directory"], capture_output=True, text=True, check=True
    )
    listed = set(re.findall(r"^  ([a-z-]+) ", shown.stdout, re.MULTILINE))
    documents = "".join((TOP / name).read_text(encoding="utf-8") for name in ("README.md", "CONTRIBUTING.md"))
    named = set(re.findall(r"(?:`|^    )make ([a-z-]+)", documents, re.MULTILINE))
    assert {"help", "venv", "demo", "test", "test-quick", "lint", "deb"} <= listed
    assert named <= listed


def test_every_option_of_hb_conf_is_documented_with_its_default():
    from opensvc_hb.daemon.configuration.settings import OPTIONS

    shipped = (TOP / "conf.d/hb.conf").read_text(encoding="utf-8")
    shown = re.findall(r"^#(\w+) =(.*)$", shipped, re.MULTILINE)
    assert sorted(name for name, _value in shown) == sorted(OPTIONS)
    options = [
        (name, value.strip()) for name, value in shown
    ]  # the next test shows that these are the defaults
    page = (TOP / "docs/man/hb.conf.5").read_text(encoding="utf-8")
    described = re.findall(r'^\.BR (\w+) " =(.*)"$', page, re.MULTILINE)
    assert sorted((name, value.strip()) for name, value in described) == sorted(options)


def test_shipped_config_equals_defaults_also_when_its_commented_settings_are_enabled(tmp_path):
    from opensvc_hb.daemon.configuration.settings import Settings, read_settings

    shipped = (TOP / "conf.d/hb.conf").read_text(encoding="utf-8")
    for text in (shipped, re.sub(r"^#(\w+ =)", r"\1", shipped, flags=re.MULTILINE)):
        (tmp_path / "hb.conf").write_text(text, encoding="utf-8")
        assert read_settings(tmp_path) == Settings()


def test_systemd_unit_does_not_restart_daemon_on_config_error_exit_code():
    from opensvc_hb.errors import ExitCode

    unit = (TOP / "conf.d/systemd/opensvc-hb.service").read_text(encoding="utf-8")
    assert f"RestartPreventExitStatus={int(ExitCode.CONFIGURATION)}\n" in unit


HOMELY = re.compile(
    r"\b(anew|mend(?:s|ed|ing)?|whoever|vouch\w*|(?:stood|stands?) still|cannot be told|lease (?:was|be) had"
    r"|(?:left|stopped|halted|shut down) in order|behind the timeout|all the same|nobody cares|speaks as"
    r"|kept in step|to be had|have others (?:run|begin|start))\b|, say[.;,)]",
    re.IGNORECASE,
)
"""Words that people had to read twice. The field has others: fix, again, stalled, unknown, cleanly."""


def test_user_facing_text_uses_standard_terms():
    pages = [*TOP.glob("*.md"), *TOP.glob("docs/**/*.md"), *TOP.glob("docs/man/*")]
    pages += [path for path, _ in _text_files() if path.is_relative_to(TOP / "conf.d")]
    wrong = [
        f"{page.name}:{number}: {found[0]}"
        for page in pages
        for number, line in enumerate(page.read_text(encoding="utf-8").splitlines(), 1)
        for found in HOMELY.finditer(line)
    ]
    for path in _sources("opensvc_hb", "drivers"):
        docstrings = {node.value for node in _nodes(path) if isinstance(node, ast.Expr)}
        wrong += [
            f"{_name(path)}:{node.lineno}: {found[0]}"
            for node in _nodes(path)
            if isinstance(node, ast.Constant) and node not in docstrings and " " in str(node.value).strip()
            for found in HOMELY.finditer(str(node.value))
            if _name(path) not in READS_WHAT_WAS_WRITTEN
        ]
    assert wrong == []


READS_WHAT_WAS_WRITTEN = {"opensvc_hb/daemon/journal/old_entries.py": "sentences of released versions"}


# -- folders and names ----------------------------------------------------------------


def test_modules_and_packages_have_no_import_cycle():
    sources = {path for path in _sources("opensvc_hb") if not {"drivers", "conf_d"} & set(path.parts)}
    graph = collections.defaultdict(set)
    for path in sources:
        importer = path.relative_to(TOP).with_suffix("").parts
        for imported in (tuple(name.split(".")) for name in _imports(path) if name.startswith("opensvc_hb.")):
            depth = 1 + sum(importer[:end] == imported[:end] for end in range(1, len(importer) + 1))
            if depth <= len(importer):
                graph[importer[:depth]].add(imported[:depth])
    graphlib.TopologicalSorter(graph).prepare()  # raises CycleError, which names the cycle


def test_every_package_has_a_docstring():
    folders = {path.parent for path in _sources("opensvc_hb") if "legacy" not in path.parts}
    silent = [folder for folder in folders if not ast.get_docstring(_nodes(folder / "__init__.py")[0])]
    assert silent == []


RETIRED_WORDS = re.compile(
    "wish(e[sd])?|look(s|ed|ing)?|(un)?told|says?|said|ask(s|ed|ing)?|had|heeded|ails|ailing|life|reborn"
    "|twins?|namesake|hearings?|deeds?|plots?|scenes?|brought|begun|ground"
)
"""docs/5-reference/glossary.md has the word to use for each of them."""


def _public_names(body, owner=""):
    """Yield the public classes, functions, fields and constants that these statements define."""
    for node in body:
        targets = getattr(node, "targets", [getattr(node, "target", node)])
        for name in (getattr(target, "id", getattr(target, "name", "_")) for target in targets):
            if not name.startswith("_"):
                yield owner + name
        if isinstance(node, ast.ClassDef):
            yield from _public_names(node.body, f"{node.name}.")


def _words(name):
    return (
        re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower().replace("_up", "up").split("_")
    )  # "look up" stays


def test_no_new_public_name_uses_a_banned_word():
    """The only exceptions are names that a release has promised, stored or sent."""
    found = {
        name
        for path in _sources("opensvc_hb", "drivers")
        for name in _public_names(_nodes(path)[0].body)
        if any(map(RETIRED_WORDS.fullmatch, _words(name.rpartition(".")[2])))
    }
    lines = (TOP / "tests/data/promised-names.txt").read_text(encoding="utf-8").splitlines()
    assert found == {name for line in lines for name in line.partition("#")[0].split()}


RETIRED_IN_TESTS = re.compile(r"\b(said|(un)?told|wish(e[sd])?|twins?|lent)\b", re.IGNORECASE)
QUOTED = re.compile(r"`[^`]*`|\w+=\w+")
"""Prose may quote a key or an option."""


def _retired_words_in(source):
    """The retired words in the comments and docstrings of a module, and in the names that it defines."""
    if not re.search("said|told|wish|twin|(?<!si)lent", source, re.IGNORECASE):
        return []  # to parse all tests would take seconds
    texts = re.findall(r"(?:^|\s)# .*", source)
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            texts.append(str(node.value.value))
        elif isinstance(node, (ast.FunctionDef, ast.ClassDef)):
            texts += _words(node.name)
        elif isinstance(node, ast.arg):
            texts += _words(node.arg)
        elif isinstance(node, (ast.Name, ast.Attribute)) and isinstance(node.ctx, ast.Store):
            texts += _words(node.id if isinstance(node, ast.Name) else node.attr)
    return [found[0] for text in texts for found in RETIRED_IN_TESTS.finditer(QUOTED.sub("", text))]


def test_tests_use_no_retired_word():
    found = {_name(path): _retired_words_in(path.read_text(encoding="utf-8")) for path in _sources("tests")}
    assert {name: words for name, words in found.items() if words} == {}


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ("def is_told(wish): self.said = twinOf = 1", ["said", "told", "twin", "wish"]),
        ('"""What it said."""\nx = 1  #' + " lent", ["lent", "said"]),
        ('"""The key `wish`."""\nsilent = status["wish"], figures.told', []),
    ],
)
def test_retired_word_counts_in_own_names_and_prose_but_not_in_keys(source, found):
    assert sorted(_retired_words_in(source)) == found


EDGE_MODULES = (
    "opensvc_hb/core/model/edge.py",
    "opensvc_hb/daemon/journal/old_entries.py",
    "opensvc_hb/node/finding/edge.py",
)
NO_MESSAGES_OF_OURS = {
    "# Made by opensvc-hb for a disk of the service ": "the mark of our drop-in files for mounts",
    "# Made by opensvc-hb for the service ": "the mark of our drop-in files",
    "# Written by hbmgr web enable. To keep your own changes, remove this line.\n": "the mark of our options",
    "#!/bin/sh\n# Made by hbmgr agent install.\n": "the mark of our allupservices",
    "Could not resolve": "ssh's words",
    "hbmgr replica": "a command in DRBD's configuration",
    "mounted on ": "the format of a flag file",
    "permission denied": "etcd's words",
    "the mount point": "a key of a dictionary",
    "write exclusive, registrants only": "sg_persist's words",
}
MEMBERSHIP_TESTS = (ast.In, ast.NotIn)  # codespell:ignore notin
SEARCH_METHODS = re.compile(r"(starts|ends)with|remove(pre|suf)fix|r?(partition|split|find)|replace|search")
PHRASE = re.compile(r"[a-z]{2}:? [a-z]{2}")


def _sought_by(node):
    """The expressions for which a node of a syntax tree searches a text."""
    if isinstance(node, ast.Compare) and isinstance(node.ops[0], MEMBERSHIP_TESTS):
        return list(ast.walk(node.left))
    is_method = isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute)
    if is_method and node.args and SEARCH_METHODS.fullmatch(node.func.attr):
        return list(ast.walk(node.args[0]))
    return []


def _is_phrase(node):
    return isinstance(node, ast.Constant) and isinstance(node.value, str) and PHRASE.search(node.value)


def _own_phrases_sought(nodes):
    """The phrases that this code both writes and searches for. It seldom writes those of other programs."""
    constants = {}
    sought = set()
    unwritten = set()  # docstrings, and the definitions of constants
    for node in nodes:
        sought.update(_sought_by(node))
        if isinstance(node, ast.Expr):
            unwritten.add(node.value)
        elif isinstance(node, ast.Assign) and node.col_offset == 0 and _is_phrase(node.value):
            constants[ast.unparse(node.targets[0])] = node.value.value
            unwritten.update((node.targets[0], node.value))
    phrases = {}
    for node in nodes:
        if _is_phrase(node):
            phrases[node] = node.value
        elif isinstance(node, ast.Name) and node.id in constants:
            phrases[node] = constants[node.id]
    written = "\n".join(phrases[node] for node in phrases.keys() - sought - unwritten)
    return {phrases[node] for node in phrases.keys() & sought if phrases[node] in written}


def test_only_the_edge_modules_search_for_a_phrase_of_ours():
    """The simulator is left out: it is a judge, and reads what an operator would see."""
    nodes = []
    for path in _sources("opensvc_hb", "drivers/resource"):
        if _name(path) in EDGE_MODULES:
            nodes += [node for node in _nodes(path) if isinstance(node, ast.Assign)]
        elif "sim" not in path.relative_to(TOP).parts:
            nodes += _nodes(path)
    assert _own_phrases_sought(nodes) - NO_MESSAGES_OF_OURS.keys() == set()


@pytest.mark.parametrize(
    ("source", "found"),
    [
        ('say(f"{name} is too slow"); "too slow" in text', {"too slow"}),
        ('SLOW = "too slow"; say(f"{name} is {SLOW}"); text.endswith(SLOW)', {"too slow"}),
        ('GONE = "no such container"; GONE in result.stderr', set()),
    ],
)
def test_search_for_a_phrase_counts_only_if_we_write_that_phrase(source, found):
    assert _own_phrases_sought(list(ast.walk(ast.parse(source)))) == found
