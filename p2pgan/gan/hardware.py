"""Decides how training uses the hardware: blocks of nodes, processes, threads and precision.

Between two exchanges nodes are independent, so a block of nodes can run all its iterations of a
round before the next block starts. Small networks are bound by the overhead of calls, so blocks
should be large; but a block's networks and moments should stay in the cache from one iteration to
the next, so they must not be larger than that.

Several processors are best used by several processes with whole blocks each. Threads that share the
work of single calls wait for each other tens of times in an iteration, and Python threads with a
block each wait for the interpreter's lock after every call.

These rules use only sizes and measure nothing, so the same run is always split in the same way.
"""

import ctypes
import itertools
import platform
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, Final, Literal

import torch

from p2pgan.errors import ConfigError
from p2pgan.gan.model import Model
from p2pgan.gan.modules.state import EXCLUSIVE
from p2pgan.system.limits import CGROUPS, cpu_quota

# --------------------------------------------------------------------------------------------------
# Precision and cores.

Precision = Literal["float32", "tf32"]

_SWITCHES: Final = (
    *("cuda.matmul", "cuda.conv", "cuda.rnn", "mkldnn.matmul"),
    *("float32_matmul_precision", "cudnn_allow_tf32"),
)
"""The settings that `_switch` writes, as PyTorch's snapshots name them."""

_entered: list[dict[str, Any]] = []
"""The TF32 settings that each active `products_in` found on entry. Threads exit in any order, and
the last one restores the settings that the first one found."""


@contextmanager
def products_in(precision: Precision) -> Iterator[None]:
    """Temporarily turns TF32 on or off for CUDA matrix products and convolutions.

    The setting is global to the process. Afterward, what inherited its value from
    `torch.backends.fp32_precision` does so again. Only the snapshots that PyTorch's own `flags` use
    can restore that, since its public getters resolve the inheritance.

    Raises:
        ConfigError: if the GPU runs out of memory inside the `with` block.
    """
    before = None
    if torch.cuda.is_initialized():  # type: ignore[no-untyped-call]
        with EXCLUSIVE:
            before = torch.backends._get_fp32_precision_state(*_SWITCHES)
            _entered.append(before)
            _switch(is_tf32=precision == "tf32")
    try:
        yield
    except RuntimeError as error:
        if not isinstance(error, torch.OutOfMemoryError) and "MPS backend out of" not in str(error):
            raise
        detail = "".join(str(error).split(". ")[1:2])
        message = "the GPU has run out of memory" + (f" ({detail})" if detail else "")
        hint = "lower `--batch-size` or `engine.block_nodes`, or use `--device cpu`"
        raise ConfigError(message=message, at="--device", hint=hint) from None
    finally:
        if before is not None:
            with EXCLUSIVE:
                torch.backends._set_fp32_precision_state(_entered.pop())


def _switch(*, is_tf32: bool) -> None:
    """Sets both of PyTorch's interfaces, since its older getters raise if the two disagree."""
    torch.set_float32_matmul_precision("high" if is_tf32 else "highest")
    torch.backends.cudnn.allow_tf32 = is_tf32
    cudnn: Any = torch.backends.cudnn
    cudnn.conv.fp32_precision = cudnn.rnn.fp32_precision = "tf32" if is_tf32 else "ieee"


@cache
def has_bfloat16(device: torch.device) -> bool:
    """Returns whether a device supports bfloat16 natively. Emulation is slower than float32."""
    if device.type == "cuda":
        is_current = device.index in (None, torch.cuda.current_device())
        with nullcontext() if is_current else torch.cuda.device(device):
            return bool(torch.cuda.is_bf16_supported(including_emulation=False))
    if device.type != "cpu":
        return False
    capabilities: dict[str, object] = getattr(torch.cpu, "get_capabilities", dict)()
    return bool(capabilities.get("avx512_bf16") or capabilities.get("amx_bf16"))


def arithmetic(precision: str, device: torch.device) -> AbstractContextManager[object]:
    """Returns a bfloat16 autocast context if `precision` asks for it and the device supports it.

    Otherwise it returns a context that does nothing.
    """
    if precision == "bfloat16" and has_bfloat16(device):
        return torch.autocast(device.type, torch.bfloat16, cache_enabled=False)
    return nullcontext()


