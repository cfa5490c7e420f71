"""A stand-in for `om` of the OpenSVC agent 2.1, by what it was seen to do.

    om SVC [--local] [--rid RID] [--waitlock S] ACTION
    om mon

Actions: start, stop, switch, restart, freeze, thaw, print status [--format json] [--refresh]. A person's start or
stop, one without --local, is carried out here as well: there is no other node of its own that it could ask.
"""

import os
import sys

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))

from core.objects.svc import Svc  # found by the line above


def main():
    options, words = {}, []
    given = iter(sys.argv[1:])
    for word in given:
        if word in ("--local", "--refresh"):
            options[word[2:]] = True
        elif word.startswith("--"):
            options[word[2:]] = next(given)
        else:
            words.append(word)
    if words[0] == "daemon":
        return 0  # nothing here is left to it
    if words[0] == "mon":
        from commands import svcmon

        names = [name[: -len(".conf")] for name in os.listdir("/etc/opensvc") if name.endswith(".conf")]
        return svcmon.main({name: list(Svc(name, {}).cd) for name in names})
    return Svc(words[0], options).action("_".join(words[1:]))


sys.exit(main())
