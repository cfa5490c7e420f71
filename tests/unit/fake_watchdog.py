"""A watchdog device as the kernel has them: it counts, refuses, rounds, and is disarmed by a V."""

import errno

from opensvc_hb.guardian.watchdog import Facts, WatchdogDevice

PLAIN = Facts(identity="SP5100 TCO timer")  # a known driver whose real time is the granted one


class FakeWatchdog:
    """One device. Nothing of it is this machine's.

    Args:
        least_s, most_s: it refuses other times with EINVAL.
        step_s: it rounds up to a multiple of that.
        fixed_s: it has this time alone, and does not know how to set one.
        facts: what /sys tells of it.

    A test moves its clock, `now`.
    """

    def __init__(self, least_s=1, most_s=600, step_s=1, fixed_s=0, facts=PLAIN):
        self.least_s, self.most_s, self.step_s, self.fixed_s = least_s, most_s, step_s, fixed_s
        self.is_taken = False
        self.has_hidden_nowayout = False
        self.waits_s = fixed_s or 30
        self.fed_at = None
        self.now = 0.0
        self._is_open = False
        self._disarms = False
        self.device = WatchdogDevice(
            facts=lambda path: facts,
            open=self._open,
            set_timeout=self._set_timeout,
            timeout=lambda descriptor: self.waits_s,
            identity=lambda descriptor: facts.identity,
            stop=self._stop,
            write=self._write,
            close=self._close,
        )

    @property
    def left_s(self):
        """Return the seconds until it resets the node, None while it is not armed."""
        return None if self.fed_at is None else self.fed_at + self.waits_s - self.now

    def _open(self, path):
        if self.is_taken or self._is_open:
            raise OSError(errno.EBUSY, "Device or resource busy")
        self._is_open, self._disarms, self.fed_at = True, False, self.now
        return 7

    def _set_timeout(self, descriptor, timeout_s):
        assert (descriptor, self._is_open) == (7, True)
        if self.fixed_s:
            raise OSError(errno.EOPNOTSUPP, "Operation not supported")
        if not self.least_s <= timeout_s <= self.most_s:
            raise OSError(errno.EINVAL, "Invalid argument")
        self.waits_s = -(-timeout_s // self.step_s) * self.step_s
        self.fed_at = self.now

    def _stop(self, descriptor):
        assert (descriptor, self._is_open) == (7, True)
        if self.has_hidden_nowayout:
            raise OSError(errno.EBUSY, "Device or resource busy")
        self.fed_at = None

    def _write(self, descriptor, data):
        assert (descriptor, self._is_open) == (7, True)
        self._disarms = b"V" in data
        self.fed_at = self.now
        return len(data)

    def _close(self, descriptor):
        assert (descriptor, self._is_open) == (7, True)
        self._is_open = False
        if self._disarms and not self.has_hidden_nowayout:
            self.fed_at = None
