"""Each test belongs to a stage, and the program that runs the stages reports only what has happened."""

import functools
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from run_stages import judge
from stage_inputs import matches, used_files
from stage_plan import gate, read_stages, rotation, total_minutes
from stage_results import Outcome, Record, Result, row

from tests.lab.week.week_events import EVENTS, playable, program_of
from tests.lab.week.week_judge import Site
from tests.lab.week.week_site import Week
from tests.vm.week.player import SITES
from tests.waiting import LIMIT_S, wait_for

TOP = Path(__file__).resolve().parents[3]
RUNNER = [sys.executable, str(TOP / "tests/run_stages.py")]
SELECTED_BY_MARKS = {
    None: {"quick", "slow", "nightly"},
    "not nightly": {"quick", "slow"},
    "not slow and not nightly": {"quick"},
    "slow and not nightly": {"slow"},
    "main_promise and not nightly": {"quick"},
    "not main_promise and not nightly": {"slow"},
    "nightly": {"nightly"},
}
GATE = ("--gate", "--only-these")
ONE_AND_TWO = "[one]\nrun = echo one >>../ran\n[two]\nrun = echo two >>../ran\n"


def selection(command):
    """Return (file, "quick", "slow" or "nightly") for the tests that a command selects."""
    words = shlex.split(command)
    assert not {"-k", "--deselect"} & set(words), "a stage selects only by paths and marks"
    marks = None
    files = set()
    ignored = set()
    for before, word in zip(["", *words], words):
        if before == "-m" and not word.startswith("tests."):  # Python has this option too
            marks = word
        elif word.startswith("tests/"):
            path = TOP / word
            assert path.exists(), f"tests/stages.ini names {word}, which does not exist"
            (ignored if before == "--ignore" else files).update([path, *path.rglob("test_*.py")])
    return {(file, kind) for file in files - ignored for kind in SELECTED_BY_MARKS[marks]}


def test_every_test_belongs_to_exactly_one_stage():
    stages = [stage for stage in read_stages(TOP).values() if not stage.repeats]
    selections = {stage.name: selection(stage.run) for stage in stages}
    wrong = []
    for file in sorted([*TOP.glob("tests/**/test_*.py"), *TOP.glob("tests/**/*_test.py")]):
        for kind in SELECTED_BY_MARKS[None]:
            names = [name for name, selected in selections.items() if (file, kind) in selected]
            if len(names) != 1:
                wrong.append(f"{file.relative_to(TOP)}, {kind} tests: in the stages {names}")
    assert wrong == [], "change tests/stages.ini"


def test_make_test_and_test_slow_run_every_test_that_is_not_nightly():
    makefile = (TOP / "Makefile").read_text()
    named = " ".join(re.findall(r"(?m)^(?:QUICK|SLOW)_STAGES := (.*)$", makefile)).split()
    stages = read_stages(TOP)
    assert set(named) <= set(stages)
    for name, stage in stages.items():
        if name not in named and not stage.repeats and not name.startswith("vm-"):
            assert {kind for _file, kind in selection(stage.run)} <= {"nightly"}, name
    assert re.findall(r"(?m)^timeout .* make (\S+)", (TOP / ".ci/run").read_text()) == ["test", "test-slow"]


def test_each_event_of_the_week_is_played_on_a_site(monkeypatch):
    monkeypatch.delenv("WEEK", raising=False)
    traits = {Site.LAB: Week.traits, **{site: kind.traits for kind, site in SITES.items()}}
    programs = {site: program_of(site, traits[site], EVENTS) for site in traits}
    assert [event.name for event in EVENTS if not any(event in events for events in programs.values())] == []
    left_out_of_lab = set(playable(Week.traits)) - set(programs[Site.LAB])
    assert left_out_of_lab <= set(programs[Site.SHARED_DISK])


@functools.cache
def tracked_files():
    return [str(path.relative_to(TOP)) for path in TOP.iterdir() if path.is_file()] + [
        str(path.relative_to(TOP))
        for folder in ("conf.d", "debian", "docs", "drivers", "opensvc_hb", "packaging", "tests")
        for path in (TOP / folder).rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    ]


@functools.cache
def files_of_stages():
    stages = read_stages(TOP).values()
    return {stage.name: used_files(TOP, tracked_files(), stage.uses, stage.run) for stage in stages}


