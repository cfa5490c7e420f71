"""Explanations for `hbmgr events` and `hbmgr check`. No decision uses them."""
