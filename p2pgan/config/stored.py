"""What the settings of a stored run mean where they lack keys of later versions."""

from collections.abc import Mapping
from typing import Any


def as_continued(tables: Mapping[str, Any]) -> dict[str, Any]:
    """The settings by which a stored run goes on: MD-GAN keeps its number of batches."""
    split = tables.get("md")
    if tables.get("algorithm") != "md-gan" or not isinstance(split, Mapping):
        return dict(tables)
    return {**tables, "md": {"logarithm": "natural", **split}}


def as_replayed(tables: Mapping[str, Any]) -> dict[str, Any]:
    """The settings by which a stored run is repeated: with the rules of its version."""
    return {"revision": 1, **as_continued(tables)}
