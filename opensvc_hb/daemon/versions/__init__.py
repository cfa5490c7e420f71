"""The versions of the services' files: keeps those that have run, and sends those that a peer has missed."""
