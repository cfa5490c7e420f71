"""The commands: hbmgr, svcmgr, svcmon. Unless a module says otherwise, it runs in a command's main thread."""