@pytest.mark.slow
def test_each_pattern_of_a_stage_fits_a_file():
    patterns = {pattern for stage in read_stages(TOP).values() for pattern in stage.uses}
    places = {pattern.removeprefix("-") for pattern in patterns}
    assert [place for place in places if not any(matches(file, [place]) for file in tracked_files())] == []


@pytest.mark.slow
@pytest.mark.xdist_group("stage files")  # one process reads all tests, once
@pytest.mark.parametrize(
    ("file", "voided", "kept"),
    [
        ("docs/5-reference/glossary.md", "suite", "decisions sim-long lab-week lab-releases vm-*"),
        ("debian/changelog", "packaging", "decisions sim-long lab* vm-*"),
        ("docs/man/hbmgr.1", "suite packaging", "sim-long lab-* vm-*"),
        ("docs/3-run/recipes.md", "lab-stock lab-week", "sim-* lab-docker vm-nodes"),
        ("docs/3-run/drbd.md", "vm-drbd lab-systems", "vm-week-* lab-stock"),
        ("debian/opensvc-hb.postinst", "lab* vm-*", "sim-* decisions"),
        ("opensvc_hb/core/step.py", "*", ""),
        ("tests/lab/programs/week_clients.py", "lab-week vm-week-*", "lab-docker sim-*"),
        ("tests/lab/agents/one/svcmgr.py", "lab* agent-*", "vm-* sim-*"),
        ("tests/vm/guest/usr/local/sbin/vm-array", "vm-*", "lab-docker sim-*"),
        ("tests/vm/image-packages.txt", "vm-*", "lab-docker sim-*"),
        ("tests/vm/test_vm_san.py", "vm-san-layers", "vm-disks vm-week-* lab*"),
        ("tests/stages.ini", "suite", "lab* vm-* sim-*"),
        ("tests/vm/conftest.py", "vm-*", "lab-docker"),
        ("tests/data/tutorial/services.txt", "lab-systems", "vm-week-copies"),
    ],
)
def test_change_of_a_file_voids_the_stages_that_use_it_and_no_others(file, voided, kept):
    assert file in tracked_files()
    for name, used in files_of_stages().items():
        if matches(name, voided.split()) or matches(name, kept.split()):
            assert (file in used) == matches(name, voided.split()), name


class Project:
    """A git repository with stages. The stages note in the file ../ran that they have run."""

    def __init__(self, top):
        self.top = top
        hidden = ("TEST_", "GIT_", "PYTEST_")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
        self.environment.pop("PYTHONSAFEPATH", None)  # the runner imports modules from its own folder

    def git(self, *words):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"]
        argv = ["git", *identity, *words]
        return subprocess.check_output(argv, cwd=self.top, env=self.environment, text=True).strip()

    def declare(self, stages):
        (self.top / "tests").mkdir(parents=True)
        (self.top / "tests/stages.ini").write_text(stages)

    def create(self, stages):
        self.declare(stages)
        self.git("init", "--quiet")
        return self.commit()

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", "change")
        return self.git("rev-parse", "--short=8", "HEAD")

    def run(self, *words):
        options = {"capture_output": True, "text": True, "timeout": LIMIT_S}
        return subprocess.run([*RUNNER, *words], cwd=self.top, env=self.environment, check=False, **options)

    def ran(self):
        path = self.top.parent / "ran"
        return path.read_text().split() if path.exists() else []


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path / "project")


def cells(done, stage):
    """Return a stage's row of the table, without its name and its time."""
    [line] = re.findall(rf"(?m)^{stage}  +(.*)$", done.stdout)
    return [cell for cell in re.split(r"  +", line) if not re.fullmatch(r"\d+:\d\d", cell)]


@pytest.mark.slow
def test_stage_that_has_passed_for_this_tree_runs_again_only_on_request(project):
    first = project.create(ONE_AND_TWO)
    done = project.run("two")
    assert (done.returncode, cells(done, "one"), cells(done, "two")) == (0, ["to do"], ["passed", first])
    assert "1 of 2 stages have passed" in done.stdout
    second = project.commit()
    done = project.run()
    assert (done.returncode, cells(done, "two"), project.ran()) == (0, ["passed", second], ["two", "one"])
    assert project.run("--again", "one,two").returncode == 0
    assert project.ran() == ["two", "one", "one", "two"]


