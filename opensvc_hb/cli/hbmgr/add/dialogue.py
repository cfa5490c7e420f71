"""Which questions does `hbmgr add` ask on a terminal? Enter accepts what the nodes suggest."""

from __future__ import annotations

import os
import re
from typing import Any, Mapping, Sequence

from opensvc_hb.cli.hbmgr.provisioning import questions
from opensvc_hb.cli.hbmgr.provisioning.service_plan import PROGRAMS, parse_mount, shared_networks
from opensvc_hb.linux.tracking.data_paths import DataPlace, is_node_folder, volume_of

NodeFacts = Mapping[str, Mapping[str, Any]]  # the facts of each node, this node first


def choose_program(service: str, programs: Mapping[str, Sequence[str]]) -> tuple[str, str]:
    """Return the application's kind and name; propose the only one, or one named as the service."""
    running = [(kind, name) for kind, names in programs.items() for name in names]
    matches = [index for index, (_, name) in enumerate(running, 1) if service in re.split(r"[/@.]", name)]
    print("\nWhat is to run on one node at a time?")
    texts = [f"{name}  ({PROGRAMS[kind].description} that runs here)" for kind, name in running]
    default = matches[0] if len(matches) == 1 else int(len(running) == 1)
    number = questions.choose_one([*texts, "another systemd unit", "a start script"], "Number", default)
    if number <= len(running):
        return running[number - 1]
    kind = "unit" if number == len(running) + 1 else "script"
    return kind, questions.prompt("Its name" if kind == "unit" else "Its path", "", questions.word)


def choose_disk(service: str, node_facts: NodeFacts, needs_bytes: int, has_data: bool) -> str:
    """Return the disk for the data, "" for none; only an application without data has "none" proposed."""
    own_facts = next(iter(node_facts.values()))
    shared: dict[str, Mapping[str, Any]] = {
        name: info
        for name, info in own_facts["disks"].items()
        if all(facts["disks"].get(name) == info for facts in node_facts.values())
    }
    print(
        "\nAll nodes see these disks, and nobody uses them:" if shared else "\nThe nodes share no free disk."
    )
    width = max(map(len, shared), default=0)
    for name, info in shared.items():
        content = " ".join(filter(None, (info["type"] or "empty", info["label"] and f"'{info['label']}'")))
        print(f"  {name:<{width}}  {questions.size_text(info['size_bytes']):>9}  {content}")
    fitting = [name for name in shared if usable_bytes(shared[name]["size_bytes"]) > needs_bytes]
    candidates: list[str] = [name for name in shared if shared[name]["label"] == service[:16]]
    blank = [name for name in fitting if not shared[name]["type"]]
    candidates += sorted(blank, key=lambda name: -shared[name]["size_bytes"])
    candidates += fitting * (len(fitting) == 1)
    return _prompt_optional("Disk for its data", next(iter(candidates), "") if has_data else "none")


def usable_bytes(size_bytes: int) -> int:
    """Return how much fits on a disk after mkfs: the journal, the inodes and the reserve take the rest."""
    return int(size_bytes * 0.85) - (4 << 20)


def choose_mount(service: str, compose_file: str, places: Sequence[DataPlace], homes: Sequence[str]) -> str:
    """Return the mount point; propose the project's directory, or a directory with the application's data."""
    folders = [os.path.dirname(compose_file)] if compose_file else []  # noqa: PTH120 - text
    folders += [place.path for place in places if not place.obstacle and not volume_of(place.path)]
    default = next((folder for folder in (*folders, *homes) if not is_node_folder(folder)), f"/srv/{service}")
    return questions.prompt("Directory on which the disk is mounted", default, parse_mount)


def choose_address(nodes: NodeFacts) -> list[str]:
    answer = _prompt_optional(f"Address that moves with it, a free one of {shared_networks(nodes)}", "none")
    return [answer] if answer else []


def choose_source(holders: Sequence[str], default: str) -> str:
    """Return whose data the service gets."""

    def validate(answer: str) -> str:
        if answer not in holders:
            raise ValueError(f"{' or '.join(holders)} is needed")
        return answer

    return questions.prompt(f"Whose data are the right ones: {' or '.join(holders)}", default, validate)


def confirm(question: str, default: bool = True) -> bool:
    return questions.confirm(question, "yes" if default else "no")


def _prompt_optional(prompt: str, default: str) -> str:
    answer = questions.prompt(f"{prompt}, or none", default, questions.word)
    return "" if answer == "none" else answer
