"""Advice for `hbmgr check` and `hbmgr status`. No decision uses it."""
