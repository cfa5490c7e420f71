"""The one kind of thread in the daemon: it survives each error, and shows whether it fails or is late."""