@pytest.mark.slow
def test_pass_on_another_tree_is_shown_with_its_commit_but_is_not_green(project):
    """A file that git does not know yet already makes another tree."""
    commit = project.create(ONE_AND_TWO)
    project.run()
    (project.top / "new").write_text("uncommitted")
    objects = project.git("count-objects")
    done = project.run("--table")
    assert (done.returncode, cells(done, "one")) == (3, ["to do", commit, "passed on another tree"])
    assert "0 of 2 stages have passed" in done.stdout
    assert cells(project.run("one"), "one") == ["passed", f"{commit}+"]
    assert project.git("status", "--short") == "?? new"
    assert project.git("count-objects") == objects


@pytest.mark.slow
def test_result_survives_a_change_of_a_file_that_its_stage_does_not_use(project):
    project.create(ONE_AND_TWO + "uses = tests/check.py source -source/notes\n")
    (project.top / "tests/check.py").write_text('"""See other.md."""\nfrom tests import support')
    (project.top / "tests/support.py").write_text('PAGE = "guide.md#steps"')
    (project.top / "source").mkdir()
    project.run("two")
    for changed, runs in (("other.md", 1), ("source/notes", 1), ("source/notes.py", 2), ("guide.md", 3)):
        (project.top / changed).write_text("a comma")
        assert (project.run("two").returncode, len(project.ran())) == (0, runs), changed


@pytest.mark.slow
def test_result_survives_a_change_of_another_stage_but_not_of_its_own_command(project):
    stages = ONE_AND_TWO + "uses = source\n"
    project.create(stages)
    (project.top / "source").touch()
    project.run("two")
    for word, runs in (("one", ["two"]), ("two", ["two", "new"])):
        (project.top / "tests/stages.ini").write_text(stages.replace(f"echo {word}", "echo new"))
        assert (project.run("two").returncode, project.ran()) == (0, runs)


@pytest.mark.slow
def test_gate_needs_one_commit_and_runs_only_its_own_stages(project):
    project.create(f"{ONE_AND_TWO}gate = yes\n")
    (project.top / "disks").touch()
    refused = project.run(*GATE)
    assert (refused.returncode, "one commit" in refused.stderr) == (2, True)
    commit = project.commit()
    assert (project.run(*GATE, "one").returncode, project.ran()) == (2, [])
    done = project.run(*GATE)
    assert (done.returncode, project.ran()) == (0, ["two"])
    assert f"1 of 1 stages have passed for this tree ({commit})" in done.stdout


def declared(*stages):
    """Each stage is its name, its minutes and further lines. It notes its start and its end."""
    run = "echo +{0} >>../ran; sleep 0.3; echo -{0} >>../ran"
    return "".join(
        f"[{name}]\nminutes = {minutes}\n{lines}\nrun = {run.format(name)}\n"
        for name, minutes, lines in stages
    )


MIXED_STAGES = "[DEFAULT]\ngate = yes\n" + declared(
    ("short", 1, ""),
    ("busy", 2, "alone = yes"),
    ("disks", "about 70", ""),
    ("long", 30, ""),
    ("middle", 20, ""),
    ("emulated", 3, "alone = yes"),
)


@pytest.mark.slow
def test_plan_of_a_release_runs_nothing_and_leaves_out_what_has_passed(project):
    project.create(MIXED_STAGES)
    done = project.run("--plan", *GATE)
    assert (done.returncode, project.ran()) == (0, [])
    assert [" ".join(line.split()) for line in done.stdout.splitlines()[1:]] == [
        "0 h 00 min disks about 70",
        "0 h 00 min long 30",
        "0 h 30 min middle 20",
        "0 h 50 min short 1",
        "1 h 10 min emulated 3 alone",
        "1 h 13 min busy 2 alone",
        "",
        "Planned: 6 stages in 1 h 15 min.",
    ]
    project.run("disks")
    assert project.run("--plan", *GATE).stdout.endswith("Planned: 5 stages in 0 h 35 min.\n")


@pytest.mark.slow
def test_release_runs_two_stages_at_once_unless_one_must_be_alone(project):
    project.create(MIXED_STAGES)
    assert project.run(*GATE).returncode == 0
    running = set()
    seen = []
    for note in project.ran():
        running ^= {note[1:]}
        seen.append(set(running))
    assert max(map(len, seen)) == 2
    assert [names for names in seen if names & {"busy", "emulated"}] == [{"emulated"}, {"busy"}]


