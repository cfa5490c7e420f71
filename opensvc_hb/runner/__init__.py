"""The action runner: a process that has the agent imported, and forks workers for actions.

| runs in | modules |
|---|---|
| the daemon | `client` (the monitor calls it), `commands`, `supervisor` (who is owed what), `lifetime` |
| the runner process | `process`, `loop`, `dispatcher`, `workers`, `job` |
| the same: what workers say, and what the daemon hears | `listener`, `output` |
| the same: what is begun, by whom | `waiting`, `notices`, `pace` |
| a worker, forked from it | `worker`, `action`, `baseline`, `leftovers` |

What they say to each other: `wire` (daemon and runner), `orders` (runner and worker), `monitoring_wire`.
Which actions have begun, if the runner dies: `begun_log`. May a start still begin: `start_permit`.
How what an action left is ended, also by the daemon: `sessions`.
"""
