"""A server that answers with its pid, until a client tells it to hang or to serve only that client.

Arguments: its port on loopback, and the seconds between its listen and its first accept.
"""

import os
import signal
import socket
import sys
import time


def serve(port: int, start_s: float) -> None:
    listener = socket.create_server(("127.0.0.1", port))
    time.sleep(start_s)
    while True:
        with listener.accept()[0] as connection:
            request = connection.recv(99)
            connection.sendall(b"%d" % os.getpid())
            if request == b"deadlock":
                signal.pause()
            while request == b"stream":
                connection.sendall(b".")
                time.sleep(1)


if __name__ == "__main__":
    serve(int(sys.argv[1]), float(sys.argv[2]))
