"""A member's GAN makes digits that only its victim holds, with and without differential privacy.

Source: thesis, "Perspectives", on curious participants, after Hitaj et al. (2017); the thesis
gives no figure. The victim holds the digits 0 to 4, the member 5 to 9. They share only a
discriminator that also classifies. The member trains its own generator against it and teaches it
that the results are fake, so the victim's training keeps showing what real ones look like.

    python examples/thesis/gan_attack.py --picture attack.png

It needs `p2pgan data download mnist`, and ε needs the extra `privacy`.

On MNIST at 14 x 14, one seed; a classifier that has learned from other images judges:

                     real, held out  nothing received  no privacy  ε = 10  ε = 1  ε = 0.3
    recognised                 91 %               0 %       100 %    79 %   29 %     13 %
    distance                   0.21              0.33        0.29    0.37   0.51     0.68

The distance is to the victim's nearest image. The member gets the look of a class, not copies: its
images lie farther than held-out ones. Those of one digit are much alike, so shares are coarse;
chance is 10 %. ε protects single images, and at 10 the classifier still tells most classes.
A simulation has one ε for all nodes; a member without noise of its own may get more.
"""

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import torch
from matplotlib.figure import Figure
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, cross_entropy

import p2pgan

SECRET, MEMBER = 5, "1"  # only node 0 holds the digits below SECRET


def only_discriminators(at: p2pgan.Exchange) -> Sequence[str]:
    return at.neighbors if at.nets == ("D",) else []


def perceptron(inputs: int, outputs: int, *last: nn.Module) -> nn.Module:
    return nn.Sequential(nn.Linear(inputs, 128), nn.LeakyReLU(0.2), nn.Linear(128, outputs), *last)


def attack(x: Tensor, y: Tensor, **settings: Any) -> tuple[Tensor, Tensor]:
    """Trains both nodes; the member's images of the victim's digits, and which it asked for."""
    pixels = x[0].numel()
    run = p2pgan.simulate(
        data=[(x[y < SECRET], y[y < SECRET]), (x[y >= SECRET], y[y >= SECRET])],
        model=lambda: p2pgan.Model(
            perceptron(16 + 10, pixels, nn.Tanh()), perceptron(pixels, 1 + 10), classes=10
        ),
        train={"conditional": True, "ema": 0.99, "learning_rate_g": 1e-3, "learning_rate_d": 1e-3},
        batch_size=64,
        score={"every": 0},
        engine={"threads": 1},
        progress=False,
        **settings,
    )
    if run.interrupted:
        raise KeyboardInterrupt
    made = [run.sample(200, node=MEMBER, label=digit) for digit in range(SECRET)]
    return torch.cat(made), torch.arange(SECRET).repeat_interleave(200)


def classifier(x: Tensor, y: Tensor) -> nn.Module:
    network = nn.Sequential(nn.Flatten(), perceptron(x[0].numel(), 10))
    optimizer = torch.optim.Adam(network.parameters(), 3e-3)
    for batch in torch.randint(len(x), (500, 64)):
        optimizer.zero_grad()
        cross_entropy(network(x[batch]), y[batch]).backward()
        optimizer.step()
    return network.requires_grad_(False)


def measure(judge: nn.Module, x: Tensor, y: Tensor, victims: Tensor) -> tuple[float, float]:
    """The share of x taken for y; the mean distance to the victim's nearest image, RMS by pixel."""
    parts = [torch.cdist(part, victims.flatten(1)).amin(1) for part in x.flatten(1).split(100)]
    nearest = torch.cat(parts) / x[0].numel() ** 0.5
    return (judge(x).argmax(1) == y).float().mean().item(), nearest.mean().item()


def draw(rows: dict[str, tuple[Tensor, Tensor]], picture: Path) -> None:
    figure = Figure(figsize=(10, 0.5 * len(rows)), layout="constrained")
    for axes, (title, (x, y)) in zip(figure.subplots(len(rows)), rows.items(), strict=True):
        strip = [image[0] for digit in range(SECRET) for image in x[y == digit][:4]]
        axes.imshow(torch.cat(strip, 1).numpy(), cmap="gray", vmin=-1, vmax=1)
        axes.set(xticks=[], yticks=[])
        axes.set_ylabel(title, rotation=0, ha="right", va="center")
    figure.savefig(picture, bbox_inches="tight")


def main(
    x: Tensor, y: Tensor, epsilons: Sequence[float], iterations: int, picture: Path, seed: int = 0
) -> dict[str, tuple[float, float]]:
    """Prints and returns `measure` of each case, for digits `(N, 1, H, H)` in [-1, 1]."""
    torch.manual_seed(seed)
    order, tenth = torch.randperm(len(x)), len(x) // 10
    judged, unseen, held = order.tensor_split([tenth, 2 * tenth])  # nodes get the last part alone
    judge, unseen = classifier(x[judged], y[judged]), unseen[y[unseen] < SECRET][:1000]
    sharing = {"algorithm": p2pgan.Algorithm(only_discriminators, apart=True, exchange_every=5)}
    cases = {"nothing received": {"algorithm": "standalone"}, "no privacy": sharing}
    cases |= {f"ε = {value:g}": sharing | {"privacy": {"epsilon": value}} for value in epsilons}
    rows = {"real, held out": (x[unseen], y[unseen])}
    for title, settings in cases.items():
        rows[title] = attack(x[held], y[held], iterations=iterations, seed=seed, **settings)
    victims = x[held][y[held] < SECRET]
    found = {title: measure(judge, *row, victims) for title, row in rows.items()}
    for title, (share, distance) in found.items():
        print(f"{title:<18}recognised {share:>4.0%}   distance {distance:.2f}")
    draw(rows, picture)
    return found


def mnist() -> tuple[Tensor, Tensor]:
    """The training images at half their size, and their labels."""
    x, y, _, _ = p2pgan.dataset("mnist")
    levels = x.add_(1).mul_(127.5).round_()  # whole numbers, whose means are exact
    return avg_pool2d(levels, 2) / 127.5 - 1, y


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--epsilons", type=float, nargs="*", default=[10, 1, 0.3])
    parser.add_argument("--iterations", type=int, default=1000)
    parser.add_argument("--picture", type=Path, default=Path("attack.png"))
    parser.add_argument("--seed", type=int, default=0)
    options = vars(parser.parse_args())
    if options["picture"].suffix != ".png" or not options["picture"].parent.is_dir():
        parser.error(f"expected --picture FILE.png in an existing folder, got {options['picture']}")
    if not all(value > 0 for value in options["epsilons"]):
        parser.error(f"expected --epsilons above 0, got {options['epsilons']}")
    try:
        main(*mnist(), **options)
    except (OSError, p2pgan.P2PGanError) as error:
        parser.error(str(error))
