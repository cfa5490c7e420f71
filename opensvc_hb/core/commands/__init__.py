"""What the core does with the commands of operators."""
