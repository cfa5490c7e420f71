"""Both ends of connections on which nothing is sent after the server's greeting.

silent_connections.py serve ADDRESS PORT         greets each client with its host name
silent_connections.py wait ADDRESS PORT COUNT    prints a line when all wait, and one when all have ended
silent_connections.py ask ADDRESS PORT OWN_PORT  prints the greeting
"""

import json
import resource
import socket
import sys
import time

CONNECT_LIMIT_S = 60


def serve(address, port):
    is_ipv6 = ":" in address
    family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
    listener = socket.create_server((address, port), family=family, dualstack_ipv6=is_ipv6)
    kept = []
    while True:
        connection, _ = listener.accept()
        connection.sendall(socket.gethostname().encode())
        kept.append(connection)


def connect(address, port, own_port=0):
    """Return a connection and the server's greeting."""
    connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    connection.settimeout(CONNECT_LIMIT_S)
    if own_port:
        connection.bind(("", own_port))
    connection.connect((address, port))
    greeting = connection.recv(100).decode().strip()
    connection.settimeout(None)
    return connection, greeting


def wait(address, port, count):
    connections = [connect(address, port)[0] for _ in range(count)]
    own_port = connections[-1].getsockname()[1]
    print("waiting", flush=True)
    resets = 0
    for connection in connections:
        try:
            connection.recv(1)
        except ConnectionResetError:
            resets += 1
        connection.close()
    print(json.dumps({"resets": resets, "at": time.monotonic(), "port": own_port}), flush=True)


def ask(address, port, own_port):
    print(connect(address, port, own_port)[1])


def main(verb, address, *numbers):
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    {"serve": serve, "wait": wait, "ask": ask}[verb](address, *map(int, numbers))


if __name__ == "__main__":
    main(*sys.argv[1:])
