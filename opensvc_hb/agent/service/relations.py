"""Reads and checks the relations to other services that a file states, for every agent."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYWORD_BY_NAME, read_setting
from opensvc_hb.agent.config.useless_sections import useless_sections
from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.core.model.relations import CYCLE_ERROR, NEEDS, Relation, RelationKind, make_graph
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.node.services_table import read_checked, services_path
from opensvc_hb.parsing.ini import DEFAULT


def read_relations(config: ResolvedConfig) -> tuple[Relation, ...]:
    """Return the relations of a service's file on this node; raises ConfigurationError."""
    _, at_sign, namespace = config.svcname.partition("@")  # names in relations get this service's namespace
    relations = []
    for kind in RelationKind:
        for word in read_setting(config, DEFAULT, kind.value):
            name, _, node = word.partition("@")
            relations.append(Relation(kind, name + at_sign + namespace, node.lower()))
    for kind, other_service, _ in relations:
        if kind is RelationKind.WITH and Relation(RelationKind.APART, other_service) in relations:
            problem_text = f"{other_service} is in hard_anti_affinity as well: remove one of them"
            raise ConfigurationError(config.file.path, 0, "DEFAULT.hard_affinity", problem_text)
    return tuple(relations)


class ServiceIndex:
    """The names and relations of this node's services, read at first use and then kept.

    A command that checks many files, and changes none, uses one index for all of them.
    """

    def __init__(self, loader: Loader) -> None:
        self.loader = loader

    @cached_property
    def _svcnames(self) -> frozenset[str]:
        return frozenset(list_services(self.loader.root))

    @cached_property
    def _all_names(self) -> frozenset[str]:
        return self._svcnames.union(_heartbeat_names(self.loader))

    @cached_property
    def by_lower_case(self) -> Mapping[str, str]:
        """The services' names, and their names in the heartbeat, by their spelling in lower case."""
        return {name.lower(): name for name in sorted(self._all_names, reverse=True)}

    @cached_property
    def _relations(self) -> Mapping[str, Sequence[Relation]]:
        relations = {}
        for svcname in self._svcnames:
            with contextlib.suppress(HbError):  # an unreadable file states no relation
                relations[svcname] = read_relations(self.loader.read_config(svcname))
        return relations

    @cached_property
    def _cycles(self) -> Sequence[Sequence[str]]:
        return make_graph(self._relations, {}).cycles

    def has(self, name: str) -> bool:
        return name in self._svcnames or name in self._all_names  # the first question reads no file

    def cycles_through(self, svcname: str, relations: Sequence[Relation]) -> list[Sequence[str]]:
        """Return the cycles that a service is in if its file states these relations."""
        if not relations:
            return []
        if relations == self._relations.get(svcname):
            cycles = self._cycles
        else:
            cycles = make_graph({**self._relations, svcname: relations}, {}).cycles
        return [cycle for cycle in cycles if svcname in cycle]


def relation_errors(index: ServiceIndex, config: ResolvedConfig) -> Iterator[ConfigurationError]:
    """Yield the errors in the relations of a new or changed file, such as a cycle with other files."""
    svcname = config.svcname
    try:
        relations = read_relations(config)
    except ConfigurationError as error:
        yield error
        return
    for finding in relation_findings(config):
        if finding.is_advisory and finding in _findings_on_disk(index.loader, svcname):
            continue  # the service works with this line, so only a new one is refused
        yield _error(config, finding.keyword, finding.cause)
    for cycle in index.cycles_through(svcname, relations):
        yield ConfigurationError(config.file.path, 0, DEFAULT, CYCLE_ERROR.format(" -> ".join(cycle)))


def _findings_on_disk(loader: Loader, svcname: str) -> list[DriverFinding]:
    try:
        return list(relation_findings(loader.read_config(svcname)))
    except HbError:  # the service is new, or its file is being repaired
        return []


def relation_findings(config: ResolvedConfig) -> Iterator[DriverFinding]:
    """Yield the relations that can never hold, whatever other files say; raises ConfigurationError."""
    for kind, other, node in read_relations(config):
        if other == config.svcname and kind in (RelationKind.PARENT, RelationKind.CHILD):
            cause = f"{other} is this service itself: remove it"
            yield DriverFinding(cause, "", Severity.WARNING, kind.value, is_advisory=True)
        elif node and config.cluster_nodes and node not in config.cluster_nodes:
            cause = f"{node} is no node of the cluster: write one of {', '.join(config.cluster_nodes)}"
            severity = Severity.ERROR if kind is RelationKind.PARENT else Severity.WARNING
            yield DriverFinding(cause, "", severity, kind.value, is_advisory=severity is Severity.WARNING)


def unknown_service_notices(index: ServiceIndex, config: ResolvedConfig) -> Iterator[ConfigurationError]:
    """Yield the related services that this node does not have; raises ConfigurationError.

    They are no errors: such a service may be created next, or exist only on other nodes. The daemon, which
    hears all nodes, has an alarm for a name that none of them knows.
    """
    for kind, other, _ in read_relations(config):
        if index.has(other):
            continue
        similar = index.by_lower_case.get(other.lower())
        effect = "a takeover would wait for it" if kind in NEEDS else "it is ignored"
        advice = f"did you mean {similar}?" if similar else f"unless another node has it, {effect}"
        yield _error(config, kind.value, f"this node has no service {other}: {advice}")


def _heartbeat_names(loader: Loader) -> Iterator[str]:
    yield from (line.name for line in read_checked(services_path(loader.root))[0])
    for svcname in list_services(loader.root):
        with contextlib.suppress(HbError):  # an unreadable file gives no name
            file = loader.file(svcname)
            sections = [section for section in file.sections if section.startswith("hb#")]
            yield from (file.value(section, "name") or svcname for section in sections)


def _error(config: ResolvedConfig, keyword: str, problem: str) -> ConfigurationError:
    entry = config.entry(DEFAULT, KEYWORD_BY_NAME[keyword])
    return ConfigurationError(config.file.path, entry.line if entry else 0, f"{DEFAULT}.{keyword}", problem)


def validate_with_relations(
    index: ServiceIndex, svcname: str
) -> tuple[list[ConfigurationError], list[ConfigurationError]]:
    """Return a file's errors, also those of its relations and of useless sections, and all notices."""
    loader = index.loader
    errors, notices = loader.validate(svcname)
    if errors:
        return errors, notices
    config = loader.read_config(svcname)
    errors = list(relation_errors(index, config))
    if not errors:
        errors = [useless.as_error(config) for useless in useless_sections(config)]
        notices += (_error(config, finding.keyword, finding.cause) for finding in relation_findings(config))
        notices += unknown_service_notices(index, config)
    return errors, notices
