"""Pictures of samples: previews during a run, real beside generated images, and masks."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np
from torch import Tensor

from p2pgan.config.image_form import VOID, Meaning
from p2pgan.data.sheets import overlaid
from p2pgan.errors import RecordError
from p2pgan.files import made_whole, private, write_atomic
from p2pgan.gan.checkpoint import load
from p2pgan.gan.model import Model
from p2pgan.gan.sampler import Sampler, separated, stretched, unknown_classes, with_masks
from p2pgan.pixels import Floats, to_float
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.scoring import spread_out
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from p2pgan.seeds import EVERYONE, stream
from p2pgan.views.pictures import png, rows_figure

_PREVIEW: Final = "preview.png"
COMPARISON: Final = "real-and-generated.png"
"""It is kept outside `pictures/`, which is meant for sharing, because it shows real images."""

_COLUMNS, _SITES_MAX, _ROWS_MAX = 10, 6, 12
_WIDTH_MAX: Final = 1280
"""A row of large images has fewer columns, so that it has at most so many pixels."""


class _Kind(NamedTuple):
    """What a row of a preview shows: the images of a generator, of one class if `label` is set."""

    weights_P: Tensor
    site: str
    label: int | None = None


def draw_preview(plan: LoadedPlan, directory: RunDirectory, generator_P: Tensor) -> Path:
    """Writes generated images to the run's `preview.png`, and returns its path.

    Each row is labeled with its site and its class, as far as the generator tells them apart.
    """
    kinds = _kinds(plan, generator_P)
    rows = {name: _generated(plan, kind, _columns(plan.model)) for name, kind in kinds.items()}
    if not rows:
        samples_KCHW = _generated(plan, _Kind(generator_P, EVERYONE), 4 * _columns(plan.model))
        rows = {str(n): row for n, row in enumerate(np.split(samples_KCHW, 4), 1)}
    write_atomic(directory.path / _PREVIEW, _draw(plan, rows), RecordError)
    return directory.path / _PREVIEW


def _generated(plan: LoadedPlan, kind: _Kind, count: int) -> Floats:
    """Returns the samples of a row, with the channels of any masks."""
    if not plan.model.kind.mask_labels:
        return plan.scoring.part_of_all(kind.weights_P, kind.site, count, _label=kind.label).numpy()
    sampler = Sampler(plan.model, {kind.site: kind.weights_P}, seed=plan.config.seed)
    names = plan.class_names if plan.config.train.conditional else ()
    return with_masks(replace(sampler, class_names=tuple(names))).images(count, kind.label)


def _real(plan: LoadedPlan, places: np.ndarray) -> Floats:
    """Returns some training images in the same form."""
    images_KCHW, masks = to_float(plan.dataset.images[places]), plan.dataset.masks
    if masks is None:
        return images_KCHW
    one_hot = np.eye(1 + VOID, 1 + plan.model.kind.mask_labels, dtype=np.float32)[masks[places]]
    return np.concatenate([images_KCHW, one_hot.transpose(0, 3, 1, 2)], 1)


def _draw(plan: LoadedPlan, rows: Mapping[str, Floats]) -> bytes:
    """Draws labeled rows of samples. Below a row with masks, these are drawn over its images."""
    shown = {}
    for name, row in rows.items():
        samples_KCHW = stretched(row, plan.config.site.aspect)
        shown[name], masks_KHW = separated(samples_KCHW, plan.model.image_shape[0])
        if masks_KHW is not None:
            shown[f"{name}, masks"] = overlaid(shown[name], masks_KHW, plan.config._mask_meaning)
    return png(rows_figure(shown, ""))


def side_by_side(samples_KCHW: Floats, channels: int, *, _meaning: Meaning | None = None) -> Floats:
    """Returns pictures of some samples: each image, and beside it any mask drawn over it."""
    images_KCHW, masks_KHW = separated(samples_KCHW, channels)
    if masks_KHW is None:
        return images_KCHW
    drawn_KCHW = overlaid(images_KCHW, masks_KHW, _meaning)
    return np.concatenate([np.broadcast_to(images_KCHW, drawn_KCHW.shape), drawn_KCHW], 3)


def _columns(model: Model) -> int:
    return max(1, min(_COLUMNS, _WIDTH_MAX // model.image_shape[-1]))


def _kinds(plan: LoadedPlan, generator_P: Tensor) -> dict[str, _Kind]:
    """Returns the rows of a preview by their labels.

    Each class of each site has a row. If those are too many, each class has one for all sites.
    """
    names, sites = site_names(plan.config, plan.nodes), {}
    if (table := plan.size_table) is not None and len(plan.nodes) > 1:
        for site in spread_out(plan.nodes, _SITES_MAX):
            if table.view(generator_P)[:, table.slot(site)].any():  # its weights have arrived
                sites[names[site]] = _Kind(plan.for_site(generator_P, site), site)
    if not plan.config.train.conditional or plan.model.step == "own":
        return sites
    of_sites = {
        f"{site}: {name}": kind
        for site, whole in sites.items()
        for name, kind in _by_class(plan, whole).items()
    }
    if 0 < len(of_sites) <= _ROWS_MAX:
        return of_sites
    classes = _by_class(plan, _Kind(generator_P, EVERYONE))
    return {name: classes[name] for name in spread_out([*classes], _ROWS_MAX)}


def _by_class(plan: LoadedPlan, whole: _Kind) -> dict[str, _Kind]:
    """Divides a row into one for each class that its generator has learned."""
    unknown = unknown_classes(plan.model, whole.weights_P)
    return {
        name: whole._replace(label=label)
        for label, name in enumerate(plan.class_names)
        if label not in unknown
    }


def draw_comparison(plan: LoadedPlan, directory: RunDirectory) -> None:
    """Writes a picture with two rows per site: its real images, and generated ones like them.

    The generated images come from the node with the best score. Only the owner can read the file.
    """
    best = directory.read_summary()["best"]
    node = best["node"] if best else Run.open(directory.path).saved_nodes[0]
    generator_P = load(directory.checkpoint(node), plan.model).generator
    plan.read_local_states(dict.fromkeys(plan.nodes, directory.checkpoint(node)))
    names, rows = site_names(plan.config, plan.nodes), {}
    for site in spread_out(plan.nodes, _SITES_MAX):
        chosen = stream(plan.config.seed, site, "sheet").permutation(plan.shards[site])[
            : _columns(plan.model)
        ]
        rows[f"{names[site]}: real"] = _real(plan, chosen)
        kind = _Kind(plan.for_site(generator_P, site), site)
        rows[f"{names[site]}: generated"] = _generated(plan, kind, _columns(plan.model))
    with made_whole(directory.path / COMPARISON, RecordError) as part, private(part) as file:
        file.write(_draw(plan, rows))
