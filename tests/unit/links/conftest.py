import tempfile
from pathlib import Path

import pytest


@pytest.fixture
def image():
    """An image file on a file system with direct I/O (a tmpfs may have none)."""
    with tempfile.TemporaryDirectory(prefix="links-", dir="/var/tmp") as directory:
        path = Path(directory) / "hb.img"
        path.write_bytes(bytes(1 << 20))
        yield path
