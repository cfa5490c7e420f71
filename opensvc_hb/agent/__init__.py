"""The embedded agent: service configuration, status and actions.

From the bottom to the top; each part imports only from the lines before it:

- `config/`: the syntax of a service's file
- `support/`: log, lock and ssh
- `resource.py`: the interface of drivers
- `drivers.py`: finds the drivers
- `service/`: a service, built and checked
- `actions/`, `status/`: start, stop and probe the resources
- `monitoring/`, `sync/`: checks in the background, and copies
- `adapters/`: what the runner calls
"""
