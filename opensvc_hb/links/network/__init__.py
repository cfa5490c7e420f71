"""Links over UDP: multicast and unicast."""
