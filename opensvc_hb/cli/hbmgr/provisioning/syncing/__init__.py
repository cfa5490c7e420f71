"""What each node does for `hbmgr sync`: the source offers, and each other node compares and installs."""
