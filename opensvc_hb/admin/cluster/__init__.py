"""`hbmgr setup`: from two nodes with the package to a cluster that runs, and a further node."""
