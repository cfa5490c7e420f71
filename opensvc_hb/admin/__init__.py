"""What the commands that change a cluster do. It never prints, reads a terminal, or sees argparse.

From the bottom to the top; each part imports only from the lines before it:

- `nodes/`: requests, their transport and its logins
- `session.py`: the nodes and the operator of one command
- `host/`: what one node has
- `plan.py`: steps that are shown, run and undone
- `change.py`: a service's old and new file
- `ports.py`: the steps in a firewall
- `kinds/`: the kinds of applications and disks
- `data/`: judge, stop, copy, rename, write
- `sync/`: the command `hbmgr sync`
- `cluster/`: the command `hbmgr setup`
- `services/`: the commands about a service
- `requests.py`: the table of all requests
"""
