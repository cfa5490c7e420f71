"""The files and names of this node, for every package."""
