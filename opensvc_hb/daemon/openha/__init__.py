"""Coexistence with OpenHA: its programs on this node, and the state files that its scripts read."""
