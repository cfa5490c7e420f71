"""The formats of heartbeats, slots and the lease block, as bytes."""
