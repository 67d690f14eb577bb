"""The pictures of `p2pgan train`: samples during the run, and real beside generated images."""

from pathlib import Path
from typing import Final

import torch
from torch import Tensor

from p2pgan.gan.checkpoint import load
from p2pgan.inspect.pictures import image_rows
from p2pgan.pixels import to_float
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import site_names
from p2pgan.run.results.saved import Run
from p2pgan.run.scoring import spread_out
from p2pgan.seeds import EVERYONE, stream

_PREVIEW: Final = "preview.png"
COMPARISON: Final = "real-and-generated.png"
"""It is kept outside `pictures/`, which is meant for sharing, because it shows real images."""

_COLUMNS, _SITES_MAX = 10, 6


def draw_preview(plan: Experiment, directory: RunDirectory, generator_P: Tensor) -> Path:
    """Writes generated images to the run's `preview.png`, and returns its path.

    If the generator tells sites apart, each has a labeled row.
    """
    names, rows = site_names(plan.config, plan.nodes), {}
    if (table := plan.size_table) is not None and len(plan.nodes) > 1:
        for site in spread_out(plan.nodes, _SITES_MAX):
            if table.view(generator_P)[:, table.slot(site)].any():  # its weights have arrived
                own_P = plan.for_site(generator_P, site)
                rows[names[site]] = plan.scoring.part_of_all(own_P, site, _COLUMNS).numpy()
    if not rows:
        images_KCHW = plan.scoring.part_of_all(generator_P, EVERYONE, 4 * _COLUMNS)
        rows = {str(n): row.numpy() for n, row in enumerate(torch.split(images_KCHW, _COLUMNS), 1)}
    image_rows(rows, directory.path / _PREVIEW)
    return directory.path / _PREVIEW


def draw_comparison(plan: Experiment, directory: RunDirectory) -> None:
    """Writes a picture with two rows per site: its real images, and generated ones like them.

    The generated images come from the node with the best score.
    """
    best = directory.read_summary()["best"]
    node = best["node"] if best else Run.open(directory.path).saved_nodes[0]
    generator_P = load(directory.checkpoint(node), plan.model).generator
    plan.read_local_states(dict.fromkeys(plan.nodes, directory.checkpoint(node)))
    names, rows = site_names(plan.config, plan.nodes), {}
    for site in spread_out(plan.nodes, _SITES_MAX):
        chosen = stream(plan.config.seed, site, "sheet").permutation(plan.shards[site])[:_COLUMNS]
        rows[f"{names[site]}: real"] = to_float(plan.dataset.images[chosen])
        generated_KCHW = plan.scoring.part_of_all(plan.for_site(generator_P, site), site, _COLUMNS)
        rows[f"{names[site]}: generated"] = generated_KCHW.numpy()
    image_rows(rows, directory.path / COMPARISON)
