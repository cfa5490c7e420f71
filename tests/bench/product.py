"""The benchmarks measure what a user has: the installed wheel, run by the system's own Python.

The interpreter matters as much as our code: Debian's is built with the compiler's profile, and does in
18 ms the loop for which one that was built without takes 45 ms. The development environment may
have another one.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import NoReturn, Sequence

from tests.nodes import LabError

_HERE = Path(__file__).resolve().parent
ENVIRONMENT = _HERE.parent.parent / "build/bench/environment"


def runs_this() -> bool:
    """Tell whether this process is run by the installed product's interpreter."""
    return Path(sys.prefix) == ENVIRONMENT


def install() -> None:
    """Install this tree's wheel, anew.

    Raises:
        LabError: that failed.
    """
    argv = [str(_HERE / "install-product"), str(ENVIRONMENT)]
    done = subprocess.run(argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
    if done.returncode:
        raise LabError(f"{argv[0]}: exit status {done.returncode}: {done.stderr}")


def go_on_there(program: str, arguments: Sequence[str]) -> NoReturn:
    """Be the same program, run by the installed product's interpreter."""
    python = str(ENVIRONMENT / "bin/python")
    os.execv(python, [python, program, *arguments])
