"""Which questions does `hbmgr add` ask on a terminal? Enter accepts what the nodes suggest."""

from __future__ import annotations

import re
from typing import Mapping, Sequence

from opensvc_hb.cli.hbmgr.add.shared_disk import common_disks
from opensvc_hb.cli.hbmgr.provisioning import questions
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    DiskFacts,
    NodeFacts,
)
from opensvc_hb.cli.hbmgr.provisioning.service_plan import PROGRAM_KINDS, parse_mount, shared_networks
from opensvc_hb.parsing.printable import size_text

ALL_STACKS = "all stacks"  # stands for a kind of application in the answer of `choose_programs`


def choose_programs(service: str, programs: Mapping[str, Sequence[str]]) -> tuple[str, list[str]]:
    """Return the application's kind and names; propose its namesake, all stacks, or the only one."""
    candidates: list[tuple[str, str]] = []
    for kind, names in programs.items():
        candidates += [(kind, name) for name in names]
    matches = [
        number for number, (_, name) in enumerate(candidates, 1) if service in re.split(r"[/@.]", name)
    ]
    default = int(len(candidates) == 1)
    lines = [f"{name}  ({PROGRAM_KINDS[kind].description} that runs here)" for kind, name in candidates]
    stack_count = len(programs.get("compose", ()))
    if stack_count > 1:
        lines.append(f"all {stack_count} compose stacks, on one disk and one address")
        candidates.append((ALL_STACKS, ALL_STACKS))
        default = len(candidates)
    if len(matches) == 1:
        default = matches[0]
    lines += ["another systemd unit", "a start script"]
    candidates += [("unit", ""), ("script", "")]

    def parse_numbers(answer: str) -> list[tuple[str, str]]:
        words = answer.replace(",", " ").split() or [""]
        chosen = [candidates[questions.parse_number(len(lines), word) - 1] for word in words]
        if len(chosen) > 1 and {kind for kind, _ in chosen} not in ({"unit"}, {"compose"}):
            raise ValueError("only systemd units can be combined, or only compose files")
        return chosen

    print(
        "\nWhat is to run on one node at a time? For several units, type their numbers in the order of start."
    )
    questions.show_list(lines)
    chosen = questions.prompt("Number", str(default or ""), parse_numbers)
    kind = chosen[0][0]
    question = "Its name" if kind == "unit" else "Its path"
    return kind, [name or questions.prompt(question, "", questions.word) for _, name in chosen]


def choose_disk(service: str, node_facts: Mapping[str, NodeFacts], needs_bytes: int, has_data: bool) -> str:
    """Return the disk for the data, "" for none; only an application without data has "none" proposed."""
    disks = common_disks([facts.disks for facts in node_facts.values()])
    print(
        "\nAll nodes see these disks, and nobody uses them:" if disks else "\nThe nodes share no free disk."
    )
    name_width = max(map(len, disks), default=0)
    for name, disk in disks.items():
        content = " ".join(filter(None, (disk.type or "empty", disk.label and f"'{disk.label}'")))
        print(f"  {name:<{name_width}}  {size_text(disk.size_bytes):>9}  {content}")
    default = _proposed_disk(service, disks, needs_bytes) if has_data else "none"
    return _prompt_optional("Disk for its data", default)


def _proposed_disk(service: str, disks: Mapping[str, DiskFacts], needs_bytes: int) -> str:
    """Return the disk with the service's label, the largest blank one, or the only one that fits."""
    for name, disk in disks.items():
        if disk.label == service[:16]:
            return name
    fitting = [name for name, disk in disks.items() if usable_bytes(disk.size_bytes) > needs_bytes]
    blank = [name for name in fitting if not disks[name].type]
    if blank:
        return max(blank, key=lambda name: disks[name].size_bytes)
    return fitting[0] if len(fitting) == 1 else ""


def usable_bytes(size_bytes: int) -> int:
    """Return how much fits on a disk after mkfs: the journal, the inodes and the reserve take the rest."""
    return int(size_bytes * 0.85) - (4 << 20)


def choose_mount(default: str) -> str:
    return questions.prompt("Directory on which the disk is mounted", default, parse_mount)


def choose_address(nodes: Mapping[str, NodeFacts]) -> list[str]:
    answer = _prompt_optional(f"Address that moves with it, a free one of {shared_networks(nodes)}", "none")
    return [answer] if answer else []


def choose_source(data_holders: Sequence[str], default: str) -> str:
    """Return whose data the service gets."""

    def validate(answer: str) -> str:
        if answer not in data_holders:
            raise ValueError(f"{' or '.join(data_holders)} is needed")
        return answer

    return questions.prompt(f"Whose data are the right ones: {' or '.join(data_holders)}", default, validate)


def confirm(question: str, default: bool = True) -> bool:
    return questions.confirm(question, "yes" if default else "no")


def _prompt_optional(prompt: str, default_answer: str) -> str:
    answer = questions.prompt(f"{prompt}, or none", default_answer, questions.word)
    return "" if answer == "none" else answer
