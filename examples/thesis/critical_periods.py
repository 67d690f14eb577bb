"""Critical periods: blurred images early or late in training, and each layer's Fisher information.

Source: T. Lopès-Quintas's lecture "Rien ne sert de courir, il faut partir à point", part 2, after
Achille, Rovere and Soatto (2017): an early deficit is never made up for. Its text has no figure.

    python examples/thesis/critical_periods.py  # and with --seed 1, --decay 1

It needs `p2pgan data download mnist`. After eight stages on 5,000 images, for the seeds 0 and 1:

                        accuracy on sharp test images           first layer's trace,
    blurred stages      falling rate       constant rate        falling rate
    none                95.8 %  95.8 %     96.1 %  95.8 %       0.8  0.7
    1 to 3              94.3 %  94.2 %     95.6 %  96.2 %       1.8  3.5
    4 to 6              95.3 %  94.9 %     95.6 %  95.9 %       0.9  1.7

The early deficit costs more than the late one, but only if the rate falls: in this small network,
the schedule makes the critical period. The traces are measured on the images of the stage. That of
the first layer is several times as large under blur, and sinks again afterwards.
"""

import argparse
from collections.abc import Sequence

import torch
from torch import Tensor, nn
from torch.func import functional_call, jacrev, vmap
from torch.nn.functional import adaptive_avg_pool2d, interpolate

import p2pgan

Stage = tuple[float, list[float]]  # accuracy on sharp test images; each layer's trace


def blur(images: Tensor) -> Tensor:
    """Down to 4 x 4 pixels, and up again."""
    return interpolate(adaptive_avg_pool2d(images, 4), images.shape[2:], mode="bilinear")


def convolutional(channels: int, side: int) -> nn.Module:
    layers = [nn.Conv2d(channels, 8, 4, 2, 1), nn.ReLU(), nn.Conv2d(8, 16, 4, 2, 1), nn.ReLU()]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(16 * (side // 4) ** 2, 10))


def fisher_traces(network: nn.Module, x: Tensor) -> list[float]:
    """tr F = E_x Σ_y p(y|x) ‖∇ log p(y|x)‖², over the weights of each layer; it needs no labels."""

    def log_p(weights: dict[str, Tensor], image: Tensor) -> Tensor:
        return functional_call(network, weights, image[None])[0].log_softmax(0)

    weights = {name: weight.detach() for name, weight in network.named_parameters()}
    p, traces = network(x).detach().softmax(1), {}
    for name, slopes in vmap(jacrev(log_p), (None, 0))(weights, x).items():
        layer, squares = name.rpartition(".")[0], slopes.flatten(2).square().sum(2)
        traces[layer] = traces.get(layer, 0) + (p * squares).sum(1).mean().item()
    return [*traces.values()]


def develop(
    data: Sequence[Tensor], blurred: Sequence[bool], iterations: int, decay: float, seed: int
) -> list[Stage]:
    """A run for each stage, from the network of the last; plain SGD has no state to lose."""
    x, y, x_test, y_test = data
    torch.manual_seed(seed)
    network, found = convolutional(*x.shape[1:3]), []
    for stage, is_blurred in enumerate(blurred):
        seen = blur(x) if is_blurred else x
        run = p2pgan.simulate(
            model=p2pgan.Learner(network, input_shape=tuple(x.shape[1:])),
            data=(seen, y, x_test, y_test),
            algorithm="standalone",
            nodes=1,
            iterations=iterations,
            train={"optimizer": "sgd", "learning_rate": 0.1 * decay**stage},
            score={"every": 0},
            engine={"threads": 1},
            seed=seed * len(blurred) + stage,  # other batches in each stage
            progress=False,
        )
        if run.interrupted:
            raise KeyboardInterrupt
        network = run.network()
        found.append((run.scores[-1]["accuracy"], fisher_traces(network, seen[:64])))
    return found


def main(
    dataset: str = "mnist",
    stages: int = 8,
    iterations: int = 200,
    decay: float = 0.8,
    seed: int = 0,
) -> dict[str, list[Stage]]:
    """Prints and returns the stages of each case. A deficit lasts 3/8 of them, and 1/4 follow."""
    x, y, x_test, y_test = p2pgan.dataset(dataset)
    data, length, found = (x[:5000], y[:5000], x_test, y_test), stages * 3 // 8, {}
    deficits = {"none": (), "early": range(length), "late": range(length, 2 * length)}
    for case, deficit in deficits.items():
        blurred = [stage in deficit for stage in range(stages)]
        found[case] = develop(data, blurred, iterations, decay, seed)
        print(f"deficit: {case}\n  stage  images   accuracy   trace of layer 1, 2, 3")
        for stage, (accuracy, traces) in enumerate(found[case]):
            images, row = (
                "blurred" * blurred[stage] or "sharp",
                "".join(f"{t:8.1f}" for t in traces),
            )
            print(f"  {stage + 1:>5}  {images:<9}{100 * accuracy:6.1f} %{row}")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--dataset", default="mnist", help="`digits` needs no download")
    parser.add_argument("--iterations", type=int, default=200, help="of 32 images, in each stage")
    parser.add_argument("--decay", type=float, default=0.8, help="of the rate, from stage to stage")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if not 0 < options.decay <= 1:
        parser.error(f"expected --decay above 0 and at most 1, got {options.decay}")
    try:
        main(**vars(options))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
