"""Functions that read a node's state and change nothing."""
