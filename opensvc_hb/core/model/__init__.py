"""The core's frozen records: what a node knows, the events it receives, the effects it orders."""
