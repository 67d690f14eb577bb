"""Weight isolation: neurons that hardly moved at first are no longer updated.

Source: the internship proposal "Amélioration des performances de la rétro propagation dans les
réseaux de neurones" (Marot, Afifi and others), which asks for such a trial and has no figure. After
100 steps, three quarters of each hidden layer are fixed: whole neurons, since a mask on single
weights would save no product. Both networks predict a made-up series from its last 24 values.

    python examples/thesis/weight_isolation.py  # and with --seed 1

Test error and processor seconds of 600 more steps, for the seeds 0 and 1, on a shared core:

                   perceptron                  LSTM
    isolated       error          seconds      error          seconds
    none           0.176  0.199   1.2  0.8     0.247  0.238   4.8  3.4
    one neuron     0.180  0.201   1.9  1.3     0.248  0.238   5.7  4.3
    stillest       0.190  0.179   1.5  1.0     0.347  0.401   5.1  4.1
    random         0.186  0.183   1.7  1.1     0.285  0.309   5.0  3.9

It does not pay at this size. Splitting the layers ("one neuron") costs more than isolation saves:
errors still pass through fixed neurons, and a plain perceptron gets p2pgan's faster built-in
layers. The LSTM also predicts worse, and worse by the statistic than by chance.

The printed equations 3 and 5 swap σ and tanh; these are the usual ones, and 6 has no softmax here.
"""

import argparse
import copy
import time

import torch
from torch import Tensor, nn
from torch.nn.functional import linear, mse_loss

import p2pgan

WINDOW, AHEAD = 24, 6  # hours


def series(hours: int = 12000) -> tuple[Tensor, ...]:
    """A made-up load: a day, a week, and a chaotic part (Mackey-Glass). The last fifth tests."""
    rng, t, chaos = torch.Generator().manual_seed(0), torch.arange(hours), [1.2] * 18
    while len(chaos) < hours:
        chaos.append(0.9 * chaos[-1] + 0.2 * chaos[-18] / (1 + chaos[-18] ** 10))
    day, week = (torch.sin(2 * torch.pi * t / period) for period in (24, 168))
    load = day.relu() * (1 + week / 2) + 2 * torch.tensor(chaos) - 2
    load += 0.02 * torch.randn(hours, generator=rng)
    parts = (part.unfold(0, WINDOW + AHEAD, 1) for part in load.tensor_split([hours * 4 // 5]))
    return tuple(half for part in parts for half in (part[:, :WINDOW], part[:, -1:]))


class LSTM(nn.Module):
    """Equations 1 to 6; the rows of `gates` are those of i, f, g and o."""

    def __init__(self, cells: int) -> None:
        super().__init__()
        self.gates, self.cells = nn.Linear(1 + cells, 4 * cells), cells

    def forward(self, x: Tensor) -> Tensor:
        h = c = x.new_zeros(len(x), self.cells)
        for x_t in x.split(1, 1):
            i, f, g, o = self.gates(torch.cat([x_t, h], 1)).chunk(4, 1)
            c = f.sigmoid() * c + i.sigmoid() * g.tanh()
            h = o.sigmoid() * c.tanh()
        return h


class Isolated(nn.Module):
    """A linear layer whose `fixed` rows are buffers, so that nothing is computed to update them."""

    def __init__(self, layer: nn.Linear, fixed: Tensor, live: Tensor) -> None:
        super().__init__()
        W, b = layer.weight.detach(), layer.bias.detach()
        self.W, self.b = nn.Parameter(W[live]), nn.Parameter(b[live])
        self.register_buffer("fixed_W", W[fixed])
        self.register_buffer("fixed_b", b[fixed])
        self.register_buffer("order", torch.cat([fixed, live]).argsort())

    def forward(self, x: Tensor) -> Tensor:
        z = torch.cat([linear(x, self.fixed_W, self.fixed_b), linear(x, self.W, self.b)], 1)
        return z.index_select(1, self.order)


def isolate(first: nn.Module, warm: nn.Module, share: float, choice: str) -> nn.Module:
    """`warm` with a share of each hidden layer fixed: at random, or the nearest to `first`."""
    network = copy.deepcopy(warm)
    layers = [(name, m) for name, m in warm.named_modules() if isinstance(m, nn.Linear)]
    for name, layer in layers[:-1]:
        moved = (layer.weight - first.get_submodule(name).weight).square().mean(1)
        ranked = moved.argsort() if choice == "stillest" else torch.randperm(len(moved))
        fixed, live = ranked.tensor_split([max(1, int(share * len(moved)))])
        network.set_submodule(name, Isolated(layer, fixed, live))
    return network


def train(network: nn.Module, iterations: int, seed: int) -> tuple[nn.Module, float, float]:
    """The trained network, its root mean squared error in the test, and the processor's seconds."""
    data, start = series(), time.process_time()
    run = p2pgan.simulate(
        model=p2pgan.Learner(network, mse_loss, input_shape=(WINDOW,)),
        data=data,
        algorithm="standalone",
        nodes=1,
        iterations=iterations,
        train={"learning_rate": 0.003, "beta1": 0.9},
        score={"every": 0},
        engine={"threads": 1},
        seed=seed,
        progress=False,
    )
    if run.interrupted:
        raise KeyboardInterrupt
    return run.network(), run.scores[-1]["loss"] ** 0.5, time.process_time() - start


def main(
    share: float = 0.75, warm_up: int = 100, iterations: int = 600, width: int = 512, seed: int = 0
) -> dict[tuple[str, str], tuple[float, float]]:
    """Prints and returns the error and the seconds, by network and by what is isolated."""
    torch.manual_seed(seed)
    hidden = [nn.Linear(WINDOW, width), nn.ReLU(), nn.Linear(width, width), nn.ReLU()]
    networks = {
        "perceptron": nn.Sequential(*hidden, nn.Linear(width, 1)),
        "LSTM": nn.Sequential(LSTM(width // 8), nn.Linear(width // 8, 1)),
    }
    found = {}
    for name, first in networks.items():
        warm, error, _ = train(first, warm_up, seed)
        print(f"{name}: error {error:.3f} after the warm-up")
        cases = {"none": warm, "one neuron": isolate(first, warm, 0, "stillest")}
        cases |= {choice: isolate(first, warm, share, choice) for choice in ("stillest", "random")}
        for choice, network in cases.items():
            _, error, seconds = train(network, iterations, seed + 1)
            found[name, choice] = error, seconds
            print(f"  {choice:<12}error {error:.3f}   {seconds:.1f} s")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--share", type=float, default=0.75, help="of the neurons, isolated")
    parser.add_argument("--iterations", type=int, default=600, help="after the warm-up")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if not 0 < options.share < 1:
        parser.error(f"expected --share between 0 and 1, got {options.share}")
    try:
        main(**vars(options))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
