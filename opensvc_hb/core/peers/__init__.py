"""Which peers are alive, which are powered off, and whether a start is still permitted."""
