"""Plans the steps that give a cluster other settings, a witness, or another node.

The lines of a new node reach the node that was named last, so that node shows whether a join is complete.
"""

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from opensvc_hb.admin.cluster.files import (
    OFFSETS,
    File,
    SharedNet,
    align,
    links_in,
    shared_nets,
)
from opensvc_hb.admin.cluster.fill import fill_step, stop_step
from opensvc_hb.admin.cluster.judging import judge_files, verify_slots_visible, witness_test
from opensvc_hb.admin.cluster.requests import (
    admit_node,
)
from opensvc_hb.admin.cluster.routes import routed_nets
from opensvc_hb.admin.cluster.running import checked_change, plan_change
from opensvc_hb.admin.cluster.service_files import missing_service_steps
from opensvc_hb.admin.cluster.setup_draft import SHARED_FILES, SetupDraft, write_step
from opensvc_hb.admin.cluster.wanted import (
    conflict,
    fence_files,
    fence_names,
    names_watchdog,
)
from opensvc_hb.admin.cluster.watchdog import (
    softdog_steps,
)
from opensvc_hb.admin.cluster.witness import etcd_urls, files_with_witness, plan_witness
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.plan import On, Step
from opensvc_hb.core.model.config import Link, LinkType

SLOT_SPACING = OFFSETS[1]


