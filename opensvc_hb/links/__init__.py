"""Heartbeat links: threads that move bytes, and the codecs that give bytes a meaning.

From the bottom to the top; each part imports only from the lines before it:

- `wire/`: our formats
- `carrier.py`: what a link type implements
- `openha/`: the C program's format
- `network/`, `disk/`, `etcd/`: the link types
- `threads/`: senders and listeners
- `manager.py`: all links together
"""
