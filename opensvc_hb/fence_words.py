"""The fencing method of a service's `[stonith#N]` section, as the list of arguments that the daemon receives.

They are a command with its arguments, or a fence agent with its options: `agent:fence_ipmilan`, `ip=n2-card`.
Passwords are among these, so nobody prints them. Pure.
"""

from __future__ import annotations

import re
from typing import Mapping, NamedTuple, Optional, Sequence, Tuple

AGENT = re.compile(r"fence_[a-z0-9_]+")
_MARK = "agent:"


class AgentWords(NamedTuple):
    """A fence agent and its options."""

    agent: str
    options: Tuple[Tuple[str, str], ...]


def agent_words(agent: str, options: Mapping[str, str]) -> Tuple[str, ...]:
    return (f"{_MARK}{agent}", *(f"{name}={value}" for name, value in options.items()))


def read_agent(words: Sequence[str]) -> Optional[AgentWords]:
    """Return the fence agent and options in `args`; None if they are a plain command."""
    if not words[0].startswith(_MARK):
        return None
    options = (word.partition("=") for word in words[1:])
    return AgentWords(words[0][len(_MARK) :], tuple((name, value) for name, _, value in options))
