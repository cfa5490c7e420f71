"""Reads the policies and the daemon's own settings from hb.conf, and reports every error at once.

`hb.conf`, then `conf.d/*.conf` in name order; later files replace earlier values. An unknown section or
keyword is an error. Without any file the defaults apply.
"""

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from opensvc_hb.core.model.config import (
    FenceFallback,
    HealPolicy,
    LeasePolicy,
    Policies,
    Protocol,
    TakeoverPolicy,
)
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.fencing.device import Device, is_device_section, read_device, reject_shared_devices
from opensvc_hb.links.etcd import credentials
from opensvc_hb.links.etcd.credentials import NO_ACCESS, Access, read_access
from opensvc_hb.linux.user_lookup import LookupTimedOutError, gid_of, uid_of
from opensvc_hb.node.finding.file_errors import (
    located_errors,
)
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.findings import HealthScope
from opensvc_hb.node.installed_agent import AUTO, Driver
from opensvc_hb.parsing.ini import Keywords, read
from opensvc_hb.parsing.text_file import non_ascii_hint
from opensvc_hb.parsing.unsafe_methods import tie_breaker_refusal
from opensvc_hb.parsing.values import Kind, one_word, parse_number, parse_value

HB_SECTION = "hb"

Record = TypeVar("Record")


@dataclass(frozen=True)
class Settings:
    """All settings of hb.conf; durations are in seconds."""

    policies: Policies = field(default_factory=Policies)
    status_interval_s: float = 55.0
    status_max_age_s: float = 120.0
    monitor_interval_s: float = 10.0
    max_parallel: int | None = None  # the maximum number of actions at a time; None for no limit
    control_group: str | None = None  # the group that may read the control socket; None: only root
    control_admin_group: str | None = None  # the group that may give commands; None: only root
    reset: ResetKind = ResetKind.AUTO  # how the guardian resets this node
    watchdog: str = ""  # the watchdog device, "" for none
    protocol: Protocol = Protocol.NATIVE  # the wire format of heartbeats
    # the directory in which the daemon keeps OpenHA's state files up to date; None for none
    openha_tree: Path | None = None
    notify: Path | None = None  # the site's notification command, None for none
    notify_user: str = ""  # the user that runs the `notify` command, "" for root
    accept_unprotected: frozenset[str] = frozenset()  # the services that need no ready spare node
    health_warns_of: HealthScope = HealthScope.ALL
    metrics_directory: Path | None = None  # the directory of the metrics file, None for none
    agent: str = AUTO  # which OpenSVC agent starts and stops the services
    fences: tuple[Device, ...] = ()  # the devices that power other nodes off
    etcd: Access = NO_ACCESS  # the credentials for etcd
    # one error for each user, group or certificate that is unavailable now, but may appear later
    late: tuple[Finding, ...] = field(default=(), compare=False, repr=False)
    # Errors that do not stop the daemon: a keyword that a file has twice with different values (the last one
    # counts), and fence devices that prove nothing, and so are never used.
    nonfatal_errors: tuple[str, ...] = field(default=(), compare=False, repr=False)

    @property
    def watchdog_in_use(self) -> str | None:
        """The watchdog device that the guardian feeds; None for none."""
        uses_watchdog = self.reset in (ResetKind.AUTO, ResetKind.WATCHDOG)
        return self.watchdog if uses_watchdog and self.watchdog else None


# The settings that a running daemon cannot change, because its threads and socket were created from them.
RESTART_FIELDS = ("status_interval_s", "monitor_interval_s", "max_parallel", "agent")


def waiting_for_restart(current_settings: Settings, at_start: Settings) -> tuple[str, ...]:
    """Return the changed keywords that take effect only when the daemon restarts."""
    changed = (name for name in RESTART_FIELDS if getattr(current_settings, name) != getattr(at_start, name))
    return tuple(name.removesuffix("_s") for name in changed)


def _time_parser(min_s: float, max_s: float) -> Callable[[str], float]:
    def parse_value(text: str) -> float:
        seconds = parse_number(text, f"seconds ({min_s:g} to {max_s:g})")
        if not min_s <= seconds <= max_s:
            raise ValueError(f"{text} is out of range ({min_s:g} to {max_s:g} seconds)")
        return seconds

    return parse_value


def _enum_parser(enum_type: type[Enum]) -> Callable[[str], Enum]:
    return lambda text: enum_type(_choice_parser(*(member.value for member in enum_type))(text))


