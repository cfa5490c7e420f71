"""What the runner calls: one adapter each for the embedded agent, an installed agent and plain scripts.

`installed_dialect.py` knows where an installed agent has other defaults and aliases.
"""
