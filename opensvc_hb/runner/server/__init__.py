"""The part of the runner that runs in the runner process: queue, workers and deadlines."""
