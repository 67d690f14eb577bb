"""Dropout always, only early or only late, and stochastic depth, in a residual perceptron.

Source: T. Lopès-Quintas's lecture "Rien ne sert de courir, il faut partir à point", part 3 and
exercise 6. It gives no figure, but expects early dropout to help a network that underfits, and late
dropout or stochastic depth one that overfits.

    python examples/thesis/early_dropout.py  # after `p2pgan data download mnist`

On MNIST at 14 x 14: the mean training loss and test accuracy of three seeds, with its range.

                        underfits: 16 wide, 20,000 images   overfits: 96 wide, 1,000 images
    none                0.288   91.0 % (90.0 to 92.1)       0.0002   87.7 % (87.6 to 87.8)
    dropout             0.291   91.3 % (91.0 to 91.8)       0.0271   87.1 % (86.6 to 87.5)
    early dropout       0.265   91.7 % (91.1 to 92.5)       0.0003   88.4 % (87.3 to 89.2)
    late dropout        0.296   91.2 % (91.1 to 91.4)       0.0136   87.3 % (86.5 to 87.7)
    stochastic depth    0.307   90.9 % (89.6 to 91.9)       0.0038   87.9 % (87.5 to 88.4)

Early dropout fits the small network best, as expected, but its accuracy is within the scatter of
seeds. Neither late dropout nor stochastic depth clearly helps the large one in these 800 steps.
A dropped block is still computed, so no time is saved.
"""

import argparse
from collections.abc import Sequence
from statistics import mean

import torch
from torch import Tensor, nn
from torch.nn.functional import adaptive_avg_pool2d, cross_entropy

import p2pgan

BLOCKS, SIDE = 3, 14
REGIMES = {"underfits": (16, 20000), "overfits": (96, 1000)}  # width, training images
CASES = {  # rate of dropout, p_L, and from which share of the training to which they apply
    "none": (0.0, 1.0, 0.0, 0.0),
    "dropout": (0.3, 1.0, 0.0, 1.0),
    "early dropout": (0.3, 1.0, 0.0, 0.25),
    "late dropout": (0.3, 1.0, 0.25, 1.0),
    "stochastic depth": (0.0, 0.5, 0.0, 1.0),
}


class Drop(nn.Module):
    """In the given steps, keeps each value or each `whole` example with a probability."""

    def __init__(self, kept: float, steps: range, whole: bool = False) -> None:
        super().__init__()
        self.kept, self.steps, self.whole = kept, steps, whole
        self.register_buffer("step", torch.zeros(()))  # a buffer: each node has its own

    def forward(self, x: Tensor) -> Tensor:
        if not self.training or self.kept == 1:
            return x
        p = torch.where(
            (self.steps.start <= self.step) & (self.step < self.steps.stop), self.kept, 1
        )
        self.step += 1
        return x * ((torch.rand_like(x[:, :1] if self.whole else x) < p) / p)  # the mean stays


def survival(block: int, last: float) -> float:
    """p_l = 1 - l/L (1 - p_L), so that L - (L + 1)(1 - p_L)/2 blocks are expected."""
    return 1 - block / BLOCKS * (1 - last)


class Network(nn.Module):
    def __init__(self, width: int, rate: float, last: float, steps: range) -> None:
        super().__init__()
        self.first, self.last = nn.Linear(SIDE**2, width), nn.Linear(width, 10)
        self.blocks = nn.ModuleList(
            nn.Sequential(
                nn.Linear(width, width),
                nn.ReLU(),
                Drop(1 - rate, steps),
                nn.Linear(width, width),
                Drop(survival(block, last), steps, whole=True),
            )
            for block in range(1, BLOCKS + 1)
        )

    def forward(self, x: Tensor) -> Tensor:
        h = self.first(x)
        for block in self.blocks:
            h = h + block(h)
        return self.last(h.relu())


def train(network: Network, data: Sequence[Tensor], iterations: int, seed: int) -> p2pgan.Run:
    run = p2pgan.simulate(
        model=p2pgan.Learner(network, batch_size=64, learning_rate=0.002),
        data=tuple(data),
        algorithm="standalone",
        nodes=1,
        iterations=iterations,
        train={"beta1": 0.9},
        score={"every": 0},
        engine={"threads": 1},
        seed=seed,
        progress=False,
    )
    if run.interrupted:
        raise KeyboardInterrupt
    return run


def main(
    dataset: str = "mnist", iterations: int = 800, seeds: int = 3, regimes: Sequence[str] = REGIMES
) -> dict[tuple[str, str], tuple[float, float]]:
    """Prints and returns the means of the training loss, without dropout, and the test accuracy."""
    x, y, x_test, y_test = p2pgan.dataset(dataset)
    x, x_test = (
        (adaptive_avg_pool2d(part, SIDE).mean(1).flatten(1) + 1) / 2 for part in (x, x_test)
    )
    found = {}
    for regime in regimes:
        width, images = REGIMES[regime]
        data = x[:images], y[:images], x_test, y_test
        for case, (rate, last, start, stop) in CASES.items():
            steps, losses, shares = range(int(start * iterations), int(stop * iterations)), [], []
            for seed in range(seeds):
                torch.manual_seed(seed)
                run = train(Network(width, rate, last, steps), data, iterations, seed)
                losses.append(cross_entropy(run.network()(data[0]), data[1]).item())
                shares.append(100 * run.scores[-1]["accuracy"])
            loss, share = found[regime, case] = mean(losses), mean(shares)
            spread = f"{min(shares):.1f} to {max(shares):.1f}"
            print(f"{regime:<11}{case:<18}loss {loss:.4f}   accuracy {share:.1f} % ({spread})")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--dataset", default="mnist", help="`digits` needs no download")
    parser.add_argument("--iterations", type=int, default=800, help="of 64 images")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--regimes", nargs="+", choices=REGIMES, default=REGIMES)
    options = parser.parse_args()
    if options.seeds < 1:
        parser.error(f"expected --seeds above 0, got {options.seeds}")
    try:
        main(**vars(options))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
