"""Samples from a user's `Task`, and names its tensors that have no shape or cannot be saved."""

import warnings
from collections.abc import Sequence

import torch
from torch import Tensor
from torch.nn.parameter import is_lazy

from p2pgan.gan.modules._randomness import all_seeded, reseed
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.modules.task import Task
from p2pgan.text.wording import names_text
from p2pgan.user_code import blamed


def warn_of_lost(names: Sequence[str], place: str) -> None:
    if names:
        warnings.warn(
            f"checkpoints cannot hold {names_text(names)} of the task at {place}, which results "
            "and resumed runs therefore see as `__init__` left it; create such objects in "
            "`__init__`, and keep what changes in tensors, numbers or a `state_dict`",
            stacklevel=1,
        )


def task_samples(
    task: Task, count: int, seed: int, place: str, device: torch.device = CPU
) -> Tensor:
    """Calls `sample` on a disposable copy of a task, with all its random generators seeded."""
    reseed(task, seed)
    with (
        all_seeded(seed, device),
        torch.inference_mode(False),
        torch.no_grad(),
        blamed("`sample(count)` to return a tensor of `count` examples", place),
    ):
        samples = task.sample(count)
        if samples.shape[:1] != (count,):
            raise ValueError(f"sample({count}) returned the shape {tuple(samples.shape)}")
    return samples


def lazy_names(task: Task) -> list[str]:
    """Returns the names of the task's tensors that get their shapes from a first input."""
    return [name for name, one in (*task.named_parameters(), *task.named_buffers()) if is_lazy(one)]
