"""`hbmgr fence`: which fence agents can power a node off, their options, and whether they work.

Answers from this machine and hb.conf; a daemon is needed only to verify that `--off` has hit the right node.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, TypedDict

from opensvc_hb.agent.support.daemon_link import ask_daemon
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_value
from opensvc_hb.cli.hbmgr.asking import print_text
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.fencing.agent_metadata import INSTALL_HINT, RESERVED, Description, describe, installed_agents
from opensvc_hb.fencing.device import DEFAULT_OFF_TIMEOUT_S, Device
from opensvc_hb.fencing.power import PowerState, off_action_limit_s, with_limits
from opensvc_hb.fencing.tried import HEARD_WITHIN_S, FenceLog, fitting_within_s, is_still_heard, within_advice
from opensvc_hb.fencing.worker import perform
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.parsing.printable import duration_text

if TYPE_CHECKING:
    from opensvc_hb.agent.service.loader import Loader


class NoFenceDevice(HbError):
    """hb.conf names no device that can power a node off."""

    exit_code = ExitCode.CONFIGURATION


def run(options: argparse.Namespace, root: Root) -> ExitCode:
    if options.what == "list":
        return _list_devices(options, root)
    if not options.name:
        expected_arg = "an agent (hbmgr fence list has them)" if options.what == "describe" else "a node"
        raise WrongInvocation(f"fence {options.what}: name {expected_arg}")
    if options.what != "describe":
        return _test_devices(options, root)
    agent_info = describe(options.name)
    print(json.dumps(asdict(agent_info)) if options.format == "json" else _help_text(agent_info))
    return ExitCode.DONE


def _list_devices(options: argparse.Namespace, root: Root) -> ExitCode:
    fence_agents = installed_agents()
    status = ask_daemon(root, {"request": "status"}).get("status", {})
    try:
        configured_devices = _configured_devices(root)
        problem = ""
    except HbError as error:  # still list the agents: that helps to fix hb.conf
        configured_devices = ()
        problem = str(error).splitlines()[0]
    devices = known_devices(configured_devices, node_name(), status)
    if options.format == "json":
        print(json.dumps({"agents": fence_agents, "devices": devices}))
        return ExitCode.DONE
    lines = [*(fence_agents or [f"no fence agent is installed: {INSTALL_HINT}"]), ""]
    print_text("\n".join(lines + ([problem] if problem else device_lines(devices))), sys.stdout)
    return ExitCode.DONE


class NodeDevices(TypedDict):
    """A node's fence devices and their last answer, as `fence list` prints them."""

    node: str
    devices: list[str]
    ok: bool | None  # None if the devices were not asked yet
    text: str
    asked_s_ago: float | None
    is_own: bool  # only the other nodes use this node's devices


def known_devices(devices: Sequence[Device], own_node: str, status: NodeStatus) -> list[NodeDevices]:
    """Return each node's fence devices and their last test result; this node comes last."""
    peers = {*status.get("peers", ()), *(device.node for device in devices)} - {own_node}
    by_level = sorted(devices, key=lambda device: device.level)
    entries = []
    for node in (*sorted(peers), own_node):
        answer = status.get("fences", {}).get(node)
        entry = NodeDevices(
            node=node,
            devices=[device.name for device in by_level if device.node == node],
            ok=answer["ok"] if answer else None,
            text=answer["text"] if answer else "",
            asked_s_ago=answer["asked_s_ago"] if answer else None,
            is_own=node == own_node,
        )
        entries.append(entry)
    return entries


def device_lines(node_entries: Sequence[NodeDevices]) -> list[str]:
    """Return a line for each node: its fence devices and the result of their last test."""
    lines = []
    for node_entry in node_entries:
        node = node_entry["node"]
        device_names = ", ".join(node_entry["devices"])
        if not device_names:
            state_text = "no device powers it off: docs/2-setup/fencing.md"
        elif node_entry["is_own"]:
            state_text = f"{device_names}: asked by the other node"
        elif node_entry["asked_s_ago"] is None:
            state_text = f"{device_names}: not asked yet: hbmgr fence test {node}"
        else:
            state_text = f"{node_entry['text']}, {duration_text(node_entry['asked_s_ago'])} ago"
            state_text += "" if node_entry["ok"] else f"; again: hbmgr fence test {node}"
        lines.append(f"{node}: {state_text}")
    return lines


def _help_text(agent_info: Description) -> str:
    """Return the help text of a fence agent's options, the required ones first."""
    lines = [f"{agent_info.name}: {agent_info.text}".rstrip(": "), ""]
    parameters = agent_info.parameters.values()
    options = [option for option in parameters if not option.is_old and option.name not in RESERVED]
    for parameter in sorted(options, key=lambda option: (not option.is_required, option.name)):
        parameter_notes = ["needed"] if parameter.is_required else []
        parameter_notes += ["one of " + ", ".join(parameter.choices)] if parameter.choices else []
        parameter_notes += [f"default {parameter.default}"] if parameter.default else []
        remarks_text = f" ({'; '.join(parameter_notes)})" if parameter_notes else ""
        lines += [f"{parameter.name}{remarks_text}", f"    {parameter.text}"]
    return "\n".join(lines)


