"""The simulated machines, links and disks."""
