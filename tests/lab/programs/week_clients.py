"""The users of a site: `week_clients.py NAME=KIND:HOST...`, of the kinds sql, web and upload.

Runs on the client of a site. Each answer is a line: the name, a number, and the seconds of CLOCK_BOOTTIME.
For a database and for an upload, that number is a row which the server has confirmed.
`week_clients.py --stored HOST` prints the numbers that a database has.
"""

import contextlib
import http.client
import itertools
import select
import socket
import sys
import threading
import time

import psycopg2

CONNECT_LIMIT_S = 0.3  # a client that soon tries again sees when the server is back
ANSWER_LIMIT_S = 2.0
PAUSE_S = 0.2


def wait_for_database(database):
    """Give up on a server that does not answer, so that the next attempt makes a new connection."""
    while True:
        state = database.poll()
        if state == psycopg2.extensions.POLL_OK:
            return
        wanted = ([database], []) if state == psycopg2.extensions.POLL_READ else ([], [database])
        if not any(select.select(*wanted, [], ANSWER_LIMIT_S)):
            raise TimeoutError


def write_rows(host, numbers, tell):
    """Write until a row is refused."""
    socket.create_connection((host, 5432), CONNECT_LIMIT_S).close()
    with contextlib.closing(psycopg2.connect(host=host, user="shop", password="secret")) as database:
        database.autocommit = True
        for number in numbers:
            database.cursor().execute("insert into rows values (%s)", (number,))
            tell(number)
            time.sleep(PAUSE_S)


def request(host, method, path):
    with contextlib.closing(http.client.HTTPConnection(host, 8080, timeout=CONNECT_LIMIT_S)) as connection:
        connection.connect()
        connection.sock.settimeout(ANSWER_LIMIT_S)
        connection.request(method, path)
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise http.client.HTTPException(response.status)
        return response.read().decode()


def get_page(host, numbers, tell):
    request(host, "GET", "/index.php")
    tell(next(numbers))


def upload(host, numbers, tell):
    number = next(numbers)
    request(host, "PUT", f"/{number}")
    tell(number)


def stored_numbers(host):
    with contextlib.closing(psycopg2.connect(host=host, user="shop", password="secret")) as database:
        cursor = database.cursor()
        cursor.execute("select number from rows")
        return [number for (number,) in cursor]


def use(name, kind, host):
    def tell(number):
        sys.stdout.write(f"{name} {number} {time.clock_gettime(time.CLOCK_BOOTTIME)}\n")
        sys.stdout.flush()

    attempt = {"sql": write_rows, "web": get_page, "upload": upload}[kind]
    numbers = itertools.count(1)
    while True:
        with contextlib.suppress(OSError, http.client.HTTPException, psycopg2.Error):
            attempt(host, numbers, tell)
        time.sleep(PAUSE_S)


if __name__ == "__main__":
    psycopg2.extensions.set_wait_callback(wait_for_database)
    if sys.argv[1] == "--stored":
        print(*stored_numbers(sys.argv[2]))
        sys.exit()
    for argument in sys.argv[1:]:
        client_name, _, target = argument.partition("=")
        threading.Thread(target=use, args=(client_name, *target.split(":"))).start()
