"""Tools of the agent that know no resource: log, lock, progress, ssh, parallel probes."""
