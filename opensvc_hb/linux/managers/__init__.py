"""Other managers of this node: systemd, libvirt, dpkg and rpm.

Where to look:

- `unit_graph.py`, `kept_units.py`, `unit_settings.py`: systemd's answers: a unit's dependencies and commands
- `unit_ties.py`: which other units a stop would take along, and which needed units run on each node
- `unit_ends.py`, `unit_causes.py`: whether a unit has failed, or who has stopped it
- `unit_stop.py`: whether a unit's own stop has succeeded; a failure is recorded
"""
