"""OpenHA's packet format, for clusters in which a node still runs the C program."""
