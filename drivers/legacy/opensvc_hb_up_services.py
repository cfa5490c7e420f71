"""`allupservices` for agent 1.8, which has dropped that command: SVCMGR ACTION, on each service that is up here.

The agent's `--status up` would skip a service whose heartbeat or copies warn. Runs with Python 2.6, 2.7 or 3.
"""

import json
import os
import subprocess
import sys


def main(svcmgr, words):
    if not words:
        sys.exit("usage: allupservices ACTION [OPTION...], as for svcmgr")
    query = subprocess.Popen([svcmgr, "print", "status", "--format", "json", "--refresh"], stdout=subprocess.PIPE)
    output = query.communicate()[0].decode("utf-8", "replace")
    try:
        statuses = json.loads(output[output.index("{") :])
    except ValueError:
        sys.exit("allupservices: the agent tells the status of no service: run svcmgr print status")
    names = sorted(name for name, status in statuses.items() if status.get("avail") == "up")
    if names:
        os.execv(svcmgr, [svcmgr, "-s", ",".join(names)] + words)
    sys.stderr.write("no service is up here\n")


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
