"""hbmgr web: the state of the cluster as a page in a browser. With `--buttons` it gives a few orders."""
