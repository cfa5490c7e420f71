"""How the resources of a service are started and stopped, in order and with a rollback."""
