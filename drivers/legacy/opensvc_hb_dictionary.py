"""The module `svcDict` of OpenSVC agent 1.8, with our keywords.

The agent validates a file before it loads the drivers that the file names, so our driver comes too late for the
edit that adds [hb#N]. `hbmgr agent install` therefore links this file as the package `svcDict`, which Python
prefers to the agent's module of that name. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import os


def run_file(path, namespace):
    with open(path, "rb") as file:
        exec(compile(file.read(), path, "exec", 0, True), namespace)
    return namespace


def load_with_our_keywords(module):
    """Fill this module from the agent's file, and patch the class of its store."""
    package = os.path.dirname(os.path.abspath(__file__))
    run_file(package + ".py", module)
    link = os.path.join(package, "__init__.py")
    if not os.path.exists(link):  # our files are gone, and Python 2 has kept the bytecode
        return
    keywords = run_file(os.path.join(os.path.dirname(os.path.realpath(link)), "opensvc_hb_keywords.py"), {})
    fill_store = module["KeyDict"].__init__

    def fill_with_ours(store, *args, **kwargs):
        fill_store(store, *args, **kwargs)
        keywords["add_keywords"](store, module["Keyword"])

    module["KeyDict"].__init__ = fill_with_ours


load_with_our_keywords(globals())
