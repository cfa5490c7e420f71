"""A watchdog device: the timeout it grants, when it is fed, and what is reported about it."""

import pytest

from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.guardian.reset import HOST_PID_NS_INODE, Machine, Resetter
from opensvc_hb.guardian.watchdog import (
    Facts,
    Watchdog,
    fits_timeout,
    needed_timeout_s,
    read_facts,
    resets_in_time,
    watchdog_notes,
)
from opensvc_hb.guardian.watchdog_drivers import SOFTDOG_IDENTITY
from tests.unit.fake_watchdog import PLAIN, FakeWatchdog

PATH = "/dev/watchdog9"


@pytest.mark.parametrize(
    ("fake", "timeout_s", "waits_s", "alarm"),
    [
        (FakeWatchdog(), 10.0, 5, False),
        (FakeWatchdog(), 0.5, 1, True),
        (FakeWatchdog(least_s=3, most_s=614), 10.0, 5, False),
        (FakeWatchdog(least_s=3, most_s=614), 4.0, 3, True),
        (FakeWatchdog(most_s=15), 60.0, 15, False),
        (FakeWatchdog(step_s=4), 10.0, 4, False),
        (FakeWatchdog(step_s=30), 10.0, 30, True),
        (FakeWatchdog(least_s=20), 10.0, 20, True),
        (FakeWatchdog(fixed_s=60), 10.0, 60, True),
        (FakeWatchdog(fixed_s=60), 120.0, 60, False),
    ],
)
def test_watchdog_is_set_to_nearest_supported_timeout(fake, timeout_s, waits_s, alarm):
    message = Watchdog(PATH, fake.device).open(timeout_s, 0.0)
    assert fake.left_s == waits_s
    assert message.alarm == alarm
    assert f"the watchdog {PATH} waits {waits_s} s" in message.text
    if alarm:
        assert f"hbmgr setup --timeout {2 * waits_s}" in message.text


def life(fake, dead_at, until, timeout_s=10.0):
    """Feed a device as the guardian does, at any moment; return when it resets the node, None for never."""
    dog = Watchdog(PATH, fake.device)
    dog.open(timeout_s, 0.0)
    for step in range(int(until * 100)):
        fake.now = step / 100
        if fake.left_s <= 0:
            return fake.now
        dog.feed(fake.now, dead_at(fake.now))
    return None


@pytest.mark.parametrize("least_s", [1, 3, 5])
def test_watchdog_resets_node_with_active_resources_just_before_peer_takes_over(least_s):
    reset_at = life(FakeWatchdog(least_s=least_s), lambda now: min(now, 20.0) + 10.0, 100.0)
    assert 29.4 <= reset_at <= 30.0


def test_a_node_is_not_reset_while_its_lease_is_renewed_however_late():
    assert life(FakeWatchdog(), lambda now: now // 8 * 8 + 10.0, 100.0) is None


def test_node_whose_services_stopped_in_time_is_not_reset():
    assert life(FakeWatchdog(), lambda now: 10.0 if now < 9.3 else None, 100.0) is None


def test_watchdog_whose_timeout_is_too_long_never_resets_live_node():
    """It is fed all the time: what it cannot protect, it does not endanger."""
    assert life(FakeWatchdog(fixed_s=30), lambda now: now + 10.0, 200.0) is None


def test_changed_heartbeat_timeout_reprograms_watchdog_device():
    fake = FakeWatchdog()
    dog = Watchdog(PATH, fake.device)
    dog.open(10.0, 0.0)
    assert dog.open(10.0, 0.0) is None
    assert "waits 10 s" in dog.open(20.0, 0.0).text
    assert fake.waits_s == 10


def test_watchdog_that_cannot_be_disarmed_is_never_opened():
    """It would reset the node as soon as the last service has stopped."""
    fake = FakeWatchdog(facts=Facts(nowayout=True))
    with pytest.raises(OSError, match="nowayout is set"):
        Watchdog(PATH, fake.device).open(10.0, 0.0)
    assert fake.left_s is None


def test_watchdog_is_identified_by_device_number(tmp_path):
    for place in ("class/watchdog/watchdog0", "dev/char/247:1"):
        (tmp_path / place).mkdir(parents=True)
        (tmp_path / place / "nowayout").write_text("0\n")
        (tmp_path / place / "identity").write_text(f"{place[-1]}\n")
    (tmp_path / "dev/char/247:1/min_timeout").write_text("3\n")
    assert read_facts("a", str(tmp_path), lambda _path: (10, 130)) == Facts(identity="0")
    assert read_facts("a", str(tmp_path), lambda _path: (247, 1)) == Facts(min_timeout_s=3, identity="1")
    assert read_facts("a", str(tmp_path), lambda _path: (247, 2)) == Facts()
    assert read_facts(str(tmp_path), str(tmp_path)) == Facts(exists=False)


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        (Facts(exists=False), "there is no such device"),
        (Facts(nowayout=True), "not used: nowayout is set"),
        (PLAIN, "waits 5 s: a node that hangs is reset before the other takes over (10 s)"),
        (PLAIN, "guardian.log says what it granted"),
        (Facts(identity="acme"), "grants 5 s, but the real time of acme is unknown"),
        (Facts(), "the real time of its driver is unknown"),
        (Facts(min_timeout_s=30), "hbmgr setup --timeout 60"),
    ],
)
def test_check_describes_watchdog_without_opening_it(facts, words):
    (note,) = watchdog_notes(PATH, 10.0, facts)
    assert words in note
    assert watchdog_notes("", 10.0, facts) == ()
    assert resets_in_time(PATH, 10.0, facts) is ("is reset before" in note)
    assert not resets_in_time("", 10.0, facts)


