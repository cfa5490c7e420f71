"""A service as it is built from its file, and the checks of that file."""
