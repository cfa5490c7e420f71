"""A service as it is built from its file, and the checks of that file.

Where to look:

- `mount_points.py`: how a job is kept from reading a service's empty mount point
- `holdings.py`: all that a service holds. The daemon gives that list to the guardian, and reloads if a status
  finds another one
"""
