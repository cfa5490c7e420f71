"""Which OpenSVC agent is installed on this node, and who drives its services?

A node may have an agent of its own: 1.5 to 1.8, which OpenHA used to drive, or 2.1. Then that one starts and
stops the services, and the agent of this package, the *embedded* one, touches nothing. `agent` in hb.conf can
say otherwise.

Looks at files by name and runs nothing, so that every command can ask. Agents are told apart by what lies in
their tree: the file with the version is made by their packages, and missing in a checkout.
"""

from __future__ import annotations

import enum
import re
from pathlib import Path
from typing import NamedTuple, Optional, Tuple

from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.files import replace_file
from opensvc_hb.ini import read
from opensvc_hb.paths import Root
from opensvc_hb.values import Kind, meant

# The directories where an agent may be installed; the first is that of the distributions' packages.
TREES = ("usr/share/opensvc", "opt/opensvc")
# The suffix of a file next to the node's flag. Our hook creates it if agent 2.1, not a person, froze the
# node.
BY_ITSELF = ".by-itself"
# The wording for an agent that did not answer in time, and may still start services.
SLOW = "needs more than"
AT_ONCE_S = 5.0  # agent 2.1 sets its flag this soon after our hook's; a later flag is an operator's
# In `var/lib`: the installed agent that drove the services last. Its removal does not permit another
# agent to act on services that it may have left running.
LAST = "hb.agent"
_VERSION = re.compile(r"^version\s*=\s*[\"']([\w.+~-]+)", re.MULTILINE)


class Family(enum.Enum):
    """Agents that are driven alike."""

    ONE = "1.5 to 1.8"
    TWO = "2.1"
    OTHER = "other"  # an unknown agent: it and its services are left alone


class Driver(enum.Enum):
    """Who starts and stops the services of this node: the keyword `agent` of hb.conf, but for AUTO."""

    INSTALLED = "installed"
    EMBEDDED = "embedded"
    NONE = "none"  # no agent: only script-driven services exist


AUTO = "auto"  # in hb.conf: the installed agent if there is one, else the embedded one


class InstalledAgent(NamedTuple):
    """An agent that is installed here."""

    family: Family
    name: str  # for people: `OpenSVC agent 1.8`
    tree: Path  # its installation directory
    # the directories of its services' files, and of its own state
    etc: Path
    var: Path
    library: Path  # the directory of its modules, where it looks for drivers
    command: Path  # its command for services

    @property
    def actions_max(self) -> int:
        """The limit on parallel actions; with more, the agent wrongly reported addresses as in use."""
        return 2 if self.family is Family.TWO else 4

    @property
    def shows_pictures(self) -> bool:
        """Tell whether the agent's own daemon shows a cached status of a service."""
        return self.family is Family.TWO

    @property
    def node_flag(self) -> Path:
        """The flag file that exists while the whole node is frozen."""
        return self.var / ("node/frozen" if self.family is Family.TWO else "FROZEN")

    @property
    def is_node_frozen(self) -> bool:
        """Tell whether an operator froze the node; a freeze by agent 2.1 itself does not count."""
        flag = self.node_flag
        try:
            made_at = flag.stat().st_mtime
            return not 0 <= made_at - flag.with_name(f"{flag.name}{BY_ITSELF}").stat().st_mtime < AT_ONCE_S
        except FileNotFoundError:
            return flag.exists()

    def service_flag(self, svcname: str) -> Path:
        """Return the flag file that exists while a service is frozen."""
        if self.family is Family.TWO:
            return self._var_of(svcname) / "frozen"
        return self.var / f"FROZEN.{svcname}"

    def _var_of(self, svcname: str) -> Path:
        name, _, namespace = svcname.partition("@")
        return (self.var / "namespaces" / namespace if namespace else self.var) / "svc" / name

    def is_frozen(self, svcname: str) -> bool:
        """Tell whether an operator froze the service or the node, so that the agent refuses to act."""
        return self.service_flag(svcname).exists() or self.is_node_frozen

    def action_lock(self, svcname: str) -> Path:
        """Return the lock file that the agent holds during an action on a service."""
        if self.family is Family.TWO:
            return self._var_of(svcname) / "lock.generic"
        return self.var / "lock" / svcname


class Choice(NamedTuple):
    """Who drives the services of this node."""

    driver: Driver
    # the installed agent, even if it does not drive the services; None if there is none
    agent: Optional[InstalledAgent]
    why: str  # the reason for the choice, one sentence for people
    is_gone: bool = False  # the agent that drove the services was removed

    @property
    def driving(self) -> Optional[InstalledAgent]:
        """The installed agent if it starts and stops the services; otherwise None."""
        return self.agent if self.driver is Driver.INSTALLED else None


