"""The class mix card: each node's image counts by class, as far as its log has them."""

from itertools import compress
from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard.answers import Json
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.verdict import (
    are_uneven,
)


def mix_of(timeline: Timeline) -> dict[str, Any]:
    """Returns how many training images of each class each node holds, with the class names.

    Nodes with images of their own may have different classes, which are matched by name.
    """
    classes, held = timeline.history.shards()
    counts = (one.classes for one in held.values() if one.classes)
    is_held = [*map(any, zip(*counts, strict=True))]  # the card can be saved, so it names no others
    classes = [*compress(classes, is_held)]
    shards = [
        {
            "id": node,
            "images": one.images,
            "is_private": bool(one.is_private),
            "counts": one.classes and [*compress(one.classes, is_held)],
        }
        for node in timeline.nodes
        if (one := held.get(node)) is not None
    ]
    return {"classes": classes, "shards": shards, "is_uneven": are_uneven(held.values())}


async def get_mix(run: WatchedRun, _: Request) -> Response:
    return Json(mix_of(run.timeline))
