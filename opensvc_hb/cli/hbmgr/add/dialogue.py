"""Which questions does `hbmgr add` ask on a terminal? Enter accepts what the nodes suggest."""

from __future__ import annotations

import os
import re
from typing import Any, Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.cli.hbmgr.add.plan import PROGRAMS, mount_point, networks_of
from opensvc_hb.cli.hbmgr.setup import questions
from opensvc_hb.linux.written_places import Place, is_of_the_node, volume_of

Looked = Mapping[str, Mapping[str, Any]]  # the facts of each node, this node first


def program(service: str, programs: Mapping[str, Sequence[str]]) -> Tuple[str, str]:
    """Return the application's kind and name; propose the only one, or one named as the service."""
    running = [(kind, name) for kind, names in programs.items() for name in names]
    alike = [at for at, (_, name) in enumerate(running, 1) if service in re.split(r"[/@.]", name)]
    print("\nWhat is to run on one node at a time?")
    texts = [f"{name}  ({PROGRAMS[kind].what} that runs here)" for kind, name in running]
    proposal = alike[0] if len(alike) == 1 else int(len(running) == 1)
    number = questions.one_of([*texts, "another systemd unit", "a start script"], "Number", proposal)
    if number <= len(running):
        return running[number - 1]
    kind = "unit" if number == len(running) + 1 else "script"
    return kind, questions.asked("Its name" if kind == "unit" else "Its path", "", questions.word)


def disk(service: str, looked: Looked, needs_bytes: int, has_data: bool) -> str:
    """Return the disk for the data, "" for none; only an application without data has "none" proposed."""
    own = next(iter(looked.values()))
    shared: Dict[str, Mapping[str, Any]] = {
        name: found
        for name, found in own["disks"].items()
        if all(seen["disks"].get(name) == found for seen in looked.values())
    }
    print(
        "\nAll nodes see these disks, and nobody uses them:" if shared else "\nThe nodes share no free disk."
    )
    width = max(map(len, shared), default=0)
    for name, found in shared.items():
        content = " ".join(filter(None, (found["type"] or "empty", found["label"] and f"'{found['label']}'")))
        print(f"  {name:<{width}}  {questions.size_text(found['size_bytes']):>9}  {content}")
    fitting = [name for name in shared if usable_bytes(shared[name]["size_bytes"]) > needs_bytes]
    candidates: List[str] = [name for name in shared if shared[name]["label"] == service[:16]]
    candidates += sorted(
        (it for it in fitting if not shared[it]["type"]), key=lambda it: -shared[it]["size_bytes"]
    )
    candidates += fitting * (len(fitting) == 1)
    return _unless_none("Disk for its data", next(iter(candidates), "") if has_data else "none")


def usable_bytes(size_bytes: int) -> int:
    """Return how much fits on a disk after mkfs: the journal, the inodes and the reserve take the rest."""
    return int(size_bytes * 0.85) - (4 << 20)


def mount(service: str, compose_file: str, places: Sequence[Place], homes: Sequence[str]) -> str:
    """Return the mount point; propose the project's directory, or a directory with the application's data."""
    folders = [os.path.dirname(compose_file)] if compose_file else []  # noqa: PTH120 - text
    folders += [each.path for each in places if not each.obstacle and not volume_of(each.path)]
    proposal = next((it for it in (*folders, *homes) if not is_of_the_node(it)), f"/srv/{service}")
    return questions.asked("Directory on which the disk is mounted", proposal, mount_point)


def address(looked: Looked) -> List[str]:
    found = _unless_none(f"Address that moves with it, a free one of {networks_of(looked)}", "none")
    return [found] if found else []


def source(holders: Sequence[str], proposal: str) -> str:
    """Return whose data the service gets."""

    def one(answer: str) -> str:
        if answer not in holders:
            raise ValueError(f"{' or '.join(holders)} is needed")
        return answer

    return questions.asked(f"Whose data are the right ones: {' or '.join(holders)}", proposal, one)


def agrees(question: str, proposal: bool = True) -> bool:
    return questions.is_wanted(question, "yes" if proposal else "no")


def _unless_none(what: str, proposal: str) -> str:
    answer = questions.asked(f"{what}, or none", proposal, questions.word)
    return "" if answer == "none" else answer
