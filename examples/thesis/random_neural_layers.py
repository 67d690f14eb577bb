"""Random Neural Layers (RNL) in the place of fully connected ones (FCL), in every combination.

Source: thesis, "Perspectives", tables 5.5 to 5.7. A neuron is a queue, whose input both excites
and inhibits it through weights that are never negative.

    python examples/thesis/random_neural_layers.py
    python examples/thesis/random_neural_layers.py --table 5.6 --iterations 1000  # or 5.7

They need `p2pgan data download mnist`, or `cifar10`. Accuracy in per cent, one seed; R is an RNL:

    5.5, perceptron, MNIST    RRR    RRF    RFR    RFF    FRR    FRF    FFR    FFF
    thesis, 20 epochs       96.39  97.16  97.22  97.31  94.78  98.06  98.35  98.31
    here, 2 epochs           95.3   95.7   96.0   96.0   97.3   97.5   97.2   96.8

    after convolutions                RR     RF     FR     FF
    5.6, MNIST      thesis, 12     98.12  98.68  98.96  99.03
                    here, 1         97.8   98.4   98.0   98.4
    5.7, CIFAR-10   thesis, 50     75.57  50.83  83.92  81.17
                    here, 1.3       41.9   44.3   46.2   52.6

On MNIST a last RNL is about as good as an FCL, as the thesis concludes. Its lead on CIFAR-10 does
not show in so short a training. The thesis gives no sizes, initial weights or loss: ours are small
networks whose outputs are logits. As in its equation, an activation may exceed 1.
"""

import argparse
from collections.abc import Sequence
from functools import partial
from itertools import pairwise, product

import torch
from torch import Tensor, nn

import p2pgan

TABLES = {  # data set, channels of the convolutions, hidden neurons, the thesis's accuracies
    "5.5": ("mnist", [], [128, 128], [96.39, 97.16, 97.22, 97.31, 94.78, 98.06, 98.35, 98.31]),
    "5.6": ("mnist", [16, 32], [64], [98.12, 98.68, 98.96, 99.03]),
    "5.7": ("cifar10", [16, 16, 32, 32], [64], [75.57, 50.83, 83.92, 81.17]),
}


class RandomNeuralLayer(nn.Module):
    """a = W⁺x / (W⁻x + μ), for inputs that are not negative; it needs no activation."""

    def __init__(self, inputs: int, neurons: int) -> None:
        super().__init__()
        self.plus, self.minus = (  # skewed, since even weights would make all neurons alike
            nn.Parameter(torch.randn(neurons, inputs).relu() / inputs**0.5) for _ in range(2)
        )
        self.mu = nn.Parameter(torch.ones(neurons))

    def forward(self, x: Tensor) -> Tensor:
        with torch.no_grad():  # back to the allowed values, which the last step may have left
            self.plus.clamp_(min=0)
            self.minus.clamp_(min=0)
            self.mu.clamp_(min=0.01)
        return (x @ self.plus.T) / (x @ self.minus.T + self.mu)


class Network(nn.Module):
    """Convolutions, of which every other halves the image, then a layer of each of `kinds`."""

    def __init__(
        self, shape: Sequence[int], channels: list[int], hidden: list[int], kinds: Sequence[str]
    ) -> None:
        super().__init__()
        self.layers = nn.Sequential()
        for place, (before, after) in enumerate(pairwise([shape[0], *channels])):
            self.layers.extend([nn.Conv2d(before, after, 3, 2 - place % 2, 1), nn.ReLU()])
        if channels:
            self.layers.append(nn.MaxPool2d(2))
        self.layers.append(nn.Flatten())
        sizes = [self.layers(torch.zeros(1, *shape)).shape[1], *hidden, 10]
        for kind, size in zip(kinds, pairwise(sizes), strict=True):
            layer = [RandomNeuralLayer(*size)] if kind == "RNL" else [nn.Linear(*size), nn.ReLU()]
            self.layers.extend(layer)
        if kinds[-1] == "FCL":
            self.layers.pop(-1)  # no ReLU on logits

    def forward(self, images: Tensor) -> Tensor:
        return self.layers((images + 1) / 2)


def main(
    table: str = "5.5", iterations: int = 2000, dataset: str | None = None, seed: int = 0
) -> dict[str, float]:
    """Prints and returns the accuracy of each row of a table, in per cent."""
    name, channels, hidden, thesis = TABLES[table]
    shape, found = p2pgan.dataset(dataset or name)[0].shape[1:], {}

    def learner(kinds: Sequence[str]) -> p2pgan.Learner:
        return p2pgan.Learner(Network(shape, channels, hidden, kinds), input_shape=tuple(shape))

    for kinds, theirs in zip(product(["RNL", "FCL"], repeat=len(hidden) + 1), thesis, strict=True):
        run = p2pgan.simulate(
            model=partial(learner, kinds),
            data=dataset or name,
            algorithm="standalone",
            nodes=1,
            iterations=iterations,
            batch_size=64,
            train={"learning_rate": 0.002, "beta1": 0.9},
            score={"every": 0},
            engine={"threads": 1},
            seed=seed,
            progress=False,
        )
        if run.interrupted:
            raise KeyboardInterrupt
        row = " ".join(kinds)
        found[row] = 100 * run.scores[-1]["accuracy"]
        print(f"{row:<14}{found[row]:5.1f} %   thesis, on {name}: {theirs:.2f} %")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--table", choices=TABLES, default="5.5")
    parser.add_argument("--iterations", type=int, default=2000, help="of 64 images")
    parser.add_argument("--dataset", help="in the place of the table's; `digits` needs no download")
    parser.add_argument("--seed", type=int, default=0)
    try:
        main(**vars(parser.parse_args()))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
