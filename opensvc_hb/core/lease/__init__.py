"""This node's lease, and how this node acquires the lease of a silent peer."""
