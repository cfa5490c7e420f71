"""What the runner calls: one adapter each for the embedded agent, an installed agent and plain scripts."""
