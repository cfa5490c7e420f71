"""The faults of a simulation: what goes wrong, and when."""
