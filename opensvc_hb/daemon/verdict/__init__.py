"""Would a power cut be survived? The findings of all nodes, and the one verdict that each output shows."""
