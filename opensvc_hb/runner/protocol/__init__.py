"""The messages and files that the daemon, the runner process and its workers share."""
