"""Writes the `check` of `--app-check` into a new service's file."""

import re
import shlex
import shutil

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.parsing.ini import parse

_CURL = "curl -fsSm 8 -o /dev/null"  # curl gives up before the check's own limit, and says why
_PRINTS_CODE = " -w %{http_code}"
_IS_BELOW_500 = " | grep -q '^[1-4]'"  # a server that asks for a login is alive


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
        line = f"{_CURL}{_PRINTS_CODE} {shlex.quote(line)}{_IS_BELOW_500}"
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
    return set_value(config_text, _last_application(config_text), "check", line)


def has_check(config_text: str, line: str) -> bool:
    return with_check(config_text, line) == config_text


def _last_application(config_text: str) -> str:
    sections = parse(config_text, "", KEYS).sections
    applications = [section for section in sections if section.startswith(("app#", "container#"))]
    if not applications:
        raise WrongInvocation("add --app-check needs an application, such as --unit; --check tests each node")
    return applications[-1]
