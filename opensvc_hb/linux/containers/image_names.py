"""Interprets the name of an image. Pure."""

from __future__ import annotations


def is_pinned(name: str) -> bool:
    """Tell whether a name has a digest. Most engines learn such a name only by a pull, and not by a load."""
    return "@" in name


def name_to_save(name: str, image_id: str) -> str:
    """Return a name for exactly one image: without a tag, `docker save` takes all tags of the repository."""
    has_tag = ":" in name.rpartition("/")[2]
    digits = image_id.removeprefix("sha256:")
    is_id = digits.startswith(name) or name.startswith(digits)
    return name if has_tag or is_id else f"{name}:latest"
