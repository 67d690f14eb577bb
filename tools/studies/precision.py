"""Computes in bfloat16 by rounding, so that tests can check it on any processor."""

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves, tree_map_only


class Bfloat16ByRounding(TorchDispatchMode):
    """Sums bfloat16 products in float32 and rounds the result, as the hardware does."""

    PRODUCTS = ("conv", "mm", "bmm", "addmm", "baddbmm", "matmul", "linear")

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        kinds = {one.dtype for one in tree_leaves(args) if isinstance(one, torch.Tensor)}
        if kinds != {torch.bfloat16} or not func.__name__.startswith(self.PRODUCTS):
            return func(*args, **(kwargs or {}))
        result = func(*tree_map_only(torch.Tensor, torch.Tensor.float, args), **(kwargs or {}))
        return tree_map_only(torch.Tensor, torch.Tensor.bfloat16, result)
