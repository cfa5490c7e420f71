"""What a site's driver may still import from a release (`agent/released_imports.ini`). Our code does not."""

from __future__ import annotations

import subprocess
from typing import Any, Sequence

from opensvc_hb.linux.process.bounded_io import OUTPUT_BYTES_MAX, communicate


def run_bounded(
    argv: Sequence[str],
    limit_s: float,
    words: str = "",
    most_bytes: int = OUTPUT_BYTES_MAX,
    undecoded: str = "replace",
    **options: Any,
) -> subprocess.CompletedProcess[str]:
    """Run a program; raises OSError, also for output beyond `most_bytes`, or subprocess.TimeoutExpired."""
    pipe = subprocess.PIPE
    process = subprocess.Popen(
        list(argv),
        **{"stdin": pipe if words else subprocess.DEVNULL, "stdout": pipe, "stderr": pipe, **options},
    )
    outputs = communicate(process, limit_s, words, most_bytes, is_cut=False, undecoded=undecoded)
    return subprocess.CompletedProcess(list(argv), process.returncode, *outputs)