@pytest.mark.slow
def test_release_goes_on_after_a_failure_and_its_repetition_runs_only_the_failed_stage(project):
    failing = "[DEFAULT]\ngate = yes\nalone = yes\n[failing]\nrun = echo failing >>../ran; false\n"
    project.create(f"{failing}[two]\nrun = echo two >>../ran\n")
    assert project.run(*GATE).returncode == 1
    done = project.run(*GATE)
    assert (done.returncode, project.ran()) == (1, ["failing", "two", "failing"])
    assert re.search(r"add up to \d+:\d\d\. This run took \d+:\d\d, and \d+ processor seconds", done.stdout)


def test_each_stage_has_its_time():
    sections = re.split(r"(?m)^(?=\[)", (TOP / "tests/stages.ini").read_text())[2:]
    assert [section.split()[0] for section in sections if "\nminutes = " not in section] == []


def test_gate_has_ci_the_procedures_the_mutants_and_the_upgrades_and_time_to_repeat_a_stage():
    stages = gate(read_stages(TOP).values())
    of_ci = "lint suite decisions lab suite-slow packaging"
    others = "lab-procedures sim-mutants vm-upgrades lab-releases agent-1.8"
    assert {stage.name for stage in stages} >= set(f"{of_ci} {others}".split())
    assert [stage.name for stage in stages if stage.is_estimated] == []
    assert total_minutes(stages) <= 125


def test_rotation_gives_each_stage_outside_the_gate_its_turn_before_any_has_a_second_one():
    stages = read_stages(TOP).values()
    others = sorted(stage.name for stage in stages if not stage.is_in_gate)
    results = []
    while len(results) < len(others):
        [stage] = rotation(stages, results, limit_minutes=0)
        results.append(Result(stage.name, Outcome.FAILED, 1.0, "digest", "commit", ""))
    assert sorted(result.stage for result in results) == others
    assert 60 < total_minutes(rotation(stages, results, limit_minutes=120)) <= 120


@pytest.mark.slow
def test_rotation_runs_what_has_waited_longest_and_names_what_cannot_run(project):
    absent = "[absent]\nneeds = echo it needs root; false\nrun = false\n"
    project.create(f"[DEFAULT]\nalone = yes\n{absent}{ONE_AND_TWO}")
    runs = [project.run("--rotation", "40", "--again", "--only-these") for _ in range(3)]
    assert ([done.returncode for done in runs], project.ran()) == ([0, 0, 0], ["one", "two", "one"])
    assert "absent cannot run here: it needs root" in runs[0].stdout


@pytest.mark.slow
def test_worktrees_of_a_repository_share_their_results(project):
    project.create(ONE_AND_TWO)
    project.run("one")
    other = Project(project.top.parent / "other")
    project.git("worktree", "add", "--quiet", "--detach", str(other.top))
    assert other.run().returncode == 0
    assert project.ran() == ["one", "two"]
    assert project.run("--table").returncode == 0


@pytest.mark.slow
def test_failed_stage_keeps_its_output_and_a_later_pass_does_not_hide_the_failure(project):
    project.create("[one]\nrun = echo the reason; test -e ../ran\n[two]\nrun = echo two >>../ran\n")
    done = project.run()
    outcome, _commit, note = cells(done, "one")
    assert (done.returncode, outcome, cells(done, "two")[0]) == (1, "FAILED", "passed")
    assert cells(project.run(), "one")[::2] == ["passed", f"but it FAILED before on this tree: {note}"]
    assert Path(note.removeprefix("see "), "output.log").read_text() == "the reason\n"


@pytest.mark.slow
def test_stage_that_cannot_run_here_is_not_run_with_the_reason(project):
    commit = project.create("[one]\nneeds = echo it needs root; false\nrun = echo one >>../ran\n")
    done = project.run()
    assert (done.returncode, cells(done, "one")) == (3, ["not run", commit, "it needs root"])
    assert project.ran() == []