def test_time_of_a_device_counts_as_accepted_only_while_it_is_open(tmp_path):
    device = tmp_path / "class/watchdog/watchdog0"
    device.mkdir(parents=True)
    (device / "timeout").write_text("30\n")
    for state, accepted_s in (("inactive", 0), ("active", 30)):
        (device / "state").write_text(f"{state}\n")
        assert read_facts("a", str(tmp_path), lambda _path: (10, 130)).accepted_s == accepted_s


@pytest.mark.parametrize(
    ("facts", "waits_s"), [(Facts(identity="iTCO_wdt"), 6), (PLAIN._replace(accepted_s=3), 3)]
)
def test_check_agrees_with_the_guardian_about_a_device_that_hides_its_minimum(facts, waits_s):
    (note,) = watchdog_notes(PATH, 5.0, facts)
    assert f"waits {waits_s} s, too long for a timeout of 5 s" in note
    assert not resets_in_time(PATH, 2 * waits_s - 0.1, facts)
    assert resets_in_time(PATH, 2 * waits_s, facts)


class TwiceCounting(FakeWatchdog):
    """Intel's chip resets the node at its second expiry."""

    @property
    def left_s(self):
        return self.fed_at + 2 * self.waits_s - self.now


@pytest.mark.parametrize("timeout_s", [12.0, 15.0, 60.0])
def test_watchdog_that_counts_twice_resets_the_node_just_before_the_takeover(timeout_s):
    facts = Facts(identity="iTCO_wdt")
    reset_at = life(TwiceCounting(3, facts=facts), lambda now: min(now, 20.0) + timeout_s, 90.0, timeout_s)
    assert 0.94 * timeout_s <= reset_at - 20.0 <= timeout_s + 0.01
    assert needed_timeout_s(facts.driver) == 12


class EarlyPanicking(FakeWatchdog):
    """The kernel panics 9 s before the granted time, unless that time is 9 s or less."""

    @property
    def left_s(self):
        return super().left_s - (9 if self.waits_s > 9 else 0)


@pytest.mark.parametrize(
    "facts", [Facts(identity="HPE iLO2+ HW Watchdog Timer"), Facts(identity="acme", pretimeout_s=9)]
)
@pytest.mark.parametrize("timeout_s", [15.0, 20.0, 30.0])
def test_pretimeout_does_not_panic_a_node_before_its_time(facts, timeout_s):
    reset_at = life(EarlyPanicking(facts=facts), lambda now: min(now, 20.0) + timeout_s, 60.0, timeout_s)
    assert 0.94 * timeout_s <= reset_at - 20.0 <= timeout_s + 0.01


def test_watchdog_of_an_unknown_driver_is_used_without_a_promise():
    facts = Facts(identity="acme")
    message = Watchdog(PATH, FakeWatchdog(facts=facts).device).open(10.0, 0.0)
    assert "may be reset only after" in message.text
    assert not message.alarm
    assert fits_timeout(PATH, 10.0, facts)
    assert not resets_in_time(PATH, 10.0, facts)


def test_softdog_is_known_without_an_identity_if_it_is_the_only_device(tmp_path):
    def driver_name_with(folder):
        (tmp_path / folder).mkdir(parents=True)
        return read_facts("a", str(tmp_path), lambda _path: (10, 130)).driver_name

    assert driver_name_with("class/watchdog/watchdog0") == ""
    assert driver_name_with("module/softdog") == SOFTDOG_IDENTITY
    assert driver_name_with("class/watchdog/watchdog1") == ""


