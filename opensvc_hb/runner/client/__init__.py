"""The part of the runner that runs in the daemon."""
