"""The commands about a service: `add`, `remove`, `move-data`, `mount`, `unmount` and `drill`."""
