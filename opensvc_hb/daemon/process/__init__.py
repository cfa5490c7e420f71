"""The daemon as a process: its lock, signals, logging, priority, and its relation to systemd."""
