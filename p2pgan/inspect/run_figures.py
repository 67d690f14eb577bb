"""The figures in a run's `pictures/`."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy.typing as npt

from p2pgan.files import natural
from p2pgan.inspect._named import site_names, with_site_names
from p2pgan.inspect.algorithms import as_used
from p2pgan.inspect.pictures import recognition_figure, samples_figure, scores_figure
from p2pgan.inspect.summary import summarise
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.picture import overlay_figure
from p2pgan.paper import publish
from p2pgan.record.recognition import Recognitions
from p2pgan.record.rundir import RunDirectory
from p2pgan.types import COORDINATOR


def draw_run(
    directory: RunDirectory,
    overlay: Overlay,
    algorithm: str,
    images: Mapping[str, npt.NDArray[Any]],
) -> list[Path]:
    """Saves figures of a run's samples, score curves and graph of nodes in its `pictures/` folder.

    `images` holds the generated images by node id. Returns the paths of the PNG files.

    Raises:
        RecordError: if a file cannot be written.
    """
    figures, recognitions = {}, Recognitions()
    summary = summarise(directory, recognitions)
    if images:
        names = {COORDINATOR: COORDINATOR, **site_names(directory)}
        rows = {
            names.get(node, f"node {node}"): images[node] for node in sorted(images, key=natural)
        }
        figures["samples"] = samples_figure(rows, "Generated images at the end")
    curves = partial(
        scores_figure, summary.curves, has_ms=summary.has_ms, real_fid=summary.verdict.real_fid
    )
    figures["scores"] = curves()
    if any(point.time_s is not None for point in summary.curves.scores):
        figures["scores-time"] = curves(by_time=True)
    figures["overlay"] = overlay_figure(as_used(with_site_names(overlay, directory), algorithm))
    if recognitions.last:
        figures["discriminators"] = recognition_figure(recognitions)
    paths = [directory.pictures / f"{name}.png" for name in figures]
    for figure, path in zip(figures.values(), paths, strict=True):
        publish(figure, path)
    return paths
