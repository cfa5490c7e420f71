"""Gives plain `svcmon` of OpenSVC agent 1.8 a last column `hb`, and says below the table why [hb#N] warns.

The agent still prints its own table: only the ends of its lines are ours. A table with other columns, or
one for which anything here fails, is printed as it is. `resHbOpenHA.py` calls `patch` inside that command.
Runs with Python 2.6, 2.7 or 3.
"""

from __future__ import print_function

import sys

KNOWN_TITLES = "app type topology container | frozen disabled | avail overall".split()


class Column(object):
    """Stands in for `print` in the agent's command."""

    def __init__(self, colorize):
        self.colorize = colorize
        self.is_shown = False  # whether the table is the known one
        self.statuses = None  # by group, those of the service whose rows the agent is about to print

    def follow(self, service):
        """Keep the statuses that the agent computes for a service: a second computation would be as slow."""
        group_status = service.group_status

        def kept_group_status(*args, **kwargs):
            self.statuses = group_status(*args, **kwargs)
            return self.statuses

        service.group_status = kept_group_status

    def print(self, *values, **options):
        """Print a part of the table with our column, and anything else as it is."""
        try:
            if len(values) == 1 and not options:
                values = (self.extended(values[0]),)
        except Exception:  # the agent's table must appear despite any error
            pass
        print(*values, **options)

    def extended(self, text):
        """Return the titles, their rule, or the rows of a service, with our column."""
        if text.split() == KNOWN_TITLES:
            self.is_shown = True
            return text + "| hb"
        if not self.is_shown:
            return text
        if self.statuses is None:
            return text if text.strip(" -+") else text + "+-----"
        rows = text.split("\n")  # the service's row, and one for each guest that has an agent of its own
        cells = [self.colorize(self.statuses["hb"], lpad=0)] + ["-"] * (len(rows) - 1)
        return "\n".join("%s | %s" % pair for pair in zip(rows, cells))


def print_warnings(services, warnings_of):
    """Print each warning once. The column cannot show a dead peer: [hb#N] is up all the same."""
    texts = []
    svcnames_by_text = {}
    for service in sorted(services, key=lambda service: service.svcname):
        for text in warnings_of(service):
            if text not in svcnames_by_text:
                texts.append(text)
            svcnames_by_text.setdefault(text, []).append(service.svcname)
    sys.stdout.flush()
    for text in texts:  # not among the rows, which scripts read
        sys.stderr.write("hb of %s: %s\n" % (", ".join(svcnames_by_text[text]), text))


def patch(command, colorize, warnings_of):
    """Patch the module of the running `svcmon`; raises AttributeError if it is not the known one."""
    print_table = command.svcmon_normal
    print_rows = command.svcmon_normal1
    column = Column(colorize)

    def svcmon_normal(services, options, *args, **kwargs):
        result = print_table(services, options, *args, **kwargs)
        try:
            if column.is_shown and not options.upddb:  # the agent's scheduler runs it with --updatedb
                print_warnings(services, warnings_of)
        except Exception:  # the table is complete without them
            pass
        return result

    def svcmon_normal1(service, *args, **kwargs):
        column.follow(service)
        return print_rows(service, *args, **kwargs)

    command.svcmon_normal = svcmon_normal
    command.svcmon_normal1 = svcmon_normal1
    command.print = column.print
