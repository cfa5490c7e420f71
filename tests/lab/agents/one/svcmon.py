"""A stand-in for svcmon of the OpenSVC agent 1.8, by what it was seen to do.

    svcmon [--verbose] [--updatedb]

It loads the drivers while it builds the services, and then prints the titles, a rule, and each service's rows.
"""

from __future__ import print_function

import glob
import os
import sys

from rcGlobalEnv import Paths

TITLES = "        app type topology container | frozen disabled | avail overall "


class Options(object):
    verbose = "--verbose" in sys.argv
    upddb = "--updatedb" in sys.argv


def svcmon_normal1(service, options):
    status = service.group_status()
    rows = ["%-7s - TST failover - | no no | %s n/a" % (service.svcname, status["avail"])]
    guests = [section for section in service.config if section.startswith("container#")]
    print("\n".join(rows + [" @guest - - - kvm | - - | n/a n/a" for _ in guests]))


def svcmon_normal(services, options):
    print(TITLES + ("| ip hb sync" if options.verbose else ""))
    print("        -----+-----+-----")
    for service in services:
        svcmon_normal1(service, options)


def main():
    import svcmgr

    svcmgr.Service.group_status = svcmgr.Service.document
    names = sorted(os.path.basename(path)[: -len(".conf")] for path in glob.glob(Paths.pathetc + "/*.conf"))
    svcmon_normal([svcmgr.Service(name, svcmgr.Options()) for name in names], Options())


main()
