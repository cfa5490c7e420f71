"""Finds servers that hang, by what the kernel shows. Nothing here sends a packet."""
