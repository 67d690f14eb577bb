"""The notice that a private run shows before it begins, and the limits of its guarantee."""

from typing import Final

import numpy as np

from p2pgan.gan.models import is_mixture
from p2pgan.run.experiment import Experiment

NOT_COVERED: Final = (
    "the class names, and the model's size and color, if they were taken from the images",
    "with DP-SGD, the number of images or patients",
    "the value range of an array of floats, or of images that a program hands over",
    "the held-out test images, and all that reads them: scores, `best`, early stopping, an audit",
    "the timing of messages",
    "other runs on the same images, whose ε adds to this one",
)

_OUTLOOKS: Final = (
    (1000, "varied images that are useful for training a classifier"),
    (250, "recognizable but blurred images"),
    (80, "little more than a mean image of each class"),
    (0, "noise, and classes may be missing: bring more images, or allow a larger ε"),
)
"""The expected image quality, by the number of images per class and site divided by σ."""


def notice(plan: Experiment, node: str | None = None) -> list[str]:
    """Returns lines that tell the user a run's (ε, δ) guarantee and what image quality to expect.

    They cover `node`, or by default all nodes. Without differential privacy there are none.
    """
    config, nodes = plan.config, [node] if node else [*plan.shards]
    if not config.privacy.is_on or not plan.shards.keys() >= {*nodes} or not nodes:
        return []
    spent = plan.price.epsilon(min(map(plan.units, nodes)), config.iterations)
    unit = "image" if plan.dataset.patients is None else "patient"
    lines = [f"differential privacy of every {unit}: ε {spent:.3g} at δ {config.privacy.delta:g}"]
    if not is_mixture(config.model):
        how = f"it trains by DP-SGD with the loss `{config.train.loss}`, without the tuned defaults"
        better = "`train`, `simulate` and `study new` do far better if you leave `model` unset"
        return [*lines, f"{how}; expect poor images. With `privacy.epsilon`, {better}"]
    counts = []
    for one in nodes:
        shard = plan.shards[one]
        labels = plan.dataset.labels[shard] * bool(plan.model.classes)
        pairs = np.unique([labels, plan.dataset.patients_of(shard)], axis=1)
        counts += np.unique(pairs[0], return_counts=True)[1].tolist()
    usual = int(np.median(counts))
    outlook = next(text for least, text in _OUTLOOKS if usual / config.privacy.noise >= least)
    if (least := 25 * config.privacy.noise) > min(counts):
        lines.append(f"warning: a class with under {least:,.0f} {unit}s at a site may be left out")
    return [*lines, f"with about {usual:,} {unit}s of a class at a site, expect {outlook}"]
