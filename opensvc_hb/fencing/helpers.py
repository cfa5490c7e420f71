"""Which programs of other packages does a fence agent call for a device, and are they installed?

`fence_ipmilan` calls ipmitool, for instance, which its package does not install. An agent has a parameter for
the path of each such program, and a device may use only one of several. Source: the metadata of fence-agents
4.12.
"""

from __future__ import annotations

import os
from typing import Callable, Mapping, NamedTuple

_YES = frozenset({"1", "true", "yes", "on"})

OptionValues = Mapping[str, str]  # each parameter's configured value, or else its default


class _Helper(NamedTuple):
    """A helper program: the option that has its path, its package, and when it is called."""

    parameter: str
    package: str
    is_called: Callable[[OptionValues], bool] = lambda _values: True


def _is_enabled(values: OptionValues, *names: str) -> bool:
    return any(values.get(name, "").lower() in _YES for name in names)


_HELPERS = (
    _Helper("ipmitool_path", "ipmitool"),
    _Helper("amttool_path", "amtterm"),
    _Helper("powerman_path", "powerman"),
    _Helper("snmpget_path", "snmp"),
    _Helper("snmpset_path", "snmp"),
    _Helper("snmpwalk_path", "snmp"),
    _Helper("ssh_path", "openssh-client", lambda values: _is_enabled(values, "ssh", "secure")),
    _Helper("telnet_path", "telnet", lambda values: not _is_enabled(values, "ssh", "secure")),
    _Helper("sudo_path", "sudo", lambda values: _is_enabled(values, "use_sudo")),
)


def missing_helpers(values: OptionValues) -> list[str]:
    """Return one line with a remedy for each missing package whose programs the agent would call."""
    missing: dict[str, str] = {}
    for helper in _HELPERS:
        path = values.get(helper.parameter, "")
        if path.startswith("/") and helper.is_called(values) and not os.access(path, os.X_OK):
            missing.setdefault(helper.package, f"it needs {path}: apt install {helper.package}")
    return list(missing.values())
