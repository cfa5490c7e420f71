"""The guardian: a small process that ends this node's instances when the daemon does not.

| runs in | modules |
|---|---|
| the daemon | `client` (what the event loop calls), `supervisor` (finds, starts and replaces the guardian) |
| the guardian process | `process`, `loop`, `server`; to act: `measures`, `freezer`, `stops`, `reset` |
| the same, after a kill | `address_removal` |
| the same, to see what is left | `observer`, `service_remains`, `queries` |
| a child of the guardian | `release`, `unmounting` |

After a crash of the daemon, the guardian announces a restart: `crash`. If none follows: `first_copy`.
What they say to each other: `wire`; whether both run from the same files: `installation`.
When an instance must end is decided by `core/model/guardian_schedule.py`.
"""
