"""`hbmgr support`: the archive for a colleague or a vendor, and what is masked in it."""
