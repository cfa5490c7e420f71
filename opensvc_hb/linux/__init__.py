"""What the operating system offers: processes, mounts, interfaces, priority, scopes; for everyone.

From the bottom to the top; each part imports only from the lines before it:

- small tools
- `process/`
- `network/`, `storage/`, `managers/`
- `containers/`
- `tracking/`, `hangs/`: what belongs to a service, and which server hangs
"""
