"""Figure 5.2 of the thesis: the most that a worker and the server receive in one iteration.

FL-GAN's traffic depends on the networks alone, MD-GAN's grows with the batch. Nothing is trained,
and as in the thesis, Adam's moments do not travel.

python examples/thesis/traffic_by_batch.py [FIGURE.png]
"""

import sys
from bisect import bisect_left
from pathlib import Path
from typing import NamedTuple

from matplotlib.figure import Figure


class Sizes(NamedTuple):
    """The numbers of values in a model's networks, with ten classes, and in one of its images."""

    generator: int
    discriminator: int
    image: int


SIZES = {
    "mlp-mnist": Sizes(716_560, 670_219, 28 * 28),
    "cnn-cifar10": Sizes(2_933_187, 2_711_643, 3 * 32 * 32),
}
MODELS = {"MNIST": "mlp-mnist", "CIFAR-10": "cnn-cifar10"}
THESIS = {"MNIST": 550, "CIFAR-10": 400}
"""The batch sizes up to which section 5.2.4 finds MD-GAN the cheaper."""
WORKERS = 10
VALUE_BYTES = 4
METHODS = {"fl-gan": "#0072B2", "md-gan": "#D55E00", "md-gan in bytes": "#009E73"}
SIDES = {"worker": "-", "server": "--"}
BATCHES = [round(10 ** (step / 8)) for step in range(33)]


def inbound(model: str, method: str, side: str, batch: int) -> int:
    """Bytes received in the busiest iteration, in which a discriminator moves as well."""
    generator, discriminator, image = SIZES[model]
    if method == "fl-gan":
        return VALUE_BYTES * (generator + discriminator) * (WORKERS if side == "server" else 1)
    if side == "server":  # a gradient for each image
        return WORKERS * batch * image * VALUE_BYTES
    values = batch * image
    pixels = values + VALUE_BYTES if method == "md-gan in bytes" else values * VALUE_BYTES
    return 2 * (pixels + batch * VALUE_BYTES) + VALUE_BYTES * discriminator  # with the labels


def crossing(model: str, method: str, side: str) -> int:
    """The smallest batch size at which a method receives at least as much as FL-GAN."""
    level = inbound(model, "fl-gan", side, 1)
    return 1 + bisect_left(range(1, 10**6), level, key=lambda b: inbound(model, method, side, b))


def draw(path: Path) -> None:
    figure = Figure(figsize=(7, 3.2), dpi=200, layout="constrained")
    panels = figure.subplots(1, len(MODELS), sharey=True)
    for axes, (data, model) in zip(panels, MODELS.items(), strict=True):
        for method, color in METHODS.items():
            for side, style in SIDES.items():
                if side == "server" and method == "md-gan in bytes":
                    continue  # feedback stays float32
                sizes = [inbound(model, method, side, batch) / 1e6 for batch in BATCHES]
                axes.loglog(BATCHES, sizes, style, color=color, label=f"{method}, {side}")
        axes.axvline(THESIS[data], color="grey", linestyle=":", label="crossing in the thesis")
        axes.set(title=data, xlabel="batch size", xlim=(BATCHES[0], BATCHES[-1]))
    panels[0].set_ylabel("MB received")
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", ncols=3)
    figure.savefig(path)


def main(path: Path) -> None:
    print("batch size from which MD-GAN receives more than FL-GAN")
    for data, model in MODELS.items():
        worker, server = (crossing(model, "md-gan", side) for side in SIDES)
        rounded = crossing(model, "md-gan in bytes", "worker")
        told = f"worker {worker} (in bytes {rounded}), server {server}"
        print(f"{data}: {told}; thesis: about {THESIS[data]}")
    draw(path)
    print(path)


if __name__ == "__main__":
    main(Path(sys.argv[1] if len(sys.argv) > 1 else "traffic-by-batch.png"))
