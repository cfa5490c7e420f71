"""How one service is started, monitored, stopped and moved.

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
