"""Commands of hbmgr that need no folder of their own. A new command goes here."""
