"""Use of the hardware: blocks of nodes, processes, threads, and precision.

Between two exchanges nodes are independent, so a block of nodes can run all its iterations of a
round before the next block starts. Small networks are bound by the overhead of calls, so blocks
should be large; but a block's networks and moments should stay in the cache from one iteration to
the next, so they must not be larger than that.

Several processors are best used by several processes with whole blocks each. Threads that share the
work of single calls wait for each other tens of times in an iteration, and Python threads with a
block each wait for the interpreter's lock after every call.

The rules ask for sizes alone and measure nothing, so that the same run is cut in the same way every
time.
"""

import ctypes
import itertools
import platform
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Literal

import torch

from p2pgan import optional
from p2pgan.errors import ConfigError
from p2pgan.gan.models import MIXTURE, Model

# --------------------------------------------------------------------------------------------------
# Precision and cores.

Precision = Literal["float32", "tf32"]

_entered: list[tuple[str, bool]] = []
"""The switches as each `products_in` has found them. Threads leave in any order, and the last one
restores what the first has found."""


@contextmanager
def products_in(precision: Precision) -> Iterator[None]:
    """Sets PyTorch's TF32 switches for CUDA devices, and sets them back.

    They belong to the whole process. PyTorch has two sets of them, and code that reads the older
    set fails once the newer one is changed. So this sets the older ones, and leaves all alone in a
    program that uses the newer ones.

    Raises:
        ConfigError: if the GPU runs out of memory meanwhile.
    """
    before = None
    if torch.cuda.is_initialized():  # type: ignore[no-untyped-call]
        with optional.module_state.EXCLUSIVE, suppress(RuntimeError):
            before = torch.get_float32_matmul_precision(), torch.backends.cudnn.allow_tf32
            _entered.append(before)
            _switch("high" if precision == "tf32" else "highest", precision == "tf32")
    try:
        yield
    except torch.OutOfMemoryError as error:
        message = f"the GPU has run out of memory ({'. '.join(str(error).split('. ')[1:2])})"
        hint = "lower `--batch-size` or `engine.block_nodes`, or use `--device cpu`"
        raise ConfigError(message=message, at="--device", hint=hint) from None
    finally:
        if before is not None:
            with optional.module_state.EXCLUSIVE:
                _switch(*_entered.pop())


def _switch(products: str, rounds_convolutions: bool) -> None:
    torch.set_float32_matmul_precision(products)
    torch.backends.cudnn.allow_tf32 = rounds_convolutions


@cache
def has_bfloat16(device: torch.device) -> bool:
    """Returns whether a device multiplies in bfloat16 itself. Emulation is slower than float32."""
    if device.type == "cuda":
        return bool(torch.cuda.is_bf16_supported(including_emulation=False))
    found: dict[str, object] = getattr(torch.cpu, "get_capabilities", dict)()
    return bool(found.get("avx512_bf16") or found.get("amx_bf16"))


def arithmetic(precision: str, device: torch.device) -> AbstractContextManager[object]:
    """Returns the context in which products and convolutions follow `train.precision`."""
    if precision == "bfloat16" and has_bfloat16(device):
        return torch.autocast(device.type, torch.bfloat16, cache_enabled=False)
    return nullcontext()


def cores(limits: Path = Path("/sys/fs/cgroup")) -> int:
    """Returns the cores that PyTorch would use, or fewer if a container's quota allows no more."""
    for names in (["cpu.max"], ["cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"]):
        with suppress(OSError, ValueError):  # there is no such file, or it says `max`
            quota, period = map(int, " ".join((limits / n).read_text() for n in names).split())
            if quota > 0:
                return min(torch.get_num_threads(), max(1, quota // period))
    return torch.get_num_threads()


M_TRIM_THRESHOLD, M_MMAP_THRESHOLD = -1, -3
"""From glibc's `malloc.h`."""


def _has_kernels(model: Model) -> bool:
    return any(len(slot.shape) == 4 for net in model.networks.values() for slot in net.slots)


def keep_freed_memory(model: Model) -> None:
    """Lets the process keep up to 256 MiB that it has freed, if a model has convolutions.

    glibc hands their activations back to the kernel after every step, and the next step pays a
    page fault for each 4 KiB of them.
    """
    if _has_kernels(model) and platform.libc_ver()[0] == "glibc":
        libc = ctypes.CDLL(None)
        libc.mallopt(M_MMAP_THRESHOLD, 32 << 20)
        libc.mallopt(M_TRIM_THRESHOLD, 256 << 20)


BYTES_PER_PARAMETER = 12
"""Weight and two moments in float32; gradients are there for one layer at a time."""

BLOCK_BYTES_MAX = 6 * 2**20
"""With gradients and activations, a few such blocks share a last-level cache of 32 MiB. Larger ones
gain little: nine nodes of `mlp-digits` share each call."""

BLOCK_BYTES_MIN = 2 * 2**20
"""Nodes of less are not worth a process of their own (four nodes of `mlp-digits`)."""

SHARED_WORK_MIN = 50_000_000
"""Parameters times batch above which single calls are worth several threads."""


@dataclass(frozen=True)
class Hardware:
    """The hardware that a cohort may use."""

    threads: int = 1
    block_nodes: int | None = None
    """Nodes of a block; `None`: as many as fit the cache."""
    is_gpu: bool = False
    """A GPU takes all nodes in one block: it is only busy when there is much to do at once. While
    they are trained, their networks are in its memory twice."""
    precision: Precision = "float32"
    share: float = 1.0
    """The fraction of nodes that train in a round; the others take no room in the cache."""


def node_bytes(model: Model) -> int:
    """What a node keeps in memory while it is trained."""
    return BYTES_PER_PARAMETER * sum(network.size for network in model.networks.values())


def blocks(model: Model, nodes: int, machine: Hardware) -> tuple[range, ...]:
    """The blocks of a cohort, by index: consecutive, and as equal as can be."""
    if model.sites or model.step:
        most = 1
    elif machine.block_nodes is not None:
        most = machine.block_nodes
    elif machine.is_gpu:
        most = nodes
    else:
        most = max(1, int(BLOCK_BYTES_MAX // node_bytes(model) / machine.share))
    return even(nodes, -(-nodes // most))


def workers(model: Model, nodes: int, machine: Hardware) -> int:
    """Processes that are worth it for so many nodes on a machine's threads, one thread each."""
    # Beside a GPU autograd has threads, and refuses to work in a fork; modules need it.
    if machine.is_gpu or ((model.outline or model.sites) and torch.accelerator.device_count()):
        return 1
    # A mixture has no steps to share out, and a user's loader may start processes of its own.
    if model.name.startswith(MIXTURE) or model.step == "own":
        return 1
    if model.sites and 1 < machine.threads < nodes < 2 * machine.threads:
        return nodes  # the system shares the processors more evenly than whole nodes could
    least = -(-BLOCK_BYTES_MIN // node_bytes(model))  # nodes of a process
    return max(1, min(machine.threads, int(nodes * machine.share) // least))


def threads_of_calls(model: Model, batch: int, machine: Hardware) -> int:
    """Threads that share the work of single calls, where there is one process."""
    work = batch * sum(network.size for network in model.networks.values())
    is_large = _has_kernels(model) and (bool(model.step) or min(model.image_shape[1:]) >= 64)
    return machine.threads if is_large or model.sites or work >= SHARED_WORK_MIN else 1


def even(nodes: int, count: int) -> tuple[range, ...]:
    """`count` consecutive ranges, as equal as can be."""
    cuts = [nodes * i // count for i in range(count + 1)]
    return tuple(range(a, b) for a, b in itertools.pairwise(cuts))
