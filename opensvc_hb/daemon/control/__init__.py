"""The control socket: requests to this daemon, and their answers."""