class ExistingCluster:
    """Two named nodes of which at least one is set up, and the other members."""

    def __init__(self, draft: SetupDraft) -> None:
        self._draft = draft
        self._session = draft.session
        self._facts = draft.facts
        self._report = draft.session.report

    def steps(self, own_node: str, peer_node: str) -> list[Step]:
        return [*self._settings_steps(own_node, peer_node), *self._member_steps(own_node, peer_node)]

    def _settings_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps for --timeout and --watchdog, if both nodes are members of one cluster."""
        own = self._facts[own_node]
        peer = self._facts[peer_node]
        if (
            not self._draft.options.settings_words
            or peer_node not in own.members
            or own.members != peer.members
        ):
            return []
        if not plan_change(self._session, (own, peer), self._draft.options).steps:
            return []  # these two nodes are changed last, so no other node has to be up
        for node in own.members:
            if node not in self._facts:
                self._draft.discover(node)
        change = checked_change(self._session, list(self._facts.values()), self._draft.options)
        for node, files in change.files.items():
            self._facts[node] = self._facts[node].with_files(files)
        self._draft.next_hint = "To test the new settings: hbmgr guard test"
        return list(change.steps)

    def _witness_steps(self, host: str, source: str) -> list[Step]:
        """Return the steps that give a cluster a witness, or that restore a reinstalled one."""
        model = self._facts[source]
        judge_files(self._session, {source: []}, queries_etcd=False)
        for node in model.members:
            if node not in self._facts:
                self._draft.discover(node)
        witness = plan_witness(self._session, self._draft.open_login(host), [model, *self._facts.values()])
        files = files_with_witness(model, witness)
        shared = [*map(model.file, model.files), *files]
        changed = {}
        for node, facts in reversed(self._facts.items()):
            self._draft.require_match(node, source, {file.name: file for file in shared}, may_lack=True)
            differing = tuple(file for file in files if not facts.has(file))
            if differing:
                changed[node] = differing
        if not changed:
            return list(witness.steps)
        self._draft.show(
            files, ("monitor", "conf.d"), judge_files(self._session, changed, queries_etcd=False)
        )
        steps = [*witness.steps, witness_test(changed)]
        for node, differing in changed.items():
            text = f"write {', '.join(file.name for file in differing)} on {node}, and reload them there"
            steps.append(Step(text, On(node, admit_node(differing)), is_final=True))
        self._draft.next_hint = "To test the witness: hbmgr guard test"
        return steps

    def _member_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Decide whose files count, and whether a witness or a node is to be added."""
        source, destination = sorted((own_node, peer_node), key=self._config_rank, reverse=True)
        facts = self._facts[source]
        if source not in facts.members:
            raise Refused(f"{source} is not in its own {facts.folder}/nodes: nothing was changed")
        self._require_matching_options(own_node, source)
        self._draft.monitor = facts.files["monitor"]
        new = self._joining_node(source, destination)
        witness = self._draft.options.witness
        if witness and new is None and self._is_configured(destination):
            return self._witness_steps(witness, source)
        if witness and etcd_urls(facts.files) is None:
            raise Refused(
                f"{new or destination} must join first: run this command without --witness, then with it"
            )
        return self._join_steps(source, destination, new)

    def _join_steps(self, source: str, destination: str, new: str | None) -> list[Step]:
        """Return the steps that give a node the cluster's files, and the cluster that node's lines."""
        files = self._cluster_files(source, destination, new)
        absent = {}
        if not self._is_configured(destination):
            absent[destination] = self._draft.missing_files(destination, list(files.values()))
        admitting = {} if new is None else self._admitting_files(source, new, files)
        warnings = judge_files(self._session, {**absent, **admitting})
        steps = self._configuring_steps(source, destination, absent[destination]) if absent else []
        for node, changed in admitting.items():
            text = f"add {new} to the files of {node}, and reload them there"
            steps.append(Step(text, On(node, admit_node(changed)), is_final=True))
            self._draft.next_hint = (
                f"To let {new} run a service, add it to nodes in its file: docs/4-operate/cluster.md"
            )
        self._draft.show(
            [files[name] for name in SHARED_FILES if name in files], ("nodes", "monitor"), warnings
        )
        return steps

    def _cluster_files(self, source: str, destination: str, new: str | None) -> dict[str, File]:
        """Return the files that all nodes are to have, by name; refuse if the destination has others."""
        facts = self._facts[source]
        files = {name: facts.file(name) for name in facts.files}
        is_unconfigured = not self._is_configured(destination)
        self._draft.require_match(destination, source, files, may_lack=is_unconfigured or new == source)
        if new is not None or is_unconfigured:
            self._discover_other_nodes(facts.members, new)
        if new == destination:
            judge_files(self._session, {source: []})
            for file in self._files_with_new_node(source, destination):
                files[file.name] = file
            self._draft.monitor = files["monitor"].text
        return files

    def _admitting_files(
        self, source: str, new: str, files: Mapping[str, File]
    ) -> dict[str, tuple[File, ...]]:
        """Return the changed files, by node that has to learn of the new one."""
        changed = tuple(files[name] for name in (*fence_names(new), "nodes", "monitor") if name in files)
        nodes = [node for node in reversed(self._facts) if node != new]
        for node in nodes:
            self._draft.require_match(node, source, files, may_lack=True)
        return dict.fromkeys(nodes, changed)

    def _configuring_steps(self, source: str, node: str, absent: Sequence[File]) -> list[Step]:
        """Return the steps for a node that has none of the cluster's files yet."""
        model = self._facts[source]
        verify_slots_visible(self._session, model, node)
        steps = softdog_steps([self._facts[node]]) if names_watchdog(model.files) else []
        steps += self._copy_steps(node, sorted({*model.members, node}))
        return [*steps, write_step(self._facts[node], absent)]

    def _is_configured(self, node: str) -> bool:
        return node in self._facts[node].members

    def _joining_node(self, source: str, destination: str) -> str | None:
        """Return the node that joins the cluster; None if both are members."""
        facts = self._facts[destination]
        if destination in facts.members and facts.knows is not None and source not in facts.knows:
            return source  # it has its files already, because an earlier setup was interrupted
        return None if destination in self._facts[source].members else destination

    def _require_matching_options(self, own_node: str, source: str) -> None:
        flag = conflict(self._draft.options, self._facts[own_node], self._facts[source].files)
        if flag is not None:
            raise Refused(
                f"{source} is set up already, and its settings differ from {flag}: nothing was changed; "
                "leave the option out, or see docs/4-operate/cluster.md"
            )

    def _files_with_new_node(self, source: str, new: str) -> list[File]:
        """Return the files that a new node adds to the cluster, or changes."""
        addresses = {node: facts.addresses for node, facts in self._facts.items()}
        fences = fence_files(self._draft.options, self._facts[new], self._facts[source])

        def routes_from(node: str) -> Sequence[SharedNet]:
            return routed_nets(self._session, self._facts[node], self._facts[new])

        return [*fences, *joined_files(self._facts[source].files, source, new, addresses, routes_from)]

    def _config_rank(self, node: str) -> tuple[bool, int, int, bool]:
        """Return a value that is higher for the node whose files are to be copied."""
        facts = self._facts[node]
        known = facts.members[1:] if facts.knows is None else facts.knows
        return node in facts.members, len(facts.members), len(known), etcd_urls(facts.files) is not None

    def _discover_other_nodes(self, member_nodes: Sequence[str], new_node: str | None) -> None:
        """Collect the facts of the nodes that were not named; only a join needs all of them."""
        for node in [node for node in member_nodes if node not in self._facts]:
            try:
                self._draft.discover(node)
            except Refused as error:
                if new_node is not None:
                    raise Refused(
                        f"all nodes must learn of {new_node}, so nothing was changed: {error}"
                    ) from error
                self._report(f"no service's file is taken from {node}: {error}")

    def _copy_steps(self, node: str, member_nodes: Sequence[str]) -> list[Step]:
        steps = missing_service_steps(self._session, node, member_nodes)
        services = tuple(steps)
        if not services:
            return []
        self._draft.next_hint = "If hbmgr status shows a service as frozen: hbmgr on SVC"
        can_start = self._facts[node].can_start
        self._draft.fills.append(fill_step(node, services, can_start))
        if can_start:
            self._draft.stops.append(stop_step(node, services))
        return list(steps.values())


