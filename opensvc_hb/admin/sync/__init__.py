"""`hbmgr sync`: the source offers what a service uses, and each other node compares and installs."""
