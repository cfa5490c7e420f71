"""The status of a service: its resources are probed, and the results are summed up and printed."""
