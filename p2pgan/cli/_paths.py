"""Parses the paths of images on the command line."""

from pathlib import Path

from p2pgan.library.paths import absolute


def images_path(text: str) -> Path:
    """Parses a path. It refuses an empty one, which `Path` would take for the working directory."""
    absolute(text)
    return Path(text)