def _choice_parser(*allowed_words: str) -> Callable[[str], str]:
    def parse_value(text: str) -> str:
        if text.lower() not in allowed_words:
            raise ValueError(f"'{text}' is not one of {', '.join(allowed_words)}")
        return text.lower()

    return parse_value


def _parse_bool(text: str) -> bool:
    lower_text = text.lower()
    if lower_text in ("1", "yes", "true", "on"):
        return True
    if lower_text in ("0", "no", "false", "off"):
        return False
    raise ValueError(f"'{text}' is not yes or no")


def _parse_names(text: str) -> frozenset[str]:
    return frozenset(parse_value(text, Kind.WORDS).text.replace(",", " ").split())


def _parse_action_count(text: str) -> int | None:
    if not text.isdigit():
        raise ValueError(f"'{text}' is not a number of actions (0: no bound)")
    return int(text) or None


class _UnknownAccountError(ValueError):
    """The group or user does not exist, or the name service cannot be reached."""


def _account(kind: str, name: str) -> str:
    """Return the name of a user or a group, if it is empty or the name service knows it."""
    resolve_id = gid_of if kind == "group" else uid_of
    nss_database = "group" if kind == "group" else "passwd"
    missing_text = "has no rights yet" if kind == "group" else "is not known yet"
    try:
        if name:
            resolve_id(name)
    except KeyError:
        raise _UnknownAccountError(f"there is no {kind} '{name}': see getent {nss_database}") from None
    except LookupTimedOutError as error:
        raise _UnknownAccountError(f"{kind} '{name}' {missing_text}: {error}") from None
    return name


def _parse_group(text: str) -> str | None:
    return _account("group", text) or None


def _parse_device(text: str) -> str:
    if text and not text.startswith("/dev/"):
        raise ValueError(f"'{text}' is not a device (such as /dev/watchdog)")
    return text


def _path(text: str) -> Path | None:
    if text and not text.startswith("/"):
        raise ValueError(f"'{text}' is not an absolute path")
    return Path(text) if text else None


# The reader of each keyword's value. Its default is that of its field in `Settings` or `Policies`.
OPTIONS: Mapping[str, Callable[[str], Any]] = {
    "protocol": _enum_parser(Protocol),
    "wait_for_peer": _time_parser(0, 86400),
    "takeover": _enum_parser(TakeoverPolicy),
    "takeover_frozen": _parse_bool,
    "lease": _enum_parser(LeasePolicy),
    "reset": _enum_parser(ResetKind),
    "watchdog": _parse_device,
    "heal": _enum_parser(HealPolicy),
    "restart_within": _time_parser(1, 3600),
    "leave_within": _time_parser(1, 86400),
    "fence_delay": _time_parser(0, 3600),
    "fence_fallback": _enum_parser(FenceFallback),
    "agent": _choice_parser(AUTO, *(driver.value for driver in Driver)),
    "status_interval": _time_parser(1, 86400),
    "status_max_age": _time_parser(1, 86400),
    "monitor_interval": _time_parser(1, 3600),
    "max_parallel": _parse_action_count,
    "control_group": _parse_group,
    "control_admin_group": _parse_group,
    "openha_tree": _path,
    "notify": _path,
    "notify_user": partial(_account, "user"),
    "metrics_directory": _path,
    "accept_unprotected": _parse_names,
    "health_warns_of": _enum_parser(HealthScope),
}


def read_settings(directory: Path, under_root: bool = False, allows_late: bool = False) -> Settings:
    """Read hb.conf and conf.d/*.conf of a directory."""
    # `under_root`: the node has its own root directory (OSVC_ROOT), and shares its machine. `allows_late`: an
    # unavailable group or certificate is no error, but goes into `late`. Raises ConfigurationErrors with
    # every error of all files, each with file, line and keyword.
    values: dict[str, Any] = {"fences": ()}
    errors: list[ConfigurationError] = []
    late: list[ConfigurationError] = []
    contradictions: list[str] = []
    for path in (directory / "hb.conf", *sorted((directory / "conf.d").glob("*.conf"))):
        if path.exists():
            contradictions += _read_file(path, values, under_root, errors, late if allows_late else errors)
    if errors:
        raise ConfigurationErrors(errors)
    fence_devices = reject_shared_devices(values["fences"])
    contradictions += (device.refusal for device in fence_devices if device.wrong)
    values["resets_at_once"] = _resets_at_once(_build_record(Settings, values))
    values.update(
        fences=fence_devices, nonfatal_errors=tuple(contradictions), late=tuple(located_errors(late))
    )
    return _build_record(Settings, {**values, "policies": _build_record(Policies, values)})


