"""Figure 5.2 of the thesis: the most that a worker and the server receive in one iteration.

FL-GAN's traffic depends on the networks alone, MD-GAN's grows with the batch. Nothing is trained.

python examples/thesis/traffic_by_batch.py [FIGURE.png]
"""

import sys
from bisect import bisect_left
from pathlib import Path

from p2pgan.config.toml import config_from
from p2pgan.inspect.pictures import COLORS, finish, logarithmic
from p2pgan.paper import PAGE_INCHES, marker, new_figure, publish, styled
from p2pgan.run.traffic_formulas import communication

WORKERS = 10
MODELS = {"MNIST": "mlp-mnist", "CIFAR-10": "cnn-cifar10"}
THESIS = {"MNIST": 550, "CIFAR-10": 400}
"""The batch sizes up to which section 5.2.4 finds MD-GAN the cheaper."""
METHODS = {
    "fl-gan": {"algorithm": "fl-gan", "exchange": {"moments": "stay"}},
    "md-gan": {"algorithm": "md-gan", "md": {"moments": "reset"}},
    "md-gan in bytes": {"algorithm": "md-gan", "md": {"moments": "reset", "images": "bytes"}},
}
"""As in the thesis, Adam's moments do not travel."""
SIDES = {"worker": "-", "server": "--"}
BATCHES = [round(10 ** (step / 8)) for step in range(33)]


def inbound(model: str, method: str, side: str, batch: int) -> int:
    """Bytes received in the busiest iteration, in which a discriminator moves as well."""
    settings = {"model": model, "nodes": WORKERS, "batch_size": batch, **METHODS[method]}
    each = communication(config_from({**settings, "train": {"conditional": True}}, at=method))
    if side == "server":
        return each.coordinator_receives or 0
    return (each.worker_receives or 0) + (each.between_workers or 0)


def crossing(model: str, method: str, side: str) -> int:
    """The smallest batch size at which a method receives at least as much as FL-GAN."""
    level = inbound(model, "fl-gan", side, 1)
    return 1 + bisect_left(range(1, 10**6), level, key=lambda b: inbound(model, method, side, b))


@styled()
def draw(path: Path) -> None:
    caption = f"Most bytes received in an iteration against batch size; n = {WORKERS}"
    figure = new_figure(2.8, PAGE_INCHES, f"{caption}; dotted: the thesis's crossing")
    panels = figure.subplots(1, len(MODELS), sharey=True)
    for axes, (data, model) in zip(panels, MODELS.items(), strict=True):
        for series, method in enumerate(METHODS):
            for side, style in SIDES.items():
                if side == "server" and method == "md-gan in bytes":
                    continue  # feedback stays float32
                sizes = [inbound(model, method, side, batch) / 1e6 for batch in BATCHES]
                look = {"color": COLORS[series], **marker(series, len(BATCHES))}
                axes.plot(BATCHES, sizes, linestyle=style, label=f"{method}, {side}", **look)
        axes.axvline(THESIS[data], color="grey", linestyle=":", label="crossing in the thesis")
    for axes, data in zip(panels, MODELS, strict=True):
        finish(axes, data, x="batch size", y="MB received" if axes is panels[0] else "", log=True)
        axes.set_xlim(BATCHES[0], BATCHES[-1])
        logarithmic(axes, "x")
    figure.legend(*panels[0].get_legend_handles_labels(), loc="outside lower center", ncols=3)
    publish(figure, path)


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
