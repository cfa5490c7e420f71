"""The one kind of thread in the daemon: it survives each error, and shows whether it fails or is late.

Each thread and process of a node, what it owns, and how it communicates:

- event loop: the core's state, timers. It takes events from its queue, puts work into all other queues.
- store: the file that survives a power cut. It uses a mailbox that keeps the newest record.
- run-time: the file with this node's run time. It puts `RunTimeStored` into the event loop's queue.
- a sender for each of this node's lines in the monitor file: its socket or device. It uses a mailbox that
  keeps the latest heartbeat.
- a listener for each other line: its socket or device, replay state. It puts events into the event loop's
  queue.
- disk process: the descriptors of the heartbeat disks, so that the daemon can exit even if a disk hangs. It
  uses sockets to the links' threads.
- runner's reader: the connection to the runner process. It puts `ActionFinished` into the event loop's queue.
- runner process: its workers, their output and time limits. It uses JSON lines over a socket pair.
- guardian process: the deadlines of what runs here; outlives the daemon. It uses JSON lines over a socket.
- node-health: checks whether a start could fail on this node, and reads its MAC addresses. It reports to the
  event loop.
- interfaces: hears from the kernel that an interface has changed, or an address was removed. It has its
  services checked again.
- failures: the main processes and the file systems of monitored services. It has a service checked when the
  kernel reports an exit or an error.
- hangs: the history of each listening port. It uses a record for each hung service, which its status reads;
  an alarm.
- clients: the connections to this node's services, and the resets that are due. It uses documents that the
  heartbeats carry; the core is not told.
- stray-holdings: what this node has of services that are stopped here; a short-lived process probes devices
  (`agent/device_probe`). It publishes it for an alarm; the core is not told.
- stale-mounts: the notes of the services that another node has. It uses files that each start, stop and
  status reads; an alarm.
- systemd: for how long systemd has not answered. It publishes that for an alarm; the next status tells the
  core.
- copies: when each running service's data are copied next. It uses a process for each copy
  (`agent/sync/frequent.py`).
- arrived-copies: hears from the kernel that a copy has arrived. It has that service checked.
- messages: what the cluster's last message has told; it runs Apprise. It uses documents that the heartbeats
  carry, and a file.
- file-check: checks whether a new daemon would accept the cluster's files; runs the self-check. It publishes
  the findings; requests reloads.
- statuses: results of background evaluations. It publishes immutable snapshots.
- agent-screens: when an installed agent next renews the status that it shows. It runs the agent; has a
  service checked if the agent fails.
- comparison: this node's descriptions and differences; a worker finds them
  (`agent/adapters/comparison_round.py`). It uses documents that the heartbeats carry
  (`links/wire/documents.py`); the next status tells the core what a start would lack.
- reports: the peers' reports, and the last verdict. It uses documents that the heartbeats carry; the core is
  not told.
- configuration: watches the files and reads them again. It puts `ConfigurationChanged` into the event loop's
  queue.
- writes: the kernel's reports of files written on the node's own disks. It uses a file for each service,
  which the comparison reads.
- state-files: OpenHA's state files, if its tree is installed. It uses a mailbox that keeps the latest state.
- journal-exchange: the copies of the peers' journals, and the peers' versions. It uses documents that the
  heartbeats carry.
- journal: the journal file. It uses a bounded queue, so a slow disk delays nobody.
- reservations: the process that watches reserved disks (`agent/disk_watch`). It puts `DisksTaken` and
  `DisksReleased` into the event loop's queue.
- disk-trials: when the shared disks of a running service are tried. It runs `hbmgr protect`.
- fences: the fencing devices; a thread and a process for each query. It puts `FenceResult` and
  `FenceLimitFound` into the event loop's queue.
- observer, metrics: which findings were notified; the metrics file. They read the published state.
- open-alarms: the file of notified findings, so that each gets its end after a reboot. It gets them from the
  observer.
- slow-actions: the processes for which a slow action waits. It publishes them.
- catch-up, proven-files: the service files that a peer has missed; the versions under which services ran. It
  uses ssh; files.
- errands: the rare jobs of the event loop, which starts no thread. It uses a queue of jobs.
- halt: exists only during a halt, and orders the stops for which a service's own `systemctl` waits.
- control, and one for each client: the control socket; a client's connection. Its requests go to the event
  loop's queue.
"""
