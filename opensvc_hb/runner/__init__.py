"""The action runner: a process that has the agent imported, and forks workers for actions.

`client` runs in the daemon, `server` in the runner process (`process`), and `worker` in a worker that is
forked from it. `protocol` has what they share. Each imports only from those before it in this order:
`protocol`, `worker`, `server`, `client`.
"""
