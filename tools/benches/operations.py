"""How many operations does one iteration of the default model ask of its device?

    python -m tools.benches.operations

A fast GPU needs about as long to start an operation as to compute it, so this count bounds its
speed. Views and allocations start no kernel, and are left out. An operation on a list of tensors
counts once, as it does on a GPU. The count is the mean over one period of Shampoo's refresh.
"""

from collections import Counter

from torch.utils._python_dispatch import TorchDispatchMode

from tools.benches.sites import STEPS, ours

FREE = {"_unsafe_view", "lift_fresh", "empty", "empty_like", "new_empty", "empty_strided"}


class Counting(TorchDispatchMode):
    def __init__(self) -> None:
        super().__init__()
        self.counts: Counter[str] = Counter()

    def __torch_dispatch__(self, operation, types, arguments=(), options=None):
        # In inference mode, operations arrive before PyTorch has split them into their parts.
        with self:
            result = operation.decompose(*arguments, **options or {})
        if result is not NotImplemented:
            return result
        name = operation.overloadpacket.__name__
        self.counts[name] += not (operation.is_view or name in FREE)
        return operation(*arguments, **options or {})


def main() -> None:
    train = ours(threads=1)
    train(STEPS)  # the optimizer's early steps do more
    with Counting() as counting:
        train(STEPS)
    print(f"{counting.counts.total() / STEPS:.0f} operations in an iteration, of which")
    for name, count in counting.counts.most_common(12):
        print(f"{count / STEPS:6.0f} {name}")


if __name__ == "__main__":
    main()
