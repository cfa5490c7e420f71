"""Which questions does setup ask on a terminal, for the settings that the options omit?

Each question shows its default in brackets, which an empty line accepts. After an invalid answer one line
explains the error, and the question is repeated.
"""

from __future__ import annotations

import getpass
import sys
from functools import partial
from typing import Callable, Sequence, TypeVar

from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import SharedNet
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.parsing.printable import size_text

Parsed = TypeVar("Parsed")

GUARD_CHOICES = (
    "a disk that both see; 1 MiB of it is enough",
    "an etcd on a third machine: docs/witness.md",
    "a management card (IPMI) in each node, which powers it off: docs/fencing.md",
    "nothing: when all networks are cut, both nodes run the services",
)
GUARD_DISK, GUARD_ETCD, GUARD_BMCS, GUARD_NONE = range(1, 5)


def prompt(question: str, default_answer: str, parse_answer: Callable[[str], Parsed]) -> Parsed:
    """Repeat a question until the answer is valid."""
    # `default_answer` is used for an empty line; "" means no default. `parse_answer` converts an answer, or
    # raises ValueError with the reason.
    while True:
        print(f"{question}{f' [{default_answer}]' if default_answer else ''}: ", end="", flush=True)
        line = sys.stdin.readline()
        if not line:
            print()
            raise SetupRefused("the question was not answered: nothing was changed")
        try:
            return parse_answer(line.strip() or default_answer)
        except ValueError as error:
            print(f"  {error}")


def word(answer: str) -> str:
    if len(answer.split()) != 1:
        raise ValueError("one word is needed")
    return answer


def choose_one(choice_texts: Sequence[str], question: str, default: int = 0) -> int:
    """Show a list, and return the number of the chosen item."""
    show_list(choice_texts)
    return prompt(question, str(default) if default else "", partial(parse_number, len(choice_texts)))


def show_list(choice_texts: Sequence[str]) -> None:
    for number, text in enumerate(choice_texts, 1):
        print(f"  {number}  {text}")


def parse_number(highest: int, answer: str) -> int:
    if not (answer.isascii() and answer.isdigit() and 1 <= int(answer) <= highest):
        raise ValueError(f"a number from 1 to {highest} is needed")
    return int(answer)


def choose_nets(
    own_node: str, peer_node: str, shared_nets: Sequence[SharedNet], parse: Callable[[str], list[SharedNet]]
) -> list[SharedNet]:
    print(f"\n{own_node} and {peer_node} are both in these networks:")
    for net in shared_nets:
        print(f"  {net.here.interface:<15}  {net.here.address:<15}  {net.there.address}")
    return prompt("Which may carry the beats?", ",".join(net.here.interface for net in shared_nets), parse)


def choose_guard(has_disks: bool) -> int:
    """Ask which guard will distinguish a dead node from an isolated one."""
    print("\nHow is the cluster to tell a dead node from one that is only unreachable?")
    return choose_one(GUARD_CHOICES, "Number", GUARD_DISK if has_disks else 0)


def choose_disk(disks: Sequence[tuple[str, int]]) -> str:
    if not disks:
        example_paths = "/dev/mapper/... or /dev/disk/by-id/..."
        print(f"\nNo empty disk has the same lasting name on both nodes: {example_paths}")
        return prompt("Its name", "", word)
    print("\nThese are empty, and both nodes have one of that name. The heartbeat needs one for itself:")
    return disks[choose_one([f"{name}  {size_text(size)}" for name, size in disks], "Number", 1) - 1][0]


def prompt_secret(question: str) -> str:
    try:
        return getpass.getpass(f"{question}: ")
    except EOFError:
        raise SetupRefused("the question was not answered: nothing was changed") from None


def confirm(question: str, default: str = "yes") -> bool:
    def yes_or_no(answer: str) -> bool:
        if answer.lower() not in ("yes", "y", "no", "n"):
            raise ValueError("yes or no is needed")
        return answer.lower().startswith("y")

    return prompt(f"\n{question}", default, yes_or_no)
