"""What one node has, whatever the kind of application: programs, units, disks, addresses and services."""
