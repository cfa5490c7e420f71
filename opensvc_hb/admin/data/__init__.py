"""How a service's file and its data change together: judge, stop, copy, rename, write."""
