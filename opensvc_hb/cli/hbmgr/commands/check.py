"""hbmgr check and hbmgr config check: print what `check_files` finds."""

from __future__ import annotations

import argparse
import sys

from opensvc_hb.cli.hbmgr.arguments import Command, add_flag
from opensvc_hb.cli.hbmgr.asking import print_json, print_text
from opensvc_hb.cli.hbmgr.check.command import CheckFindings, check_files
from opensvc_hb.cli.hbmgr.check.verdict import detail_lines, verdict_lines
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.parsing.printable import sanitize


def _run_check(options: argparse.Namespace, node_root: Root) -> ExitCode:
    """Run `check`, or `config check`, which leaves this machine out."""
    result = check_files(node_root, node_name(), check_machine=options.command == "check")
    return _show_check(options, result, "hbmgr check" if options.command == "check" else "hbmgr config check")


def _show_check(options: argparse.Namespace, report: CheckFindings, command: str) -> ExitCode:
    errors = [*report.errors, *report.obstacles]
    exit_code = ExitCode.CONFIGURATION if report.errors else ExitCode.FAILED if errors else ExitCode.DONE
    if options.format == "json":
        document = {"ok": not errors, "errors": errors, "notes": report.notes, "warnings": report.warnings}
        if report.verdict is not None:
            document["verdict"] = report.verdict
        print_json({**document, **({} if report.forecast is None else {"grade": report.forecast.as_json()})})
        return exit_code
    for line in verdict_lines(report):
        print_text(sanitize(line), sys.stdout)
    for line in errors:
        print_text(sanitize(line), sys.stderr)
    for line in detail_lines(report, command, options.all):
        print_text(sanitize(line), sys.stdout)
    return exit_code


def _add_check_options(parser: argparse.ArgumentParser) -> None:
    add_flag(parser, "--all", "notes, too, and what would happen in a failure")


def _add_config_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("what", choices=("check",))
    _add_check_options(parser)


COMMANDS = {
    "check": Command(_run_check, _add_check_options, needs_cluster=True),
    "config": Command(_run_check, _add_config_options),
}
