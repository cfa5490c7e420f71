"""A round of checks shares its readings, and keeps systemd's answers; no fault is noticed later for that."""

import pytest

from opensvc_hb.errors import ActionError
from opensvc_hb.linux import readings
from opensvc_hb.linux.managers.kept_units import KeptUnits
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.readings import confirmed, one_round, shared


@pytest.fixture
def read_next():
    """A reading that returns 0, 1, 2 ..."""
    return shared(iter(range(9)).__next__)


def test_reading_is_shared_only_inside_one_round_and_for_a_moment(read_next, monkeypatch):
    assert (read_next(), read_next()) == (0, 1)
    monkeypatch.setattr(readings, "boottime", lambda: 100.0)
    with one_round():
        assert (read_next(), read_next()) == (2, 2)
    with one_round():
        assert read_next() == 3
        monkeypatch.setattr(readings, "boottime", lambda: 100.0 + readings.MAX_AGE_S)
        assert read_next() == 4


def test_failure_is_never_taken_from_an_earlier_reading(read_next, monkeypatch):
    monkeypatch.setattr(readings, "boottime", lambda: 100.0)
    with one_round():
        assert confirmed(read_next, lambda _found: True) == 0, "it has read for itself"
        assert confirmed(read_next, lambda _found: False) == 0
        assert confirmed(read_next, lambda _found: True) == 1


class Systemd:
    """Has two running units, and notes those that it has to show."""

    def __init__(self, folder):
        self.folder = folder
        (folder / "units").mkdir()
        self.units = {}
        self.shown = []
        self.answers = True
        for unit in ("a.service", "b.service"):
            self.set(unit, "active", "running", "first")
        self.kept = KeptUnits(self.run, str(folder))

    def set(self, unit, state, phase, invocation):
        self.units[unit] = (state, phase, invocation)
        link = self.folder / f"units/invocation:{unit}"
        link.unlink(missing_ok=True)
        link.symlink_to(invocation)

    def run(self, argv, _limit_s):
        if not self.answers:
            return CommandResult(argv, 1, "", "Failed to connect to bus")
        if argv[1] == "list-units":
            lines = (
                f"{unit} loaded {state} {phase} Text\n" for unit, (state, phase, _) in self.units.items()
            )
            return CommandResult(argv, 0, "".join(lines), "")
        units = argv[argv.index("--") + 1 :]
        self.shown += units
        block = "ActiveState={}\nSubState={}\nInvocationID={}\n"
        return CommandResult(argv, 0, "\n".join(block.format(*self.units[unit]) for unit in units), "")

    def shown_in_a_round(self):
        self.shown = []
        with one_round():
            self.kept.fetch(["a.service", "b.service"])
        return self.shown


@pytest.fixture
def systemd(tmp_path):
    made = Systemd(tmp_path)
    assert made.shown_in_a_round() == ["a.service", "b.service"]
    return made


def test_units_to_which_nothing_has_happened_are_not_shown_again(systemd):
    systemd.set("sshd@7.service", "active", "running", "other")
    assert systemd.shown_in_a_round() == []


@pytest.mark.parametrize(
    "change",
    [("failed", "failed", "first"), ("reloading", "reload", "first"), ("active", "running", "second")],
)
def test_unit_that_has_changed_or_was_restarted_is_shown_in_the_next_round(systemd, change):
    systemd.set("a.service", *change)
    assert systemd.shown_in_a_round() == ["a.service"]


def test_reload_or_another_unit_renews_all_units(systemd):
    (systemd.folder / "generator").mkdir()
    assert systemd.shown_in_a_round() == ["a.service", "b.service"]
    systemd.set("needs-a.service", "active", "running", "other")
    assert systemd.shown_in_a_round() == ["a.service", "b.service"]


def test_nothing_is_known_of_a_unit_while_systemd_does_not_answer(systemd):
    systemd.answers = False
    with one_round():
        assert systemd.kept.state_of("a.service") is None
        with pytest.raises(ActionError, match="systemd does not answer"):
            systemd.kept.fetch(["a.service"])
