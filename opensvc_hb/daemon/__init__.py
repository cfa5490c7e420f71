"""The shell around the core: threads, timers, store, journal, action runner, control socket.

From the bottom to the top; each part imports only from the lines before it:

- `inbox.py`: the event loop's queue
- `workers/`: supervised threads
- `access/`: rights
- `store/`, `journal/`, `alarms/`, `advice/`: what is kept, and what an operator should know
- `verdict/`, `watchers/`: the findings of all nodes, and threads that report
- `configuration/`: the files in force
- `control/`: the socket
- `notifications/`: events for programs
- `incidents/`: the messages to a person
- `observer.py`: passes events and findings to these two
- `openha/`: coexistence with OpenHA
- `process/`: lock, signals and priority
- `clients/`: resets connections
- `versions/`: the versions of services' files
- `executor.py`: carries out the core's effects
- `event_loop.py`: calls the core
- `components.py`: builds the parts
- `main.py`: the entry point
"""
