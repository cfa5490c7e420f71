"""A deterministic world of nodes and links around the unchanged core.

From the bottom to the top; each part imports only from the lines before it:

- `cluster/`: machines, links and disks
- `scenarios/`: faults
- `invariants/`: what must hold
- `trial.py`: one cluster with its faults
- `campaign.py`: many trials
"""
