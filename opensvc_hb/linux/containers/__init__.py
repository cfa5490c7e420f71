"""Container engines: docker, podman and compose.

Where to look:

- `clients.py`, `docker_engine.py`: the calls of the programs docker and podman; docker's socket
- `socket_activation.py`: whether a query on that socket would undo `systemctl stop docker`
- `podman_engine.py`, `guests.py`: podman in the terms of that socket; containers in another one's namespaces
- `commands.py`, `unit_project.py`, `declared.py`: the containers of a command: by its options, by compose's
  answer, by the engines
- `stack_survey.py`, `stack.py`: what a compose project consists of; each node keeps that description, which
  the comparison carries
- `stack_networks.py`, `deployments.py`: which networks a start makes first; whether somebody is deploying the
  project
- `stack_ties.py`, `agent/service/parted_stacks.py`: which compose projects share a network or a volume,
  and whether a move would part them
- `node_engine.py`, `stored_containers.py`: for docker as a whole: its units, directories and containers, by
  its files, so also while it is down
- `engine_files.py`, `direct_stop.py`: which containers docker and podman have by their files, and how signals
  end them without the engine
- `private_engine.py`: which processes an installed agent's own docker engine has, by /proc
- `quadlet.py`: how a Quadlet unit starts after it was killed
"""
