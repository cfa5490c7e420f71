"""The threads that send and receive heartbeats, one for each link."""
