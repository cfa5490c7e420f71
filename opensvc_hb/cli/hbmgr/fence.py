"""`hbmgr fence`: which fence agents can power a node off, their options, and whether they work.

Answers from this machine and hb.conf; no daemon is needed.
"""

from __future__ import annotations

import argparse
import json
import sys
from dataclasses import asdict, replace
from functools import partial
from typing import Any, Callable, Dict, List, Mapping, Optional, Sequence

from opensvc_hb.agent.daemon_link import ask_daemon
from opensvc_hb.cli.hbmgr.asking import WrongInvocation, tell
from opensvc_hb.cli.hbmgr.text import duration_text
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.fencing.agent_metadata import INSTALL, NOT_THE_USERS, Description, describe, installed
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.power import PowerState, fitted
from opensvc_hb.fencing.tried import HEARD_WITHIN_S, Tried, is_heard_still
from opensvc_hb.fencing.worker import perform
from opensvc_hb.installed_agent import Driver, choose
from opensvc_hb.linux.processes import boottime
from opensvc_hb.paths import Root, node_name
from opensvc_hb.status_types import NodeStatus


class NoDevice(HbError):
    """hb.conf names no device that can power a node off."""

    exit_code = ExitCode.CONFIGURATION


def run(options: argparse.Namespace, place: Root) -> ExitCode:
    if options.what == "list":
        return _list(options, place)
    if not options.name:
        wanted = "an agent (hbmgr fence list has them)" if options.what == "describe" else "a node"
        raise WrongInvocation(f"fence {options.what}: name {wanted}")
    if options.what == "describe":
        return _describe(options)
    return _test(options, place)


def _list(options: argparse.Namespace, place: Root) -> ExitCode:
    agents, status = installed(), ask_daemon(place, {"request": "status"}).get("status", {})
    try:
        named, wrong = _named(place), ""
    except HbError as error:  # the list of agents helps to fix the error
        named, wrong = (), str(error).splitlines()[0]
    devices = known_devices(named, node_name(), status)
    if options.format == "json":
        print(json.dumps({"agents": agents, "devices": devices}))
        return ExitCode.DONE
    lines = [
        *(agents or [f"no fence agent is installed: {INSTALL}"]),
        "",
        *([wrong] if wrong else device_lines(devices)),
    ]
    tell("\n".join(lines), sys.stdout)
    return ExitCode.DONE


def known_devices(devices: Sequence[Device], own: str, status: NodeStatus) -> List[Dict[str, Any]]:
    """Return each node's fence devices and their last test result; this node comes last."""
    # `own_node`: this node, whose devices are used by the other nodes.
    nodes = sorted({*status.get("peers", ()), *(device.node for device in devices), own})
    answers: Mapping[str, Mapping[str, object]] = status.get("fences", {})
    return [
        {
            "node": node,
            "devices": [d.name for d in sorted(devices, key=lambda d: d.level) if d.node == node],
            "ok": answers.get(node, {}).get("ok"),
            "text": answers.get(node, {}).get("text", ""),
            "asked_s_ago": answers.get(node, {}).get("asked_s_ago"),
            "is_own": node == own,
        }
        for node in sorted(nodes, key=lambda node: node == own)
    ]


def device_lines(known: Sequence[Mapping[str, Any]]) -> List[str]:
    """Return a line for each node: its fence devices and the result of their last test."""
    lines = []
    for one in known:
        node, names = one["node"], ", ".join(one["devices"])
        if not names:
            said = "no device powers it off: docs/fencing.md"
        elif one["is_own"]:
            said = f"{names}: asked by the other node"
        elif one["ok"] is None:
            said = f"{names}: not asked yet: hbmgr fence test {node}"
        else:
            said = f"{one['text']}, {duration_text(one['asked_s_ago'])} ago"
            said += "" if one["ok"] else f"; again: hbmgr fence test {node}"
        lines.append(f"{node}: {said}")
    return lines


