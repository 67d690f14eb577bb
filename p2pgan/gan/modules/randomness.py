"""Seeds the random generators that a user's `Task` may draw from, and leaves them as they were."""

import random
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import numpy as np
import torch
from torch import nn

from p2pgan.gan.modules.contents import reachable
from p2pgan.gan.modules.state import CPU, seeded

GENERATORS: Final = (torch.Generator, np.random.Generator, np.random.RandomState, random.Random)


@contextmanager
def all_seeded(number: int, device: torch.device = CPU) -> Iterator[Any]:
    """Seeds the global generators of PyTorch, NumPy and Python within a `with` block.

    It yields a function that seeds them with another number.
    """
    with seeded(0) as generator, seeded(0, device) as on_device:
        before = random.getstate(), np.random.get_state()  # noqa: NPY002 - tasks draw from it

        def seed(number: int) -> None:
            generator.manual_seed(number)
            on_device.manual_seed(number)
            random.seed(number)
            np.random.seed(number % 2**32)  # noqa: NPY002

        try:
            seed(number)
            yield seed
        finally:
            random.setstate(before[0])
            np.random.set_state(before[1])  # noqa: NPY002


@contextmanager
def own_randomness(device: torch.device) -> Iterator[Any]:
    """Like `all_seeded`, but yields a function that seeds from a hash of its arguments."""
    with all_seeded(0, device) as seed:
        yield lambda *names: seed(zlib.crc32(repr(names).encode()))


def reseed(task: nn.Module, number: int) -> None:
    """Seeds the random generators that a task holds, each differently."""
    sequence = np.random.SeedSequence(number % 2**64)
    for part in [one for one in reachable(task, set()) if isinstance(one, GENERATORS)]:
        (own,) = sequence.spawn(1)
        if isinstance(part, np.random.Generator):
            part.bit_generator.state = type(part.bit_generator)(own).state
        elif isinstance(part, torch.Generator):
            part.manual_seed(int(own.generate_state(1)[0]))
        else:
            part.seed(int(own.generate_state(1)[0]))
