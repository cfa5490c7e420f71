"""The tables of OpenHA's commands, to the last blank. Pure: views in, text out.

Source: the outputs of OpenHA 0.5.0; lines of the column table end with blanks, the first line of
the long one with two.
"""

import time
from collections.abc import Sequence

from opensvc_hb.cli.openha.view import ServiceView
from opensvc_hb.node.status_types import LinkStatus

_ROW_FMT = "{:<16} {:<16} {:<14} {:<16} {:<14}"


def long_table(services: Sequence[ServiceView]) -> str:
    """Return what `service -s` prints."""
    lines = [f"{len(services)} service(s) defined:  "]
    for service in services:
        lines.append(f"Service: {service.name}")
        lines.append(f"\tPrimary  : {service.primary}, {service.states[0].openha.name}")
        lines.append(f"\tSecondary: {service.secondary or '-'}, {service.states[1].openha.name}")
    return "\n".join(lines)


def column_table(services: Sequence[ServiceView]) -> str:
    """Return what `service -s -c` prints."""
    lines = [_ROW_FMT.format("service", "prinode", "pristate", "secnode", "secstate")]
    for service in services:
        state1, state2 = (state.openha.name for state in service.states)
        lines.append(_ROW_FMT.format(service.name, service.primary, state1, service.secondary or "-", state2))
    return "\n".join(lines)


def info_lines(service: ServiceView, node: str) -> str:
    """Return what `service -i` prints."""
    own_role = {service.primary: "Primary", service.secondary: "Secondary"}.get(node)
    lines = [f"we are {own_role} for service {service.name}"] if own_role else []
    states = " , ".join(state.openha.name for state in service.states)
    lines.append(f"Service: {service.name}\t state: {states}")
    return "\n".join(lines)


def links_table(links: Sequence[LinkStatus], wall_now: float) -> str:
    """Return what `hb -s` prints."""
    lines = []
    for link in links:
        link_text = f"{link['type']} {link['role']} {link['device']}:{link['address']}"
        if link["status"] == "DOWN" or link["age_s"] is None:
            lines.append(f"{link_text} status DOWN")
            continue
        updated_text = time.strftime("%b %d %H:%M:%S", time.localtime(wall_now - link["age_s"]))
        lines.append(f"{link_text} pid {link.get('pid') or 0} status UP, updated at {updated_text}")
    return "\n".join(lines)
