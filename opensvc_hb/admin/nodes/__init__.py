"""How a command reaches each node, also its own: the form of a request, and the one transport."""
