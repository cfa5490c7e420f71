"""Mounts and disks.

`disks.py` tells by sysfs what a device is: its kind, ID, layers and paths. `last_disks.py` tells whether it
is the disk of the last run.
"""