def _read_file(
    path: Path,
    option_values: dict[str, Any],
    has_own_root: bool,
    errors: list[ConfigurationError],
    late_errors: list[ConfigurationError],
) -> tuple[str, ...]:
    """Read the settings of one file into `option_values`; return the file's contradictions."""
    try:
        config_file = read(path, known=Keywords(frozenset(OPTIONS)))
    except ConfigurationErrors as read_errors:
        errors.extend(read_errors.errors)
        return ()
    for section in config_file.sections:
        if is_device_section(section):
            device, section_errors = read_device(config_file, section)
            errors.extend(section_errors)
            if device is not None:
                option_values["fences"] += (device,)
            continue
        if section == credentials.ETCD_SECTION:
            option_values[section], section_errors, access_errors = read_access(config_file)
            errors.extend(section_errors)
            late_errors.extend(access_errors)
            continue
        for entry in config_file.entries(section):
            entry_error = partial(ConfigurationError, str(path), entry.line, f"{section}.{entry.key}")
            if section != HB_SECTION or entry.key not in OPTIONS:
                errors.append(entry_error(_why_unknown(section, entry.key)))
                continue
            try:
                option_values[entry.key] = _parse_option(entry.key, entry.value, has_own_root)
            except _UnknownAccountError as error:
                option_values[entry.key] = one_word(entry.value)
                late_errors.append(entry_error(str(error)))
            except ValueError as error:
                errors.append(entry_error(f"{error}{non_ascii_hint(entry.value)}"))
    return tuple(str(contradiction) for contradiction in config_file.conflicting_repeats)


def _why_unknown(section: str, keyword: str) -> str:
    if section != HB_SECTION:
        text = f"unknown section [{section}]; only [{HB_SECTION}], [etcd] and [fence#N] are read here"
        return tie_breaker_refusal(section) or text
    return tie_breaker_refusal(keyword) or f"unknown keyword (have {', '.join(sorted(OPTIONS))})"


def _parse_option(keyword: str, text: str, has_own_root: bool) -> object:
    """Return the value of an option; raises ValueError or _UnknownAccountError."""
    command_line, _, is_quoted = parse_value(text, Kind.PATH)
    if keyword == "notify" and len(command_line.split()) > 1 and not is_quoted:
        program = command_line.split()[0]
        raise ValueError(f"{program} gets no arguments here: name a script that calls it with them")
    is_list = OPTIONS[keyword] is _parse_names
    value = OPTIONS[keyword](text if is_list else one_word(text))
    _check_reset(keyword, value, has_own_root)
    return value


def _check_reset(option_name: str, value: Any, has_own_root: bool) -> None:
    """Refuse settings that would reset a shared machine, or end the host's process 1."""
    # Raises ValueError, whose text gives the reason.
    if option_name == "reset" and value is ResetKind.PROCESS1 and not has_own_root:
        raise ValueError("process1 is for nodes with a root directory of their own (OSVC_ROOT)")
    if not has_own_root:
        return
    if option_name == "watchdog" and value:
        raise ValueError("not with OSVC_ROOT: it would reset the machine, which this node shares")
    if value in (ResetKind.SYSRQ, ResetKind.WATCHDOG):
        raise ValueError(
            f"{value.value} is not possible with OSVC_ROOT: it would reset the machine, which this node "
            "shares (have auto, which is none here; none; process1)"
        )


def _resets_at_once(settings: Settings) -> bool:
    """Tell whether a node that missed its own takeover is reset at once, without stopping services."""
    # Configuring a watchdog, or `reset = process1`, implies consent to resets. `reset = watchdog` is
    # excluded, because only the guardian process can use the watchdog device.
    return settings.reset is ResetKind.PROCESS1 or (
        settings.reset is ResetKind.AUTO and bool(settings.watchdog)
    )


_signature_of = functools.cache(inspect.signature)  # the files are checked every few seconds


def _build_record(record_type: Callable[..., Record], values: Mapping[str, Any]) -> Record:
    """Build a record from the keywords that match its fields; a field's suffix `_s` is ignored."""
    params = _signature_of(record_type).parameters
    kwargs = {name: values[name.removesuffix("_s")] for name in params if name.removesuffix("_s") in values}
    return record_type(**kwargs)
