"""How a daemon starts, stores its state, takes a new configuration, and stops."""
