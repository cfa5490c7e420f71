"""Powers another node off by the fence devices that hb.conf names.

`device` reads their sections; `agent_metadata` knows the programs that speak to such devices, and their
options; `power` has a node switched off and makes sure of it; `worker` is the process in which the daemon
lets that happen.
"""
