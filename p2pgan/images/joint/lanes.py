"""Runs independent pieces of one site's training side by side, each on its own cores.

The operations of one small batch are too short to share among cores, but several batches keep as
many cores busy.
"""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final, NamedTuple

import torch
from torch import Tensor

from p2pgan.images.joint.critic import Sighting

LANES_MAX: Final = 2
"""With each further lane, a step would use older gradients."""


class Gradients(NamedTuple):
    """The losses of one iteration and their gradients. In the warm-up, the heads have none."""

    loss_d: Tensor
    of_judge: Sequence[Tensor]
    loss_g: Tensor
    of_generator: Sequence[Tensor]
    sighting: Sighting | None = None
    """What the second critic has seen."""


class Lanes(NamedTuple):
    width: int
    pool: ThreadPoolExecutor | None
    """The threads of all lanes but the first, which is the caller's."""

    def run[T](self, jobs: Sequence[Callable[[], T]]) -> list[T]:
        """Returns the results of the `jobs`, in their order."""
        if self.pool is None:
            return [job() for job in jobs]
        others = [self.pool.submit(job) for job in jobs[1:]]
        return [jobs[0](), *(other.result() for other in others)]


@contextmanager
def lanes_on(device: torch.device, jobs: int) -> Iterator[Lanes]:
    """Divides this thread's cores among lanes for some `jobs`, for as long as the context lasts."""
    cores = torch.get_num_threads()
    width = min(cores, jobs, LANES_MAX) if device.type == "cpu" else 1
    if width == 1:
        yield Lanes(1, None)
        return
    with ThreadPoolExecutor(
        width - 1, "p2pgan-lane", torch.set_num_threads, (cores // width,)
    ) as pool:
        torch.set_num_threads(cores // width)
        try:
            yield Lanes(width, pool)
        finally:
            torch.set_num_threads(cores)
