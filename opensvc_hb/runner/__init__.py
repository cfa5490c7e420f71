"""The action runner: a process that has the agent imported, and forks workers for actions.

| runs in | modules |
|---|---|
| the daemon | `client` (the monitor calls it), `commands`, `supervisor` (who is owed what), `lifetime` |
| the runner process | `process`, `loop`, `dispatcher`, `workers`, `job` |
| the same: what workers say, and what the daemon hears | `listener`, `output` |
| the same: what is begun, by whom | `waiting`, `worker/notifications`, `server/throttle` |
| a worker, forked from it | `worker`, `action`, `baseline`, `leftovers` |

What they say to each other: `protocol/messages` (daemon and runner), `protocol/worker_messages` (runner and
worker), `protocol/status_codec`. Which actions have begun, if the runner dies: `protocol/inflight_log`. May a
start still begin: `protocol/start_permit`. How what an action left is ended, also by the daemon: `sessions`.
"""
