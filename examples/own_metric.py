"""Ranks a comparison by the Kernel Inception Distance, a metric that p2pgan does not have.

python examples/own_metric.py

Runs that are already in the folder are measured without being trained again. On the command line,
add `--metric examples/own_metric.py:kid` to `p2pgan compare`.
"""

from collections.abc import Callable

from torch import Tensor

import p2pgan


def kid(fake: Tensor, real: Tensor, features: Callable[[Tensor], Tensor]) -> Tensor:
    """The unbiased squared MMD under a cubic kernel (Bińkowski et al., 2018)."""
    x, y = features(fake).double(), features(real).double()

    def kernel(a: Tensor, b: Tensor) -> Tensor:
        return (a @ b.T / a.shape[1] + 1) ** 3

    def within(a: Tensor) -> Tensor:
        return kernel(a, a).fill_diagonal_(0).sum() / (len(a) * (len(a) - 1))

    return within(x) + within(y) - 2 * kernel(x, y).mean()


if __name__ == "__main__":
    ways = ["gossip", "fl-gan", "standalone"]
    print(p2pgan.compare(algorithms=ways, nodes=4, seeds=3, metric=kid, out="runs/own-metric"))
