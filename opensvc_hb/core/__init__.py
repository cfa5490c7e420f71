"""The pure core: decisions as functions of (state, event, now), without clock, file, socket or thread.

From the bottom to the top; each part imports only from the lines before it:

- `model/`: frozen records
- `queries/`: read the state
- `writers/`: change the records inside an instance
- `rules/`: the decision tables
- `turn.py`: the working copy of one step
- `lease/`: this node's lease, and the claim of a peer's
- `storage/`: reserved and replicated disks
- `peers/`: who is alive
- `lifecycle/`: the daemon starts and stops
- `services/`: start, stop and move
- `commands/`: the orders of operators
- `step.py`: the entry point

`reporting/` explains, and decides nothing.
"""
