"""A user who asks for one page all the time: `page_client.py HOST PORT`. Runs on a machine of the lab.

A new attempt begins every few milliseconds and is given up soon, as no browser would: so it is seen to the
moment when the page is there. Each time without one is a line, `FROM TO`: seconds of CLOCK_BOOTTIME at which
the last page before it came, and the first one behind it. The first line has that of the very first page.
"""

import collections
import contextlib
import select
import socket
import sys
import time

EVERY_S = 0.005
WAITS_S = 0.25
GAP_S = 0.02
"""Less is the way of a busy machine."""
REQUEST = b"GET /page HTTP/1.0\r\n\r\n"
PAGE = b"the page"


def now_s():
    """Return the seconds since boot."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Attempt:
    """One connection; `has_asked` once it is there."""

    def __init__(self, place):
        self.began_at = now_s()
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.connect_ex(place)
        self.has_asked = False
        self.heard = b""

    def go_on(self):
        """Do what can be done without waiting; tell whether the page is there, None while it may come."""
        try:
            if not self.has_asked:
                self.socket.send(REQUEST)
                self.has_asked = True
                return None
            part = self.socket.recv(65536)
        except OSError:
            return False
        self.heard += part
        return PAGE in self.heard or (None if part else False)


def ask(place, tell):
    """Ask for ever."""
    attempts, poll, last_at, next_at = collections.OrderedDict(), select.poll(), None, 0.0
    while True:
        if now_s() >= next_at:
            attempt = Attempt(place)
            attempts[attempt.socket.fileno()] = attempt
            poll.register(attempt.socket, select.POLLOUT)
            next_at = attempt.began_at + EVERY_S
        ended = [number for number, attempt in attempts.items() if now_s() > attempt.began_at + WAITS_S]
        for number, _events in poll.poll(max(0.0, next_at - now_s()) * 1000):
            has_page = attempts[number].go_on()
            if has_page is None:
                poll.modify(number, select.POLLIN)
                continue
            ended.append(number)
            if has_page:
                at = now_s()
                if last_at is None or at - last_at > GAP_S:
                    tell(at if last_at is None else f"{last_at:.4f} {at:.4f}")
                last_at = at
        for number in dict.fromkeys(ended):
            with contextlib.suppress(KeyError):
                poll.unregister(number)
            attempts.pop(number).socket.close()


if __name__ == "__main__":
    ask((sys.argv[1], int(sys.argv[2])), lambda line: print(line, flush=True))
