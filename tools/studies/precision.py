"""Whether bfloat16 costs quality at equal iterations.

    python -m tools.studies.precision cnn-mnist-small 600

A processor without bfloat16 computes the same values by rounding, at about the speed of float32.
"""

import argparse
from statistics import median

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only

import p2pgan
from p2pgan.gan import hardware
from p2pgan.gan.sites._shared import features


class Bfloat16ByRounding(TorchDispatchMode):
    """Sums bfloat16 products in float32 and rounds the result, as the hardware does."""

    PRODUCTS = ("conv", "mm", "bmm", "addmm", "baddbmm", "matmul", "linear")

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        kinds = {one.dtype for one in tree_leaves(args) if isinstance(one, torch.Tensor)}
        if kinds != {torch.bfloat16} or not func.__name__.startswith(self.PRODUCTS):
            return func(*args, **(kwargs or {}))
        result = func(*tree_map_only(torch.Tensor, torch.Tensor.float, args), **(kwargs or {}))
        return tree_map_only(torch.Tensor, torch.Tensor.bfloat16, result)


def fid(model: str, iterations: int, precision: str, seed: int) -> float:
    with Bfloat16ByRounding():
        run = p2pgan.simulate(
            model=model,
            dataset="mnist",
            algorithm="centralised",
            iterations=iterations,
            seed=seed,
            train={"precision": precision},
            score={"times": 1, "samples": 1000},
            engine={"threads": 1},
            progress=False,
        )
    return run.scores[-1]["fid"]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("model")
    parser.add_argument("iterations", type=int)
    options = parser.parse_args()
    hardware.has_bfloat16 = features.has_bfloat16 = lambda _: True
    for precision in ("float32", "bfloat16"):
        found = [fid(options.model, options.iterations, precision, seed) for seed in range(3)]
        print(f"{precision}: FID {median(found):.1f} ({', '.join(f'{f:.1f}' for f in found)})")


if __name__ == "__main__":
    main()
