"""The class mix card: each node's image counts by class, as far as its log has them."""

from typing import Any, Final

import numpy as np
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard.answers import Json
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.dashboard.state.watched import WatchedRun

UNEVEN_SHARE: Final = 0.1
"""Shards are uneven if equalizing them would relabel this share of images, beyond chance."""

UNEVEN_SIZE: Final = 2
"""Shards are also uneven above this ratio of the largest to the smallest."""


def mix_of(timeline: Timeline) -> dict[str, Any]:
    """The names of all classes, and each node's counts in their order.

    Nodes with images of their own may have different classes, which are matched by name.
    """
    held = {
        node: (shard, dict(zip(start.class_names or (), shard.classes or (), strict=False)))
        for _, start in timeline.starts
        for node, shard in (start.shards or {}).items()
    }
    classes = list(dict.fromkeys(name for _, counts in held.values() for name in counts))
    shards: list[dict[str, Any]] = [
        {
            "id": node,
            "images": shard.images,
            "is_private": bool(shard.is_private),
            "counts": [counts.get(name, 0) for name in classes] if counts else None,
        }
        for node in timeline.nodes
        if node in held
        for shard, counts in [held[node]]
    ]
    sizes = [shard["images"] for shard in shards if shard["images"] and not shard["is_private"]]
    is_uneven = max(sizes, default=0) > UNEVEN_SIZE * min(sizes, default=0)
    is_uneven |= _skew([shard["counts"] for shard in shards if shard["counts"]]) > UNEVEN_SHARE
    return {"classes": classes, "shards": shards, "is_uneven": is_uneven}


def _skew(counts: list[list[int]]) -> float:
    """Total variation between the nodes' mixes and that of all, less that of a random deal."""
    counts_NC = np.array(counts, dtype=float).clip(0)
    if not (total := counts_NC.sum()):
        return 0.0
    even_NC = np.outer(counts_NC.sum(1), counts_NC.sum(0)) / total
    chance_NC = np.sqrt(2 / np.pi * even_NC)  # about the mean deviation of a Poisson count
    return float((abs(counts_NC - even_NC) - chance_NC).sum() / (2 * total))


async def get_mix(run: WatchedRun, _: Request) -> Response:
    return Json(mix_of(run.timeline))