def cores(limits: Path = CGROUPS) -> int:
    """Returns how many CPU cores to use: PyTorch's thread count, capped by any cgroup quota.

    The quotas of the process's own cgroup and of all its parents count.
    """
    threads = torch.get_num_threads()
    return min(threads, cpu_quota(limits) or threads)


M_TRIM_THRESHOLD, M_MMAP_THRESHOLD = -1, -3
"""The `mallopt` parameter numbers from glibc's `malloc.h`."""


def _has_kernels(model: Model) -> bool:
    return any(len(slot.shape) == 4 for net in model.networks.values() for slot in net.slots)


def keep_freed_memory(model: Model) -> None:
    """Tells glibc's `malloc` to keep up to 256 MiB of freed memory, for convolutional models.

    Otherwise it returns the activations' memory to the OS after every step, and the next step is
    slowed down by page faults.
    """
    if _has_kernels(model) and platform.libc_ver()[0] == "glibc":
        libc = ctypes.CDLL(None)
        libc.mallopt(M_MMAP_THRESHOLD, 32 << 20)
        libc.mallopt(M_TRIM_THRESHOLD, 256 << 20)


BYTES_PER_PARAMETER = 12
"""A weight and two moments in float32. Gradients exist for only one layer at a time."""

BLOCK_BYTES_MAX = 6 * 2**20
"""The largest block size. With gradients and activations, a few such blocks fit a last-level cache
of 32 MiB. Larger blocks gain little: this already batches nine `mlp-digits` nodes per call."""

BLOCK_BYTES_MIN = 2 * 2**20
"""The least total node size that is worth its own process (four `mlp-digits` nodes)."""

SHARED_WORK_MIN = 50_000_000
"""The product of parameters and batch size above which one operation is worth several threads."""


@dataclass(frozen=True)
class Hardware:
    """The threads, device type and precision with which one process may train its nodes."""

    threads: int = 1
    block_nodes: int | None = None
    """The number of nodes per block; `None` for as many as fit the cache."""
    is_gpu: bool = False
    """Whether training runs on a GPU, which takes all nodes in one block to stay busy. During
    training the networks are in its memory twice."""
    precision: Precision = "float32"
    share: float = 1.0
    """The fraction of nodes that train in a round; the others take no room in the cache."""


def node_bytes(model: Model) -> int:
    """Returns the memory in bytes that one node's weights and Adam moments take in training."""
    return BYTES_PER_PARAMETER * sum(network.size for network in model.networks.values())


def blocks(model: Model, nodes: int, machine: Hardware) -> tuple[range, ...]:
    """Splits the node indices into near-equal ranges, each trained as one batched computation."""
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
    """Returns how many single-threaded worker processes should share the training of the nodes."""
    # Modules need autograd, which fails in a forked process if the machine has a GPU.
    if machine.is_gpu or ((model.outline or model.sites) and torch.accelerator.device_count()):
        return 1
    # A mixture has no training steps to distribute, and a user's loader may start its own
    # processes.
    if model.kind.traits.is_private or model.step == "own":
        return 1
    if model.sites and 1 < machine.threads < nodes < 2 * machine.threads:
        return nodes  # let the OS balance the load across cores
    least = -(-BLOCK_BYTES_MIN // node_bytes(model))  # fewest nodes per process
    return max(1, min(machine.threads, int(nodes * machine.share) // least))


def threads_of_calls(model: Model, batch: int, machine: Hardware) -> int:
    """Returns the number of threads per PyTorch operation when training in one process."""
    work = batch * sum(network.size for network in model.networks.values())
    is_large = _has_kernels(model) and (bool(model.step) or min(model.image_shape[1:]) >= 64)
    return machine.threads if is_large or model.sites or work >= SHARED_WORK_MIN else 1


def even(nodes: int, count: int) -> tuple[range, ...]:
    """Splits `range(nodes)` into `count` consecutive ranges of nearly equal size."""
    cuts = [nodes * i // count for i in range(count + 1)]
    return tuple(range(a, b) for a, b in itertools.pairwise(cuts))
