"""The one kind of thread in the daemon: it survives each error, and shows whether it fails or is late.

`daemon/components.py` lists the workers, and `daemon/alarms/sources.py` what users lose without each. A
worker's module says what it owns. A node's other threads and processes:

- event loop: owns the core's state and the timers. It takes events from its queue, and feeds the other ones.
- a sender for each of this node's lines in the monitor file. Its mailbox keeps the latest heartbeat.
- a listener for each other line. It puts events into the event loop's queue.
- a thread for each client of the control socket, and for each errand, such as the power-off of a node.
- halt: exists only during a halt, and orders the stops for which a service's own `systemctl` waits.
- disk process: has the descriptors of the heartbeat disks, so that the daemon can exit even if a disk hangs.
- runner process: owns the actions, their output and their time limits. A thread reads its JSON lines.
- guardian process: owns the deadlines of what runs here, and outlives the daemon. A thread supervises it.
"""
