"""Lists what the files of this node's services name, also those of removed services. Changes nothing."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from opensvc_hb.agent.config.names import SUFFIXES, is_service_name, list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.config.values import value_of
from opensvc_hb.agent.service.change import BadNameError
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing import text_file
from opensvc_hb.parsing.ini import read

APPLICATION_KEYWORDS = ("unit", "script", "name", "container_name", "file")  # these name an application
WHOLE_DOCKER = "dockerd"  # the type of the node's own docker; it is its name, too


@dataclass(frozen=True)
class FormerService:
    """A removed service."""

    path: str = ""  # the kept copy of its file
    disk: str = ""
    mount: str = ""
    keywords: Mapping[str, str] = field(default_factory=dict)  # those of its compose project


def service_files(root: Root, name: str) -> list[Path]:
    """Return the files of a service; usually it has one or none."""
    if not is_service_name(name):
        raise BadNameError(name)
    return list(filter(Path.exists, (root.etc / f"{name}{suffix}" for suffix in SUFFIXES)))


def own_file_text(root: Root, name: str) -> str:
    """Return the text of a service's file on this node; a missing file is empty."""
    paths = service_files(root, name)
    return text_file.read(paths[0]) if paths else ""


def removed_services_dir(root: Root) -> Path:
    return root.var / "hb/removed"


def former_service(root: Root, node: str, program: str) -> FormerService | None:
    for path in sorted(removed_services_dir(root).glob("*"), key=lambda path: -path.stat().st_ctime):
        with contextlib.suppress(HbError):  # skip an invalid service file
            config = ResolvedConfig(read(path, known=KEYS), path.stem, node)
            programs = [name.removesuffix(".service") for name in values_in(config, APPLICATION_KEYWORDS)]
            programs += [name for name in values_in(config, ["type"]) if name == WHOLE_DOCKER]
            if program.removesuffix(".service") in programs:
                keywords = _compose_keywords(config, program)
                disk = value_of(config, "fs#1", "dev")
                return FormerService(str(path), disk, value_of(config, "fs#1", "mnt"), keywords)
    return None


def _compose_keywords(config: ResolvedConfig, compose_file: str) -> dict[str, str]:
    for section in config.file.sections:
        if section.startswith("container#") and value_of(config, section, "file") == compose_file:
            return {entry.key: entry.value for entry in config.file.entries(section) if entry.key != "subset"}
    return {}


def services_by_mount_point(root: Root, node: str) -> dict[str, str]:
    services: dict[str, str] = {}
    for config in service_configs(root, node):
        services.update(dict.fromkeys(values_in(config, ["mnt"]), config.svcname))
    return services


def service_configs(root: Root, node: str) -> Iterator[ResolvedConfig]:
    for svcname in list_services(root):
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            yield ResolvedConfig(read(service_file(root, svcname), known=KEYS), svcname, node)


def configured_values(root: Root, node: str, *keywords: str) -> Iterator[str]:
    for config in service_configs(root, node):
        yield from values_in(config, keywords)


def values_in(config: ResolvedConfig, keywords: Sequence[str]) -> Iterator[str]:
    for section in config.file.sections:
        with contextlib.suppress(HbError):  # a reference that cannot be resolved
            yield from filter(None, (value_of(config, section, keyword) for keyword in keywords))
