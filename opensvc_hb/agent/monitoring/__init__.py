"""The agent's half of the resource monitor: it checks services for the daemon, and restarts a resource.

Theory of operation
-------------------

The daemon asks for a *round*: the status of all services that are due, each `monitor_interval`. If the kernel
reports the end of a process, a lost link or a failed disk, it asks at once for that service alone. Such an
event decides nothing, and the round finds what has no event.

One worker runs round after round. It keeps each service until its file changes (`service/kept_services`), and
each unit's properties until systemd lists a change (`linux/managers/kept_units`). Within a round, the
services share one reading of the addresses, mounts and processes (`linux/readings`). All of that only
confirms that a resource is as it should be: a failure always comes from a query of its own. A script's
`status` and a `check` run each time, and a probe that can hang has a thread and a time limit.

The drivers' answers form one `ServiceStatus` (`core/model/status`). `background_status` passes it through
the judgements. Each one takes a status, and returns another:

- `stops_by_hand`: a person's stop is an order, and no failure.
- `hung_resources`: a program that the kernel shows stopped or deadlocked is down, whatever its driver says.
- `failing_checks`: a program that fails its check is unknown while its load, or its start, explains that.
- `checks`: the results of the [check#N], which only say where the service should run.

A judgement may call a resource down only because of a fact, and unknown is neither up nor down.

The daemon decodes only a status that has changed, and the core gets only one that changes its records. The
core decides (`core/services/resource_monitor`), and `resource_monitor` here carries out a restart.
"""
