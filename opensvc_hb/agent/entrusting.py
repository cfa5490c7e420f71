"""Does a launcher have another daemon run its application? Then a dedicated resource is safer.

We cannot see a program that systemd or docker runs for a launcher, or keep it from starting at boot. If the
lease expires before its stop ends, the node is reset. Only literal commands in a script are detected.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Callable, Iterator, Tuple

from opensvc_hb.agent.service_file.scopes import scopes_of
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.ini import Configuration, Notice

_BYTES_MAX = 65536
_OPTIONS = r"(?:\s+-{1,2}[\w=.-]+)*"
_NAME = r"""["']?([\w@.\\:-]+)"""
# So called, or by the launcher's own first word.
_START = r"""(?:(?:re)?start|["']?\$\{?[1@*]\}?["']?)(?!\w)"""
_CALLS: Tuple[Tuple[re.Pattern[str], Callable[[str], str]], ...] = (
    (
        re.compile(rf"\bsystemctl{_OPTIONS}\s+{_START}{_OPTIONS}(?:\s+{_NAME})?"),
        lambda name: f"systemd run it: write  unit = {name or 'NAME'}  in place of script",
    ),
    (
        re.compile(rf"(?:^|[;&|\s])service\s+{_NAME}\s+{_START}"),
        lambda name: f"systemd run it: write  unit = {name}  in place of script",
    ),
    (
        re.compile(rf"\bpodman\s+(?:run\b|{_START})()"),
        lambda _: "podman run it: write a section [container#N] with type = podman",
    ),
    (
        re.compile(r"\bpodman\s+(?:play|kube)()\b"),
        lambda _: "podman run it: make it a unit (podman-systemd.unit(5)), and write  unit = NAME",
    ),
    (
        re.compile(rf"\bdocker(?:-compose|\s+compose)\s(?:[^;&|]*\s)?(?:up\b|{_START})()"),
        lambda _: "docker run it: write a section [container#N] with type = compose",
    ),
    (
        re.compile(rf"\bvirsh\s(?:[^;&|]*\s)?(?:create\b|{_START})(?:\s+{_NAME})?"),
        lambda _: "libvirt run it: write a section [container#N] with type = kvm",
    ),
    (
        re.compile(rf"\bdocker\s+(?:run\b|{_START})()"),
        lambda _: "docker run it: write a section [container#N] with type = docker",
    ),
)


def entrusting_launchers(service: Service, file: Configuration) -> Iterator[Notice]:
    scopes = tuple(scopes_of(service.node, service.nodes, service.drpnodes))
    for member in service.of_group("app"):
        for keyword, program in () if member.disable else member.resource.programs():
            said = member.resource.options.get(keyword)
            what = better_than(" ".join(said) if isinstance(said, tuple) else _text_of(program))
            if what and keyword in ("script", "start"):
                entry = file.lookup(member.rid, keyword, scopes)
                line = file.section_lines.get(member.rid, 0) if entry is None else entry.line
                yield Notice(
                    file.path, line, f"{member.rid}.{keyword}", f"it has {what}: docs/applications.md"
                )


def better_than(text: str) -> str:
    """If a script starts a program through another daemon, return advice on the resource to use."""
    for line in text.splitlines():
        if line.lstrip().startswith("#"):
            continue
        for call, words in _CALLS:
            found = call.search(line)
            if found is not None:
                return words(found.group(1) or "")
    return ""


def _text_of(program: str) -> str:
    """Return the text of a script; "" if the file is unreadable or does not begin with `#!`."""
    try:
        with Path(program).open("rb") as file:
            data = file.read(_BYTES_MAX)
    except OSError:
        return ""
    return data.decode(errors="replace") if data.startswith(b"#!") else ""
