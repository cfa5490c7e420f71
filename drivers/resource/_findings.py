"""Short ways to make findings. Shared by drivers; not a driver."""

from __future__ import annotations

from typing import Iterable

from opensvc_hb.agent.resource import Finding, Severity


def findings_of(severity: Severity, messages: Iterable[str], keyword: str = "") -> list[Finding]:
    """Return a finding for each message that is not empty."""
    return [Finding(message, severity=severity, keyword=keyword) for message in messages if message]
