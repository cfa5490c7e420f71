"""Checks of services in the background, and their cached results."""
