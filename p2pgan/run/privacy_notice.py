"""The notice that a private run shows before it begins, and the limits of its guarantee."""

from typing import Final

import numpy as np

from p2pgan.config._model_kind import model_kind
from p2pgan.run._guarantee import Guarantee, promised
from p2pgan.run.experiment import Experiment

_DELTA_MAX: Final = 1e-3
"""The largest δ that gets no warning."""

_OUTLOOKS: Final = (
    (1000, "varied images that are useful for training a classifier"),
    (250, "recognizable but blurred images"),
    (80, "little more than a mean image of each class"),
    (0, "noise, and classes may be missing: bring more images, or allow a larger ε"),
)
"""The expected image quality, by the number of images per class and site divided by σ."""


def notice(
    plan: Experiment, node: str | None = None, guarantee: Guarantee | None = None
) -> list[str]:
    """Returns lines that tell the user a run's guarantee, its limits, and what quality to expect.

    They cover `node`, or by default all nodes. `guarantee` is the run's record, if it has one
    already. Without differential privacy there are no lines.
    """
    config, nodes = plan.config, [node] if node else [*plan.shards]
    guarantee = guarantee or promised(plan, node)
    if guarantee is None:
        return []
    unit = guarantee.unit
    lines = [guarantee.text, f"ε does not cover: {'; '.join(guarantee.not_covered)}"]
    if guarantee.delta > _DELTA_MAX:
        lines.append(
            f"warning: δ = {guarantee.delta:g} allows that share of the {unit}s to be revealed "
            "outright; choose a `privacy.delta` well below 1 divided by their number"
        )
    if config.start_from is not None:
        lines.append("warning: ε does not cover the images on which `--from` was trained")
    if not model_kind(config.model).traits.is_private:
        how = f"it trains by DP-SGD with the loss `{config.train.loss}`, without the tuned defaults"
        better = "`train` and `simulate` do far better if you leave `model` unset"
        return [*lines, f"{how}; expect poor images. With `privacy.epsilon`, {better}"]
    counts = []
    for one in nodes:
        shard = plan.shards[one]
        labels = plan.dataset.labels[shard] if plan.model.classes else np.zeros_like(shard)
        pairs = np.unique([labels, plan.dataset.patients_of(shard)], axis=1)
        counts += np.unique(pairs[0], return_counts=True)[1].tolist()
    usual = int(np.median(counts))
    outlook = next(text for least, text in _OUTLOOKS if usual / config.privacy.noise >= least)
    if (least := 25 * config.privacy.noise) > min(counts):
        lines.append(f"warning: a class with under {least:,.0f} {unit}s at a site may be left out")
    return [*lines, f"with about {usual:,} {unit}s of a class at a site, expect {outlook}"]
