"""Starting, limiting, talking to and terminating processes."""