def joined_files(
    files: Mapping[str, str],
    model_node: str,
    new_node: str,
    addresses: Mapping[str, Sequence[Address]],
    routed_nets: Callable[[str], Sequence[SharedNet]] = lambda _node: (),  # from a node to the new one
) -> list[File]:
    """Return `nodes` and `monitor` with a new node, which is set up like `model_node`."""
    # Existing lines stay as they are, so no running link or lease changes.
    old_links = links_in(files["monitor"])
    links = list(old_links)
    has_only_unicast = {link.type for link in old_links if not link.type.is_slot} == {LinkType.UNICAST}
    for node in sorted(set(addresses) - {new_node}):
        unicast_links = list(_unicast_links(old_links, node, new_node, addresses, routed_nets))
        if not unicast_links and has_only_unicast:
            raise Refused(
                f"{new_node} has no address in a network in which {node} listens to heartbeats: nothing was "
                "changed; see ip address on both"
            )
        for link in unicast_links:
            links.append(_on_free_port(link, links))
    for link in old_links:
        if link.node == model_node and not link.type.is_unicast:
            links.append(_link_like(link, new_node, links))
    lines = ["", f"# The paths to and from {new_node}."]
    for _, group in itertools.groupby(links[len(old_links) :], key=lambda link: link.type):
        lines += align(list(map(_columns, group)))
    return [
        File(name, "\n".join([files[name].rstrip("\n"), *added_lines, ""]))
        for name, added_lines in (("nodes", [new_node]), ("monitor", lines))
    ]


def _columns(link: Link) -> tuple[str, ...]:
    port = [] if link.type.is_slot else [str(link.port)]
    return (link.node, link.type.value, link.device, link.address, *port, f"{link.timeout_s:g}")


def _link_like(model: Link, new_node: str, links: Sequence[Link]) -> Link:
    """Return the new node's link for the group, disk or etcd of another node's link."""
    link = replace(model, node=new_node)
    if model.type.is_disk:
        return replace(link, address=str(_free_offset(model.device, links)))
    if model.type is LinkType.ETCD:
        key = model.address
        key_prefix = key.removesuffix(model.node) if key.endswith(model.node) else f"{key}-"
        return replace(link, address=f"{key_prefix}{new_node}")
    return _on_free_port(link, links)


def _unicast_links(
    old_links: list[Link],
    node: str,
    new_node: str,
    addresses: Mapping[str, Sequence[Address]],
    routed_nets: Callable[[str], Sequence[SharedNet]],
) -> Iterator[Link]:
    """Yield a link in each direction for each network of the new node in which a node listens."""
    link_by_address = {link.address: link for link in reversed(old_links) if link.type.is_unicast}
    listening = [entry for entry in addresses[node] if entry.address in link_by_address]
    networks = shared_nets(listening, addresses[new_node])
    if listening and not networks:
        networks = [net for net in routed_nets(node) if net.here in listening]
    for net in networks:
        model = link_by_address[net.here.address]
        for sender, receiver in ((new_node, net.here), (node, net.there)):
            yield replace(model, node=sender, device=receiver.interface, address=receiver.address)


def _on_free_port(link: Link, links: Sequence[Link]) -> Link:
    """Return a link with the first port from its own on that no link to its address has."""
    used_ports = {other.port for other in links if other.address == link.address}
    return replace(link, port=next(port for port in itertools.count(link.port) if port not in used_ports))


def _free_offset(disk: str, links: Sequence[Link]) -> int:
    """Return the next offset on a disk; slots that are far apart may be OpenHA's, which are longer."""
    used_offsets = sorted(int(link.address) for link in links if link.type.is_disk and link.device == disk)
    no_gap = any(next_at - offset <= SLOT_SPACING for offset, next_at in itertools.pairwise(used_offsets))
    return (-(-used_offsets[-1] // SLOT_SPACING) + (1 if no_gap else 2)) * SLOT_SPACING
