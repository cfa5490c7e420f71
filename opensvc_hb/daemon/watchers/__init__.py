"""Threads that each watch one thing and report to the event loop."""