def _describe(options: argparse.Namespace) -> ExitCode:
    description = describe(options.name)
    if options.format == "json":
        print(json.dumps(asdict(description)))
    else:
        print("\n".join(description_lines(description)))
    return ExitCode.DONE


def description_lines(description: Description) -> List[str]:
    """Return the help text of a fence agent's options, the required ones first."""
    lines = [f"{description.name}: {description.text}".rstrip(": "), ""]
    shown = [p for p in description.parameters.values() if not p.is_old and p.name not in NOT_THE_USERS]
    for parameter in sorted(shown, key=lambda p: (not p.is_required, p.name)):
        facts = ["needed"] if parameter.is_required else []
        facts += ["one of " + ", ".join(parameter.choices)] if parameter.choices else []
        facts += [f"default {parameter.default}"] if parameter.default else []
        known = f" ({'; '.join(facts)})" if facts else ""
        lines.append(f"{parameter.name}{known}")
        lines.append(f"    {parameter.text}")
    return lines


def of_services(place: Root) -> Sequence[Device]:
    """Return the fence devices in the services' files, if the embedded agent drives the services."""
    if choose(place).driver is not Driver.EMBEDDED:
        return ()
    from opensvc_hb.agent.declare import declare
    from opensvc_hb.agent.loader import Loader
    from opensvc_hb.daemon.fences import devices_of

    return devices_of(node_name(), (), declare(Loader(place, node_name())).services)


def _named(place: Root) -> Sequence[Device]:
    """Return all devices that hb.conf and the services' files name."""
    from opensvc_hb.daemon.configuration.settings import read_settings

    return (*read_settings(place.hb, under_root=str(place.top) != "/").fences, *of_services(place))


def _test(options: argparse.Namespace, place: Root) -> ExitCode:
    fences = _named(place)
    node = options.name.lower()
    devices: Sequence[Device] = [device for device in fences if device.node == node]
    if not devices:
        known = ", ".join(sorted({device.node for device in fences})) or "none"
        raise NoDevice(f"{node}: no [fence#N] section of {place.hb}/hb.conf powers it off (have {known})")
    power = perform("check", devices)
    tried, heard_at = Tried(place.var), partial(heard_last, place, node)
    if options.off:
        power = _off(fitted(devices, power.needs_s), tried, heard_at, power.is_on)
    else:
        tried.heed(devices, power, partial(is_heard_still, heard_at))
    lies = tried.lies(devices)
    if lies:
        power = replace(power, is_off=False, is_known=False, detail=lies)
    if options.format == "json":
        told = ("is_off", "detail", "is_known", "is_on")
        print(json.dumps({"node": node, **{name: getattr(power, name) for name in told}}))
    else:
        print(f"{node}: {power.detail}")
    return ExitCode.DONE if (power.is_off if options.off else power.is_known) else ExitCode.FAILED


def _off(
    devices: Sequence[Device], tried: Tried, heard_at: Callable[[], Optional[float]], was_on: bool
) -> PowerState:
    """Power a node off, and record whether that proved that its fence devices work."""
    began_at, last = boottime(), heard_at()
    was_on = was_on or (last is not None and began_at - last < HEARD_WITHIN_S)
    power = perform("off", devices)
    took_s = boottime() - began_at
    if not power.is_off:
        return power
    if is_heard_still(heard_at):
        tried.failed(devices, power)
        return power
    if not was_on:
        what = "it was off before, so that says nothing of the device"
        return replace(power, detail=f"{power.detail}; {what}")
    tried.worked(devices, power, took_s)
    return replace(power, detail=f"{power.detail}, after {took_s:.1f} s")


def heard_last(place: Root, node: str) -> Optional[float]:
    """Return when this node's daemon last heard a peer, in seconds since boot; None for never."""
    status: NodeStatus = ask_daemon(place, {"request": "status"}).get("status", {})
    age_s = status["peers"][node]["last_beat_age_s"] if node in status.get("peers", ()) else None
    return None if age_s is None else boottime() - age_s
