"""What belongs to a service on this node: its processes, units, containers and data."""
