"""Resolves a service's file for one node.

The file as it is written has scopes (`mnt@n2`), references (`{svcname}`, `{env.base}`, `{fs#1.mnt}`), quotes
and comments behind values. `ResolvedConfig` is the one way to the text that holds on a node.

References are the later agents'. One that cannot be put in is refused, but for commands and free text, in
which braces have meanings of their own. A variable of the process's environment never counts. Pure.
"""

import functools
import re
from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.agent.config.keywords import PROSE, Keyword, node_list, value_kind_of
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry
from opensvc_hb.parsing.values import SIMPLE, Kind, Parsed, parse_value, value_error

# Scopes that name a group of nodes (`mnt@drpnodes`).
SCOPE_GROUPS = ("nodes", "drpnodes", "encapnodes", "flex_primary")
ENV_SECTION = "env"  # the section of user-defined variables, for references

ALL_NODES = ("*", "{clusternodes}")  # values of `nodes` that mean every node of the cluster

_REFERENCE = re.compile(r"\{(?P<name>#?[A-Za-z_][\w#.-]*)(\[(?P<item>\d+)\])?\}")
_MAX_NESTING = 10
_EXPANDED_CHARS_MAX = 4096  # a value that references expand beyond this length is taken to be recursive
# The most characters that the references of one file may expand to, nested ones included: about a second's
# work. A validation reads the file for each node, so more than two nodes share twice that amount.
_FILE_EXPANSION_CHARS_MAX = 2 << 20
_REFERENCE_COST = 100  # the characters that each reference is charged against the budget above
NODES_MAX = 128  # in `nodes` and `drpnodes` together
# The most characters that a validation may read: for each node, each section with all that it inherits.
READ_CHARS_MAX = 16 << 20
_LINE_COST = 100  # the characters that each header and keyword is charged against that limit
MAX_VALUE_CHARS = 128 << 10  # the longest argument that the kernel gives a program: execve(2)
_TOO_LONG_TEXT = f"is longer than {MAX_VALUE_CHARS >> 10} KiB, which no program takes"


class UnresolvedError(ValueError):
    """A reference cannot be resolved; the text is for the operator."""


class _NamedReferenceError(UnresolvedError):
    """The text already names the reference that is at fault."""


class TooManyReferencesError(ValueError):
    """There are so many nested references that the file would take minutes to read."""


class Location(NamedTuple):
    """The place of a value in a file; `where` has its section, and its key as it is written."""

    path: str
    line: int
    where: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.where}"

    def error(self, problem: str) -> ConfigurationError:
        return ConfigurationError(self.path, self.line, self.where, problem)