def service_devices(root: Root) -> Sequence[Device]:
    if choose_agent(root).driver is Driver.NONE:
        return ()
    from opensvc_hb.agent.adapters.installed_loader import agents_loader

    loader = agents_loader(root, node_name())
    if not any(_has_stonith(loader, svcname) for svcname in loader.svcnames()):
        return ()  # building all services takes five times as long as reading their files
    from opensvc_hb.agent.adapters.declare import declare
    from opensvc_hb.daemon.watchers.fences import devices_of

    return devices_of(node_name(), (), declare(loader).services)


def _has_stonith(loader: Loader, svcname: str) -> bool:
    try:
        return any(section.startswith("stonith") for section in loader.file(svcname).sections)
    except HbError:  # the daemon does not load such a file either
        return False


def _configured_devices(root: Root) -> Sequence[Device]:
    """Return all devices that hb.conf and the services' files name."""
    from opensvc_hb.daemon.configuration.settings import read_settings

    return (*read_settings(root.hb, root.shares_machine).fences, *service_devices(root))


def _test_devices(options: argparse.Namespace, root: Root) -> ExitCode:
    all_devices = _configured_devices(root)
    node = options.name.lower()
    devices: Sequence[Device] = [device for device in all_devices if device.node == node]
    if not devices:
        nodes = ", ".join(sorted({device.node for device in all_devices})) or "none"
        raise NoFenceDevice(f"{node}: no [fence#N] section of {root.hb}/hb.conf powers it off (have {nodes})")
    power_info = perform("check", devices)
    fence_log = FenceLog(root.var)
    heard_at = partial(last_heard_at, root, node)
    if options.off:
        limited_devices = with_limits(devices, power_info.needs_s)
        power_info = _power_off(limited_devices, fence_log, heard_at, power_info.is_on)
    else:
        fence_log.record(devices, power_info, partial(is_still_heard, heard_at))
    false_reports = fence_log.false_reports(devices)
    if false_reports:
        power_info = replace(power_info, is_off=False, is_known=False, detail=false_reports)
    if options.format == "json":
        field_names = ("is_off", "detail", "is_known", "is_on")
        print(json.dumps({"node": node, **{name: getattr(power_info, name) for name in field_names}}))
    else:
        print(f"{node}: {power_info.detail}")
        if options.off and power_info.is_off:
            _print_within_advice(devices, fence_log)
    return ExitCode.DONE if (power_info.is_off if options.off else power_info.is_known) else ExitCode.FAILED


def _print_within_advice(devices: Sequence[Device], fence_log: FenceLog) -> None:
    """Print the `within` that fits each measured device, unless its section has one already."""
    for device in devices:
        took_s = fence_log.took_s(device)
        if took_s is None or device.within_s != DEFAULT_OFF_TIMEOUT_S:
            continue
        if fitting_within_s(took_s) < device.within_s:
            print("without a lease, a takeover may wait as long as this device may take; to shorten that,")
            print(f"{within_advice(device, took_s)}, then: hbmgr reload")


def _power_off(
    devices: Sequence[Device], fence_log: FenceLog, read_heard_at: Callable[[], float | None], was_on: bool
) -> PowerState:
    """Power a node off, and record whether that proved that its fence devices work."""
    power_off_at = boottime()
    last_heard_at_s = read_heard_at()
    was_heard = last_heard_at_s is not None and power_off_at - last_heard_at_s < HEARD_WITHIN_S
    power_state = perform("off", devices)
    power_off_s = boottime() - power_off_at
    if not power_state.is_off:
        if any(power_off_s >= off_action_limit_s(device) for device in devices):
            advice = "if the node goes off later, the device needs a longer within in hb.conf"
            return replace(power_state, detail=f"{power_state.detail}; {advice}")
        return power_state
    if is_still_heard(read_heard_at):
        fence_log.record_failure(devices, power_state)
        return power_state
    if not was_on and not was_heard:
        already_off_note = "it was off before, so that says nothing of the device"
        return replace(power_state, detail=f"{power_state.detail}; {already_off_note}")
    detail = f"{power_state.detail}, after {power_off_s:.1f} s"
    # A device with another machine's address also reports "on" and then "off". Only the beats tell.
    if was_heard and _is_known_silent(read_heard_at()):
        fence_log.record_success(devices, power_state, power_off_s)
    else:
        detail += (
            "; not verified, and not recorded: no daemon here has heard its heartbeats end, so another "
            "machine may be off; test again while the daemons of both nodes run"
        )
    return replace(power_state, detail=detail)


def _is_known_silent(heard_at: float | None) -> bool:
    """Tell whether the daemon has answered, and the node's next beat is overdue."""
    return heard_at is not None and boottime() - heard_at > HEARD_WITHIN_S / 2


def last_heard_at(root: Root, node: str) -> float | None:
    """Return when our daemon last heard a peer, in seconds since boot; None for never, or for no answer."""
    status: NodeStatus = ask_daemon(root, {"request": "status"}).get("status", {})
    beat_age_s = status["peers"][node]["last_beat_age_s"] if node in status.get("peers", ()) else None
    return None if beat_age_s is None else boottime() - beat_age_s


def _add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("what", choices=("list", "describe", "test"))
    add_value(parser, "name", "AGENT|NODE", "describe AGENT, test NODE", nargs="?")
    add_flag(parser, "--off", "with test: really switch the node off")


COMMANDS = {"fence": Command(run, _add_options, uses_formats=True)}
