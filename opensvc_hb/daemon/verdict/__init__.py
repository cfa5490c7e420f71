"""The findings of all nodes, and the one verdict on whether a power cut would be survived."""
