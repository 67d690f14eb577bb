"""Serves a node's samples to the film card and the map: saved ones, or else from a checkpoint."""

import math
import threading
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from starlette.concurrency import run_in_threadpool

from p2pgan.dashboard.state.timeline import SavedSamples
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.data.sheets import PIXELS_MAX, png_sheet, rearranged
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.paths import data_dir
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import SamplesSaved
from p2pgan.types import COORDINATOR
from p2pgan.views.pictures import file_inside

if TYPE_CHECKING:
    from p2pgan.results.saved import SampleStrip

_GENERATING: Final = threading.Lock()
"""Keeps one generator in memory at a time, although a map asks for thirty nodes at once."""


async def film_of(run: WatchedRun, node: str, end: int) -> dict[str, Any]:
    """Lists the sample images that a node saved within the first `end` log records, oldest first.

    A worker without any gets the coordinator's; failing that, samples are generated from a
    checkpoint. An entry includes the FID if the generator was scored at that iteration.
    """
    saved = _saved(run, node, end)
    if not saved and (saved := _saved(run, COORDINATOR, end)):
        node = COORDINATOR
    frames = [
        {"iterations": one.iterations, "count": one.count, "record": record + 1}
        for record, one in saved
    ]
    strip = None if frames else await _from_checkpoint(run, node, end)
    if strip is not None:
        frames = [{"iterations": strip.iterations, "count": strip.count, "record": end}]
    scores = run.timeline.scores.between(0, run.timeline.count)
    own = scores[scores["node"] == run.timeline.index(node)]
    fids = {scored: fid for scored, fid in own[["scored", "fid"]].tolist() if math.isfinite(fid)}
    frames = [
        one | {"fid": fids[one["iterations"]]} if one["iterations"] in fids else one
        for one in frames
    ]
    return {"node": node, "frames": frames, "is_from_checkpoint": strip is not None}


async def sheet_of(run: WatchedRun, node: str, end: int, images: int, columns: int) -> bytes | None:
    """Returns a PNG grid of a node's newest samples as of the first `end` log records, or `None`.

    The grid has up to `images` images, in `columns` columns.
    """
    for _, one in reversed(run.timeline.samples_of(node, end)):
        if path := run.picture(node, one.iterations):
            return await run_in_threadpool(_sheet_in, path, one, images, columns)
    strip = await _from_checkpoint(run, node, end)
    return rearranged(strip.png, strip.count, strip.count, images, columns) if strip else None


def _sheet_in(path: Path, saved: SamplesSaved, images: int, columns: int) -> bytes | None:
    if path.stat().st_size > 4 * PIXELS_MAX:
        return None
    return rearranged(path.read_bytes(), saved.count, saved.columns, images, columns)


def _saved(run: WatchedRun, node: str, end: int) -> list[SavedSamples]:
    """Returns the saved samples whose files exist; a copied log may lack them."""
    saved = run.timeline.samples_of(node, end)
    return [(record, one) for record, one in saved if run.picture(node, one.iterations)]


async def _from_checkpoint(run: WatchedRun, node: str, end: int) -> SampleStrip | None:
    """Generates sample images from a checkpoint that the node saved within the first `end` records.

    Returns `None` if no such checkpoint is left.
    """
    own = run.timeline.pictures.between(0, run.timeline.count)
    own = own[own["node"] == run.timeline.index(node)]
    rows = own[own["record"] < end]
    if not len(rows) or not isinstance(run.log, RunDirectory):
        return None
    try:
        last = run.log.checkpoint(node)
    except RecordError:  # the id is not a valid folder name
        return None
    kept = last, last.with_name("best.safetensors")
    paths = [path for path in kept if file_inside(run.log.path, path)]
    iterations = math.inf if len(rows) == len(own) else int(rows["iterations"].max())
    return await run_in_threadpool(_make, run.log.run_toml, paths, iterations) if paths else None


def _make(run_toml: Path, paths: list[Path], iterations: float) -> SampleStrip | None:
    with _GENERATING:
        from p2pgan.results.saved import kept_samples  # PyTorch takes seconds to load

        return kept_samples(run_toml, paths, iterations)


@lru_cache(maxsize=32)
def real_sheet(path: Path, _edition: object) -> bytes | None:
    """Returns a PNG of six real images of the run at `path`; `None` if this machine lacks them.

    `_edition` is only a cache key, which changes when the run is replaced.
    """
    with _GENERATING, suppress(P2PGanError, OSError):
        from p2pgan.results.saved import Run  # PyTorch takes seconds to load

        return png_sheet(Run.open(path).real_images(data_dir(), 6), 2)
    return None
