"""Mounts and disks."""