class ResolvedConfig:
    """A service's file as one node reads it; `cluster_nodes` are () without a cluster."""

    def __init__(
        self, file: Configuration, svcname: str, node: str, cluster_nodes: Sequence[str] = ()
    ) -> None:
        self.file = file
        self.svcname = svcname
        self.node = node
        self.cluster_nodes = tuple(cluster_nodes)
        self._expanded_chars = 0

    @functools.cached_property
    def nodes(self) -> tuple[str, ...]:
        """The nodes that may run the service, the primary first.

        Without the keyword, this is only the local node, as with the agents. A heartbeat service defaults to
        all cluster nodes instead, or each node would consider itself the only one.
        """
        nodes_text = self.file.value(DEFAULT, "nodes")
        if nodes_text is None:
            has_heartbeat = any(section.partition("#")[0] == "hb" for section in self.file.sections)
            return self.cluster_nodes if has_heartbeat and self.cluster_nodes else (self.node,)
        return self._node_list("nodes")

    @functools.cached_property
    def drpnodes(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys((*self._node_list("drpnode"), *self._node_list("drpnodes"))))

    @functools.cached_property
    def encapnodes(self) -> tuple[str, ...]:
        return self._node_list("encapnodes")

    @functools.cached_property
    def scopes(self) -> tuple[str, ...]:
        """Return the scopes `key@...` that apply here, the most specific first."""
        return scopes_of(self.node, self.nodes, self.drpnodes, self.encapnodes)

    def _node_list(self, keyword: str) -> tuple[str, ...]:
        """Return a node list; its references are resolved without scopes, which depend on the lists."""
        config_entry = self.file.own(DEFAULT, keyword)
        if config_entry is None:
            return ()
        if config_entry.value.strip().strip("\"'") in ALL_NODES:
            return self.cluster_nodes or (self.node,)
        try:
            return node_list(self._expand_references(config_entry.value, DEFAULT, Kind.NODES, (), 0))
        except (UnresolvedError, TooManyReferencesError):
            return ()  # the validation of [DEFAULT] reports this error

    def require_bounded(self) -> None:
        """Refuse a file whose nodes, sections and inherited values multiply to minutes of work."""
        node_count = len(self.nodes) + len(self.drpnodes)
        if node_count > NODES_MAX:
            problem = f"nodes and drpnodes name {node_count} nodes: at most {NODES_MAX} are allowed"
            raise ConfigurationError(self.file.path, self.file.section_lines[DEFAULT], DEFAULT, problem)
        read_chars = 0
        for section in self.file.sections:
            read_chars += _LINE_COST
            for entry in self.file.entries(section):
                readers = len(self.file.sections) if section == DEFAULT else 1
                read_chars += _LINE_COST + readers * len(entry.value)
        if node_count * read_chars > READ_CHARS_MAX:
            problem = f"is too large with {len(self.file.sections)} sections for {node_count} nodes"
            raise ConfigurationError(
                self.file.path, 0, "", f"{problem}: split the service, or shorten [DEFAULT]"
            )

    def value(self, section: str, keyword: Keyword) -> str | None:
        """Return a keyword's text on this node, None if unset; raises ValueError if it is invalid."""
        config_entry = self.entry(section, keyword)
        return None if config_entry is None else self.text(config_entry, keyword).text

    def entry(self, section: str, keyword: Keyword) -> Entry | None:
        """Return the entry for a keyword or its aliases; the section's own entry overrides [DEFAULT]."""
        scopes = self.scopes if keyword.scopable else ()
        if not keyword.aliases:
            return self.file.lookup(section, keyword.name, scopes)
        names = (keyword.name, *keyword.aliases)
        entries = [entry for entry in (self.file.lookup(section, name, scopes) for name in names) if entry]
        return min(entries, key=lambda entry: entry.section != section, default=None)

    def locate(self, section: str, keyword: str) -> Location:
        """Return the line of a keyword that holds on this node, or else the header of its section."""
        entry = self.file.lookup(section, keyword, self.scopes)
        if entry is None:
            return Location(self.file.path, self.file.section_lines.get(section, 0), f"{section}.{keyword}")
        return self.location_of(entry)

    def location_of(self, entry: Entry) -> Location:
        return Location(self.file.path, entry.line, f"{entry.section}.{entry.key}")

    def text(self, entry: Entry, keyword: Keyword) -> Parsed:
        """Resolve an entry on this node; raises ValueError, or UnresolvedError for a bad reference."""
        if SIMPLE.match(entry.value) and not entry.value.startswith("-"):
            return Parsed(entry.value)
        if len(entry.value) > MAX_VALUE_CHARS:
            raise ValueError(_TOO_LONG_TEXT)
        value_kind = value_kind_of(keyword)
        parsed = parse_value(entry.value, value_kind)
        text = parsed.text
        if keyword.name == "nodes" and text in ALL_NODES:
            return Parsed(" ".join(self.nodes))
        if "{" in text or "$(" in text:
            text = self._expand_references(text, entry.section, value_kind, self.scopes, 0)
            if len(text) > MAX_VALUE_CHARS:
                raise ValueError(_TOO_LONG_TEXT)
        error_text = value_error(text, value_kind, parsed.is_quoted) or _leading_dash_error(text, value_kind)
        if error_text:
            raise ValueError(error_text)
        return parsed._replace(text=text)

    def _expand_references(
        self, text: str, section: str, value_kind: Kind | None, scopes: tuple[str, ...], nesting_depth: int
    ) -> str:
        is_free_text = value_kind in (Kind.COMMAND, Kind.CALL, Kind.TEXT, None)

        def substitute(match: re.Match[str]) -> str:
            if not is_free_text and text.endswith("$", 0, match.start()):
                raise _NamedReferenceError(f"${match[0]} is written without $ here: {match[0]}")
            try:
                value = self._resolve_reference(match["name"], section, value_kind, scopes, nesting_depth)
                if match["item"] is None:
                    return value
                return value.split()[int(match["item"])]
            except (UnresolvedError, IndexError) as error:
                if is_free_text:
                    return match[0]  # keep the braces: they may belong to a shell, awk or a template
                if isinstance(error, _NamedReferenceError):
                    raise
                reason = str(error) if isinstance(error, UnresolvedError) else "has no such item"
                raise _NamedReferenceError(f"{match[0]} {reason}") from None

        text = _REFERENCE.sub(substitute, text)
        if len(text) > _EXPANDED_CHARS_MAX and nesting_depth:
            raise UnresolvedError("refers to itself")
        if is_free_text or "$(" not in text:
            return text
        from opensvc_hb.agent.config.arithmetic import expand_arithmetic

        return expand_arithmetic(text)

    def _resolve_reference(
        self, name: str, section: str, kind: Kind | None, scopes: tuple[str, ...], nesting_depth: int
    ) -> str:
        if nesting_depth >= _MAX_NESTING:
            raise UnresolvedError(f"refers to itself, or to words in words, more than {_MAX_NESTING} deep")
        ref_section, _, key = name.rpartition(".")
        wants_count = (key if ref_section else name).startswith("#")
        key = key.lstrip("#") if wants_count else key
        if not ref_section:
            builtin_text = self._builtin_value(key)
            if builtin_text is not None:
                self._charge(builtin_text, scopes)
                return str(len(builtin_text.split())) if wants_count else builtin_text
        sections = (ref_section,) if ref_section else (DEFAULT, section)
        entries = (self.file.lookup(section_name, key.lower(), scopes) for section_name in sections)
        conf_entry = next(filter(None, entries), None)
        if ref_section and ref_section not in self.file.sections:
            raise UnresolvedError(f"cannot be put in: there is no section [{ref_section}]")
        if conf_entry is None or (ref_section == ENV_SECTION and conf_entry.section != ENV_SECTION):
            section_label = f"[{ref_section}]" if ref_section else f"[{DEFAULT}]"
            raise UnresolvedError(f"cannot be put in: {section_label} has no keyword '{key}'")
        self._charge(conf_entry.value, scopes)
        value_kind = kind if conf_entry.section == ENV_SECTION or conf_entry.keyword in PROSE else Kind.WORD
        if conf_entry.keyword in ("nodes", "drpnodes", "encapnodes"):
            value_kind = Kind.NODES
        raw_text = parse_value(conf_entry.value, value_kind).text
        value = self._expand_references(raw_text, conf_entry.section, value_kind, scopes, nesting_depth + 1)
        return str(len(value.split())) if wants_count else value

    def _charge(self, text: str, scopes: tuple[str, ...]) -> None:
        """Count a reference against the file's budget. Without `scopes`, the nodes are not known yet."""
        node_pairs = max(1, (len(self.nodes) + len(self.drpnodes)) // 2) if scopes else 1
        self._expanded_chars += node_pairs * (_REFERENCE_COST + len(text))
        if self._expanded_chars > _FILE_EXPANSION_CHARS_MAX:
            raise TooManyReferencesError("this file has too many references to references")

    def _builtin_value(self, name: str) -> str | None:
        builtin_values = {
            "svcname": self.svcname.partition("@")[0],
            "short_svcname": self.svcname.partition("@")[0].partition(".")[0],
            "nodename": self.node,
            "short_nodename": self.node.partition(".")[0],
            "clusternodes": " ".join(self.cluster_nodes or (self.node,)),
            "svcmgr": "svcmgr",
            "nodemgr": "nodemgr",
        }
        return builtin_values.get(name.lower())


_NAME_KINDS = (Kind.WORD, Kind.WORDS, Kind.NODES, Kind.PATH, Kind.PATHS, Kind.DEVICE, Kind.ADDRESS)


def _leading_dash_error(value_text: str, value_kind: Kind | None) -> str:
    """Return an error for a name that a command would mistake for an option."""
    if value_kind not in _NAME_KINDS or "-" not in value_text:
        return ""
    words = value_text.split()
    if value_kind is Kind.PATH and len(words) > 1 and words[0].startswith("/"):
        return ""  # the value is a command line; the keyword's own check reports that error
    name = next((word for word in words if word.startswith("-")), "")
    return f"'{name}' begins with '-': the command that gets it would take it for an option" if name else ""


def scopes_of(
    node: str, nodes: Sequence[str], drpnodes: Sequence[str] = (), encapnodes: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return the scopes that apply on a node, by priority: its name, `nodes`, `drpnodes`, `encapnodes`."""
    node_groups = (("nodes", nodes), ("drpnodes", drpnodes), ("encapnodes", encapnodes))
    return (node, *(name for name, group_nodes in node_groups if node in group_nodes))
