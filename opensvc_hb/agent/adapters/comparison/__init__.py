"""Describes a service that runs here, and compares this node with the description of another node.

A description is a list of facts. Each has an origin: a resource's id, a unit, a script, or "". A node skips
an origin that its own reading of the service's file does not name.
Runs in: a worker of the daemon's runner, which then exits; `hbmgr sync`.
"""
