"""The commands: hbmgr, svcmgr, svcmon. Unless a module says otherwise, it runs in a command's main thread.

The modules `svcmgr` and `hbmgr` keep their names, because they are run by `python -m`: the first by the
guardian of an older release during an upgrade, and the second by units and scripts.
"""
