"""The part of the runner that runs in a worker, and calls the agent."""
