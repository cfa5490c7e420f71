"""A user of a database who writes one row after the other: `row_writer.py HOST`.

Runs on a node of the benchmark. Each row that the database has confirmed is a line: its number, and when that
was, in seconds of CLOCK_BOOTTIME. An attempt is given up soon: so it is seen when the database is back.
"""

import contextlib
import itertools
import socket
import sys
import time

import psycopg2

PORT = 5432
WAITS_S = 0.1
PAUSE_S = 0.005


def write(host, numbers, tell):
    """Write rows until one is refused, or not confirmed in time."""
    socket.create_connection((host, PORT), WAITS_S).close()
    # a server that dies between a row and its answer is noticed by what keeps a connection alive
    waits = {"tcp_user_timeout": int(WAITS_S * 1000), "keepalives_idle": 1, "keepalives_interval": 1}
    options = {"user": "postgres", "dbname": "postgres", **waits}
    with contextlib.closing(psycopg2.connect(host=host, **options)) as database:
        database.autocommit = True
        cursor = database.cursor()
        for number in numbers:
            cursor.execute("insert into rows values (%s)", (number,))
            tell(number)


def confirmed(number):
    """Tell that a row is there."""
    print(number, time.clock_gettime(time.CLOCK_BOOTTIME), flush=True)


if __name__ == "__main__":
    every = itertools.count(1)
    while True:
        with contextlib.suppress(OSError, psycopg2.Error):
            write(sys.argv[1], every, confirmed)
        time.sleep(PAUSE_S)
