"""hbmgr check and guard: check the configuration, and everything that a takeover needs."""
