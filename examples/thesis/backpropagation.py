"""Backpropagation by hand, checked against autograd in float64, and used to learn exclusive or.

Source: thesis, sections 1.2.2 and 1.2.3, equations 1.9 to 1.12; the chain of three neurons is the
worked example of N. Trouvain's lecture "Entraînement de réseaux de neurones artificiels".

    python examples/thesis/backpropagation.py

Neither source measures anything. Here the gradients differ from autograd's by at most 3e-17. The
weights of figure 1.9 give exclusive or exactly, and 3,000 steps from random ones take its cost
from 0.26 to 4e-27.

Two equations differ from the printed ones: 1.9 must subtract the gradient, and the sum of 1.11
takes the weights of layer l + 1.

Shape letters: K examples. A layer is a matrix with a row per neuron, whose first column is biases.
"""

import argparse
from itertools import pairwise

import torch
from torch import Tensor

ACTIVATIONS = {  # φ and φ'
    "identity": (lambda z: z, torch.ones_like),
    "sigmoid": (torch.sigmoid, lambda z: z.sigmoid() * (1 - z.sigmoid())),
    "relu": (torch.relu, lambda z: (z > 0).to(z.dtype)),
}
Network = list[tuple[Tensor, str]]  # W and the name of φ, for each layer

XOR_X = torch.tensor([[0, 0], [0, 1], [1, 0], [1, 1]], dtype=torch.float64)
XOR_Y = torch.tensor([[0], [1], [1], [0]], dtype=torch.float64)
FIGURE_1_9: Network = [
    (torch.tensor([[0, 1, 1], [-1, 1, 1]], dtype=torch.float64), "relu"),
    (torch.tensor([[0, 1, -2]], dtype=torch.float64), "relu"),
]


def with_one(a: Tensor) -> Tensor:
    """Puts the constant input, whose weight is the bias, in front."""
    return torch.cat([a.new_ones(len(a), 1), a], 1)


def forward(network: Network, x: Tensor) -> tuple[list[Tensor], list[Tensor]]:
    """The weighted sums z of all layers, and the activations a, which begin with the input."""
    z, a = [], [x]
    for W, name in network:
        phi, _ = ACTIVATIONS[name]
        z.append(with_one(a[-1]) @ W.T)
        a.append(phi(z[-1]))
    return z, a


def cost(network: Network, x: Tensor, y: Tensor) -> Tensor:
    """J: half the squared error, averaged over the examples."""
    _, a = forward(network, x)
    return (a[-1] - y).square().sum(1).mean() / 2


def backward(network: Network, x: Tensor, y: Tensor) -> list[Tensor]:
    """∂J/∂W of each layer."""
    z, a = forward(network, x)
    gradients = []
    error = a[-1] - y  # ∂L/∂a: 1.11, output layer
    for layer, (W, name) in reversed(list(enumerate(network))):
        _, slope = ACTIVATIONS[name]
        delta = error * slope(z[layer])  # 1.11; the lecture's ε
        gradients.append(delta.T @ with_one(a[layer]) / len(x))  # 1.12, averaged by 1.10
        error = delta @ W[:, 1:]  # 1.11, hidden layer; none goes back to the constant
    return gradients[::-1]


def descend(network: Network, x: Tensor, y: Tensor, rate: float) -> Network:
    """One step of gradient descent: 1.9."""
    gradients = backward(network, x, y)
    return [(W - rate * dW, name) for (W, name), dW in zip(network, gradients, strict=True)]


def against_autograd(network: Network, x: Tensor, y: Tensor) -> float:
    """The largest difference between the two gradients."""
    recorded = [(W.clone().requires_grad_(), name) for W, name in network]
    automatic = torch.autograd.grad(cost(recorded, x, y), [W for W, _ in recorded])
    pairs = zip(backward(network, x, y), automatic, strict=True)
    return max((ours - theirs).abs().max().item() for ours, theirs in pairs)


def random_network(sizes: list[int], hidden: str, rng: torch.Generator) -> Network:
    """Layers of these sizes, the input's first; the last one has no activation."""
    names = [hidden] * (len(sizes) - 2) + ["identity"]
    return [
        (torch.randn(neurons, 1 + inputs, generator=rng, dtype=torch.float64) / inputs**0.5, name)
        for (inputs, neurons), name in zip(pairwise(sizes), names, strict=True)
    ]


def main(neurons: int = 4, steps: int = 3000, rate: float = 0.5, seed: int = 0) -> dict[str, float]:
    rng, found = torch.Generator().manual_seed(seed), {}
    for title, sizes, hidden in (
        ("chain of three neurons", [1, 1, 1, 1], "sigmoid"),
        ("figure 1.7, sigmoid", [6, 5, 4, 3], "sigmoid"),
        ("figure 1.7, ReLU", [6, 5, 4, 3], "relu"),
    ):
        x, y = (torch.randn(16, sizes[end], generator=rng, dtype=torch.float64) for end in (0, -1))
        network = random_network(sizes, hidden, rng)
        found[f"difference to autograd, {title}"] = against_autograd(network, x, y)

    found["cost of exclusive or, weights of figure 1.9"] = cost(FIGURE_1_9, XOR_X, XOR_Y).item()
    network = random_network([2, neurons, 1], "sigmoid", rng)
    found["cost of exclusive or, random weights"] = cost(network, XOR_X, XOR_Y).item()
    for _ in range(steps):
        network = descend(network, XOR_X, XOR_Y, rate)
    found["cost of exclusive or, learned"] = cost(network, XOR_X, XOR_Y).item()
    for title, value in found.items():
        print(f"{title:<48}{value:.2g}")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--neurons", type=int, default=4, help="hidden ones, for exclusive or")
    parser.add_argument("--steps", type=int, default=3000, help="of gradient descent")
    parser.add_argument("--rate", type=float, default=0.5, help="α of equation 1.9")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    for key in ("neurons", "steps", "rate"):
        if not getattr(options, key) > 0:
            parser.error(f"expected --{key} above 0, got {getattr(options, key)}")
    main(**vars(options))
