"""Finds servers that accept no client, by what the kernel shows. Nothing here sends a packet."""