@pytest.mark.parametrize("timeout_s", [2.0, 5.0, 15.0, 60.0])
def test_softdog_resets_the_node_just_before_the_takeover(timeout_s):
    fake = FakeWatchdog(facts=Facts(identity=SOFTDOG_IDENTITY))
    reset_at = life(fake, lambda now: min(now, 3.3) + timeout_s, 70.0, timeout_s)
    assert 0.94 * timeout_s <= reset_at - 3.3 <= timeout_s + 0.01


def test_softdog_outlasts_a_pause_that_ends_before_the_takeover():
    fake = FakeWatchdog(facts=Facts(identity=SOFTDOG_IDENTITY))
    dog = Watchdog(PATH, fake.device)
    dog.open(60.0, 0.0)
    for now, takeover_at, left_s in ((0.0, 59.5, 59), (58.75, 59.5, 0.25), (58.875, 118.75, 59)):
        fake.now = now
        dog.feed(now, takeover_at)
        assert fake.left_s == left_s
    assert resets_in_time(PATH, 60.0, Facts(identity=SOFTDOG_IDENTITY, accepted_s=59))


def resetter_of(fake, record=None, path=PATH):
    machine = Machine(pid_namespace=lambda: HOST_PID_NS_INODE, write=pytest.fail, watchdog=fake.device)
    resetter = Resetter(False, machine, record)
    resetter.configure(ResetKind.WATCHDOG, path)
    return resetter


def test_watchdog_that_becomes_available_is_used_without_a_stop_of_the_services():
    fake = FakeWatchdog()
    fake.is_taken = True
    resetter = resetter_of(fake)
    assert resetter.guard(10.0, 0.0).alarm
    assert resetter.guard(10.0, 6.0) is None
    fake.is_taken = False
    assert not resetter.guard(10.0, 12.0).alarm
    assert fake.left_s == 5


def survives_idle_hour(fake, resetter):
    while fake.now < 3600:
        resetter.guard(None, fake.now)
        resetter.feed(fake.now)
        fake.now = resetter.next_feed_at or 3600
        if fake.left_s is not None and fake.left_s <= 0:
            return False
    return True


@pytest.mark.parametrize("later_path", [PATH, ""])
def test_watchdog_that_does_not_stop_is_fed_on_and_guards_again(later_path):
    fake = FakeWatchdog()
    fake.has_hidden_nowayout = True
    resetter = resetter_of(fake)
    resetter.guard(10.0, 0.0)
    resetter.configure(ResetKind.WATCHDOG, later_path)
    assert survives_idle_hour(fake, resetter)
    assert resetter.has_unstoppable_watchdog
    resetter.configure(ResetKind.WATCHDOG, PATH)
    resetter.guard(10.0, fake.now)
    assert fake.left_s == 5


@pytest.mark.parametrize("later_path", [PATH, ""])
@pytest.mark.parametrize("has_nowayout", [True, False])
def test_next_guardian_stops_or_feeds_the_watchdog_of_a_killed_one(tmp_path, has_nowayout, later_path):
    fake = FakeWatchdog()
    fake.has_hidden_nowayout = has_nowayout
    resetter_of(fake, tmp_path / "record").guard(10.0, 0.0)
    fake.device.close(7)  # as the kernel does for a killed process
    successor = resetter_of(fake, tmp_path / "record", later_path)
    assert survives_idle_hour(fake, successor)
    assert successor.has_unstoppable_watchdog is has_nowayout


LOADED = "6,9,1,-;softdog: initialized. soft_noboot={} soft_margin=60 sec soft_panic=0 (nowayout=0)\n"
NO_BOOT = {"etc/modprobe.d/test.conf": "options softdog soft_margin=9 soft_noboot=1\n"}


@pytest.mark.parametrize(
    ("files", "resets"),
    [
        ({"dev/kmsg": LOADED.format(1)}, False),
        (NO_BOOT, False),
        ({"proc/cmdline": "quiet softdog.soft_noboot=1"}, False),
        ({**NO_BOOT, "dev/kmsg": LOADED.format(1) + LOADED.format(0)}, True),
        ({"etc/modprobe.d/test.conf": "# options softdog soft_noboot=1\n"}, True),
    ],
)
def test_softdog_that_does_not_reboot_is_no_watchdog(tmp_path, files, resets):
    for name, text in {"sys/class/watchdog/watchdog0/identity": SOFTDOG_IDENTITY, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    facts = read_facts(PATH, f"{tmp_path}/sys", lambda _path: (10, 130))
    assert resets_in_time(PATH, 10.0, facts) == resets
    assert ("resets nothing" in watchdog_notes(PATH, 10.0, facts)[0]) != resets
