"""How does a new service's file notice an application that hangs? `--app-check`, and the plan's notes."""

from __future__ import annotations

import re
import shlex
import shutil
from typing import Iterator

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.config.tags import INDEPENDENT_TAG
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.linux.hangs.record import RESTART_TAG
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.parsing.ini import parse

_CURL = "curl -fsSm 8 -o /dev/null"  # curl gives up before the check's own limit, and says why


def is_url(text: str) -> bool:
    return re.match(r"\w+://", text) is not None


def command_line(url_or_command: str) -> str:
    """Return the value of `check`, which names its program by the whole path."""
    line = url_or_command.strip()
    if is_url(line):
        if not re.fullmatch(r"https?://[^\s/]\S*", line):
            raise WrongInvocation(f"add --app-check {line}: write http://HOST/, https://HOST/, or a command")
        if re.match(r"https?://[^/?#]*@", line):
            raise WrongInvocation(
                "add --app-check: each user could read this URL's password in the service's file: put it "
                f"into a file for root on each node, and write '{_CURL} --netrc-file FILE URL'"
            )
        line = f"{_CURL} {shlex.quote(line)}"
    if not line:
        raise WrongInvocation("add --app-check is empty: write a URL or a command")
    if line.startswith(("/", "'/", '"/')):  # each node looks for the program; it may be on the service's disk
        return line
    program, blank, arguments = line.partition(" ")
    path = None if "/" in program else shutil.which(program, path=SYSTEM_PATH)
    if path is None:
        remedy = "install it on each node, or write a whole path or a URL"
        raise WrongInvocation(f"add --app-check: this node has no program {program}: {remedy}")
    return f"{path}{blank}{arguments}"


def with_check(config_text: str, line: str) -> str:
    """Give the check to the last application; an earlier one is checked before the later ones run."""
    sections = parse(config_text, "", KEYS).sections
    applications = [section for section in sections if section.startswith(("app#", "container#"))]
    if not applications:
        raise WrongInvocation("add --app-check needs an application, such as --unit; --check tests each node")
    return set_value(config_text, applications[-1], "check", line)


def restart_notes(config_text: str) -> Iterator[str]:
    """Explain each line that restarts an application which still runs."""
    file = parse(config_text, "", KEYS)
    has_stacks = False
    for section in file.sections:
        tags = file.own(section, "tags")
        words = [] if tags is None else tags.value.split()
        if RESTART_TAG in words and INDEPENDENT_TAG in words:
            has_stacks = True
        elif RESTART_TAG in words:
            effect = f"if {section} hangs while clients wait, it is restarted"
            yield f"{RESTART_TAG}: {effect}; for only an alarm: --kw {section}.tags="
    if has_stacks:
        remedy = f"--kw container#NAME.tags={INDEPENDENT_TAG}"
        yield f"{RESTART_TAG}: a stack that hangs or is unhealthy is restarted; for only an alarm: {remedy}"
