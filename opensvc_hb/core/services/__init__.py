"""How one service is started, monitored, stopped and moved.

Theory of operation. Each node decides only for its own instance of a service, and announces that instance's
state in each beat. No node commands another one. A move is a stop here, and a start that the other node
decides by its own rules (`core/rules/table.py`).

    STOPPED --> START_READY --> STARTING --> STARTED --> STOPPING --> STOPPED
                                    |                        |
                                    +--> START_FAILED        +--> STOP_FAILED

1. A node that should run the service offers that, as START_READY. The offer becomes a start when each other
   node has acknowledged it as a stopped node, or is proven dead (`negotiation`, `start_order`).
2. The end of an action sets the next state (`action_results`). STOPPED permits the peers to start, so it
   needs the proof that nothing is active here. A failed start's resources are stopped (`failed_start`).
3. While the service is STARTED, a dead resource is restarted, or the service moves (`resource_monitor`).
4. A planned move stops the service, and gives one node the first chance (`switchover`, `remote_switch`).

An operator's `on`, `off` or `hold` is a target that all nodes learn, and obey by freezes (`target_sync`).
If two nodes run the service after all, both compute the same order, and the lower one stops (`split_brain`).

These modules choose where a service runs:

- `core/queries/takeover_candidates.py`: which nodes are excluded
- `core/queries/groups.py`: which services move together
- `core/queries/ranking.py`: which node is the best for a group; every start and every move asks here
- `checks.py`: whether the checks have run again before a move
- `placement.py`: whether a running service should move. A further reason is one more planner in its list
- `core/queries/newest_data.py`: which node ran a service with copies last
- `copy_gaps.py`: since when a spare node has had no copy
- `core/storage/good_copy.py`: whether only one node has a good replica
- `core/rules/related.py`: whether a start must wait for another service
"""