def path_of(svcname: str, kind: str = "svc") -> str:
    """Return the name of an object for agent 2.1: `web@test` is `test/svc/web`."""
    name, _, namespace = svcname.partition("@")
    return f"{namespace}/{kind}/{name}" if namespace else name if kind == "svc" else f"{kind}/{name}"


def find_agent(top: Path) -> Optional[InstalledAgent]:
    """Return the agent that is installed below a root directory, None for none."""
    for place in TREES:
        tree = top / place
        found = _family_of(tree)
        if found is None:
            continue
        family, library, version = found
        is_shared = place == TREES[0]
        name = "om" if family is Family.TWO else "svcmgr"
        own = tree / "bin" / name
        return InstalledAgent(
            family,
            f"OpenSVC agent {version}",
            tree,
            top / "etc/opensvc" if is_shared else tree / "etc",
            top / "var/lib/opensvc" if is_shared else tree / "var",
            library,
            own if own.exists() else top / "usr/bin" / name,
        )
    return _version_three(top)


def _family_of(tree: Path) -> Optional[Tuple[Family, Path, str]]:
    """Return the family, library directory and version of the agent installed in `tree`; else None."""
    library, later = tree / "lib", tree / "opensvc"
    if (later / "core/objects/svc.py").exists():
        version = _version_in(later / "utilities/version/version.py") or "2.1"
        known = version.partition("-")[0] == "2.1"
        return (Family.TWO if known else Family.OTHER), later, version
    if (library / "osvcd.py").exists():
        return Family.OTHER, library, _version_in(library / "version.py") or "1.9 or 2.0"
    if (library / "resHb.py").exists():
        guess = "1.8" if (library / "svcmgr.py").exists() else "1.5 to 1.7"
        return Family.ONE, library, _version_in(library / "version.py") or guess
    return None


def _version_three(top: Path) -> Optional[InstalledAgent]:
    """Return agent 3 if its programs `om` and `ox` are installed; it has no directory of its own."""
    om, ox = (top / "usr/bin" / name for name in ("om", "ox"))
    if not om.exists() or not ox.exists():
        return None
    etc, var = top / "etc/opensvc", top / "var/lib/opensvc"
    return InstalledAgent(Family.OTHER, "OpenSVC agent 3", top / "usr", etc, var, top / "usr/lib", om)


def _version_in(path: Path) -> str:
    try:
        found = _VERSION.search(path.read_text(encoding="utf-8", errors="replace"))
    except OSError:
        return ""
    return found.group(1) if found else ""


def choose(root: Root) -> Choice:
    """Return which agent drives the services of this node."""
    # Errors in hb.conf are reported elsewhere; here an invalid file counts as empty.
    agent = find_agent(root.top)
    word = _configured(root)
    if word in (Driver.EMBEDDED.value, Driver.NONE.value):
        return Choice(Driver(word), agent, f"hb.conf says agent = {word}")
    if agent is None:
        last = last_driver(root)
        if last:
            why = f"the {last} drove its services and is gone: install it again, or set `agent` in hb.conf"
            return Choice(Driver.NONE, None, why, is_gone=True)
        if word == Driver.INSTALLED.value:
            return Choice(Driver.NONE, None, "hb.conf says agent = installed, and there is none")
        return Choice(Driver.EMBEDDED, None, "no OpenSVC agent is installed")
    if agent.family is Family.OTHER:
        why = f"{agent.name} cannot be driven from here: services of scripts alone can call it"
        return Choice(Driver.NONE, agent, why)
    return Choice(Driver.INSTALLED, agent, f"{agent.name} is installed in {agent.tree}")


def remember(root: Root, choice: Choice) -> None:
    """Record which installed agent drives the services, to detect its removal; raises WriteError."""
    name = choice.driving.name if choice.driving is not None else ""
    if name != last_driver(root) and not choice.is_gone:
        replace_file(root.var / LAST, f"{name}\n".encode(), 0o644)


def last_driver(root: Root) -> str:
    """Return the name of the installed agent that drove the services last, "" for none."""
    try:
        return (root.var / LAST).read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError):
        return ""


def _configured(root: Root) -> str:
    """Return the last value of `agent` in hb.conf and conf.d."""
    word = AUTO
    for path in (root.hb / "hb.conf", *sorted((root.hb / "conf.d").glob("*.conf"))):
        try:
            entry = read(path).own("hb", "agent")
        except (ConfigurationError, ConfigurationErrors):
            continue
        word = meant(entry.value, Kind.WORD).text.lower() if entry is not None else word
    return word