@pytest.mark.slow
def test_stage_with_skipped_tests_is_not_green(project):
    tests = "import pytest\ndef test_runs(): pass\ndef test_skips(): pytest.skip('no IPv6 here')\n"
    (project.top.parent / "test_some.py").write_text(tests)
    project.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    command = f"{sys.executable} -m pytest -c {TOP}/setup.cfg --rootdir .. --noconftest ../test_some.py"
    commit = project.create(f"[some]\nrun = {command}\n[all]\nrun = {command} -k skips\n")
    done = project.run()
    assert done.returncode == 3
    assert cells(done, "some") == ["incomplete", commit, "1 skipped: no IPv6 here"]
    assert cells(done, "all") == ["not run", commit, "1 skipped: no IPv6 here"]


@pytest.mark.parametrize(
    "summary", ["== 5 passed, 2 skipped, 1 deselected in 61.00s (0:01:01) ==", "5 passed, 2 skipped in 1.00s"]
)
def test_skipped_tests_are_noticed_without_their_reasons(summary):
    assert judge(0, f"...\n{summary}\n", Path())[0] is Outcome.INCOMPLETE


@pytest.mark.slow
def test_stage_during_which_a_file_changed_counts_for_no_tree(project):
    """Some of its tests have seen the old file and some the new one."""
    project.create("[one]\nrun = touch new\n")
    done = project.run()
    assert (done.returncode, cells(done, "one")[::2]) == (
        3,
        ["incomplete", "files were changed while it ran"],
    )
    (project.top / "new").unlink()
    assert project.run("--table").returncode == 3


def test_unknown_stage_is_refused_before_any_stage_runs(project):
    project.create(ONE_AND_TWO)
    done = project.run("one", "tow")
    assert (done.returncode, done.stderr) == (2, "tests/stages.ini has no stage tow. Choose from: one two\n")
    assert project.ran() == []


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_interrupted_run_ends_its_stage_and_the_next_run_continues_there(project, number):
    waits_once = "test -e ../pid || sh -c 'echo $$ >../new; mv ../new ../pid; exec sleep 600'"
    project.create(f"[one]\nrun = echo one >>../ran\n[two]\nrun = {waits_once} && echo two >>../ran\n")
    pid_file = project.top.parent / "pid"
    with subprocess.Popen(
        RUNNER, cwd=project.top, env=project.environment, stdout=subprocess.PIPE, text=True
    ) as runner:
        try:
            wait_for(pid_file.exists, "the second stage runs")
            sleeper = psutil.Process(int(pid_file.read_text()))
        finally:
            runner.send_signal(number)
        output = runner.communicate(timeout=LIMIT_S)[0]
    assert runner.returncode == 130
    assert re.search(r"(?m)^two +to do$", output)
    assert "==== two: interrupted" in output
    assert not sleeper.is_running()
    assert project.run().returncode == 0
    assert project.ran() == ["one", "two"]


@pytest.mark.slow
def test_stages_run_side_by_side_on_request(project):
    project.create("[one]\nrun = until test -e ../ran; do sleep 0.05; done\n[two]\nrun = touch ../ran\n")
    assert project.run("--at-once", "2").returncode == 0


@pytest.mark.slow
def test_variables_of_the_caller_do_not_shorten_a_stage(project):
    """make passes `STEPS=1` on to every make below it."""
    project.create('[one]\nrun = test -z "$STEPS$MAKEFLAGS$PYTEST_ADDOPTS"\n')
    project.environment.update(STEPS="1", MAKEFLAGS=" -- STEPS=1", PYTEST_ADDOPTS="-k one")
    assert project.run().returncode == 0


@pytest.mark.slow
def test_without_git_every_stage_runs_each_time(project):
    """The tree is unknown, so no earlier result is known to be for it."""
    project.declare(ONE_AND_TWO)
    project.environment["GIT_CEILING_DIRECTORIES"] = str(project.top.parent)
    assert [project.run("one").returncode, project.run("one").returncode] == [0, 0]
    assert project.ran() == ["one", "one"]


def test_damaged_line_of_the_record_costs_no_other_result(tmp_path):
    """A full disk can cut a line short."""
    record = Record(tmp_path)
    record.path.write_text('[]\n{"stage": "one", "outc')
    result = Result("one", Outcome.PASSED, 1.0, "digest", "commit", "")
    record.add(result)
    assert record.of_stage("one") == [result]


def test_table_points_out_a_stage_that_took_too_long(tmp_path):
    result = Result("one", Outcome.PASSED, 2465.0, "digest", "commit", "")
    assert row("one", result, Record(tmp_path))[2:] == ["41:05", "commit", "took more than 40 minutes"]
