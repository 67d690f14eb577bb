"""Ring all-reduce from point-to-point messages, and synchronous SGD with it.

Source: thesis, section 2.3.2 and figure 2.5, after Patarasuk and Yuan (2009). Each of n agents gets
the sum of all vectors of P values by sending 2(n - 1) messages of P/n values: 4 in the figure,
where n = 3. The thesis measures nothing.

    python examples/thesis/ring_all_reduce.py --agents 3 --values 1200 1000

       P  messages  bytes of an agent  by the formula  difference to `all_reduce`, in float64
    1200         4              12800           12800  9e-16
    1000         4     10664 to 10672         10666.7  9e-16

After 20 steps of SGD, three agents with batches of 32 are within 1e-16 of one with batches of 96.

Where n does not divide P, pieces differ by one value, and the formula is the agents' mean.
The agents are processes that meet through a file and talk over loopback (Linux or macOS).
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

INPUTS, HIDDEN, BATCH, RATE = 8, 16, 32, 0.1  # of the regression; the batch is one agent's


def ring_all_reduce(vector: Tensor) -> list[int]:
    """Replaces a flat vector by the sum of all agents'; the bytes of each message sent."""
    rank, n = dist.get_rank(), dist.get_world_size()
    pieces, sent = vector.tensor_split(n), []  # views of the vector
    for step in range(2 * (n - 1)):
        outgoing, incoming = pieces[(rank - step) % n], pieces[(rank - step - 1) % n]
        sending = dist.isend(outgoing, (rank + 1) % n)  # if all blocked here, none would receive
        dist.recv(received := torch.empty_like(incoming), (rank - 1) % n)
        sending.wait()
        sent.append(outgoing.nbytes)
        if step < n - 1:
            incoming += received  # first lap: each piece collects everybody's part
        else:
            incoming.copy_(received)  # second lap: the finished pieces go round
    return sent


def gradient(theta: Tensor, x: Tensor) -> Tensor:
    """Of the mean squared error of a small perceptron that learns the sine of its inputs' sum."""
    theta = theta.detach().requires_grad_()
    first, second = theta.split([INPUTS * HIDDEN, HIDDEN])
    error = (x @ first.view(INPUTS, HIDDEN)).tanh() @ second - x.sum(1).sin()
    return torch.autograd.grad(error.square().mean(), theta)[0]


def descend(n: int, steps: int, seed: int, slope: Callable[[Tensor, Tensor], Tensor]) -> Tensor:
    """The parameters after SGD along `slope(theta, x)`, on batches x for n agents."""
    rng = torch.Generator().manual_seed(seed)
    theta = torch.randn((INPUTS + 1) * HIDDEN, generator=rng, dtype=torch.float64) / 4
    for x in torch.randn(steps, n * BATCH, INPUTS, generator=rng, dtype=torch.float64):
        theta -= RATE * slope(theta, x)
    return theta


def shared_gradient(theta: Tensor, x: Tensor) -> Tensor:
    """Synchronous SGD: the mean of the gradients that the agents take on their parts of x."""
    n = dist.get_world_size()
    own = gradient(theta, x.chunk(n)[dist.get_rank()])
    ring_all_reduce(own)
    return own / n


def agent(rank: int, n: int, folder: Path, values: Sequence[int], steps: int, seed: int) -> None:
    """One process; it leaves what it has found in the folder."""
    torch.set_num_threads(1)
    os.environ["GLOO_SOCKET_IFNAME"] = "lo" if sys.platform == "linux" else "lo0"
    meeting = (folder / "rendezvous").as_uri()
    dist.init_process_group("gloo", meeting, timedelta(seconds=60), world_size=n, rank=rank)
    rng, sums = torch.Generator().manual_seed(seed + rank), {}
    for P in values:
        own = torch.randn(P, generator=rng, dtype=torch.float64)
        sent = ring_all_reduce(ring := own.clone())
        dist.all_reduce(built_in := own.clone())
        sums[P] = {"own": own, "ring": ring, "built_in": built_in, "sent": sent}
    theta = descend(n, steps, seed, shared_gradient)
    torch.save({"sums": sums, "theta": theta}, folder / f"{rank}.pt")
    dist.barrier()
    dist.destroy_process_group()


def main(
    agents: int = 3, values: Sequence[int] = (1200, 1000), steps: int = 20, seed: int = 0
) -> list[dict[str, Any]]:
    """Prints the comparison; what each agent has found."""
    with tempfile.TemporaryDirectory() as name:
        method = "fork" if sys.platform == "linux" else "spawn"  # a fork has PyTorch loaded
        arguments = (agents, Path(name), values, steps, seed)
        torch.multiprocessing.start_processes(agent, arguments, agents, start_method=method)
        found = [torch.load(Path(name, f"{rank}.pt")) for rank in range(agents)]

    print("     P  messages  2(n-1)   bytes of an agent  2(n-1) 8P/n  difference to all_reduce")
    for P in values:
        sums = [one["sums"][P] for one in found]
        messages, sizes = max(len(one["sent"]) for one in sums), [sum(one["sent"]) for one in sums]
        difference = max((one["ring"] - one["built_in"]).abs().max() for one in sums)
        spread, formula = f"{min(sizes)} to {max(sizes)}", 2 * (agents - 1)
        print(
            f"{P:>6}{messages:>10}{formula:>8}{spread:>20}"
            f"{formula * 8 * P / agents:>13.1f}{difference:>26.1e}"
        )
    alone = descend(agents, steps, seed, gradient)
    difference = max((one["theta"] - alone).abs().max() for one in found)
    print(f"{steps} steps of SGD, {agents} batches of {BATCH} against one: {difference:.1e} apart")
    return found


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--agents", type=int, default=3, help="n, a process each")
    parser.add_argument("--values", type=int, nargs="+", default=[1200, 1000], help="P")
    parser.add_argument("--steps", type=int, default=20, help="of synchronous SGD")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if (least := min(options.agents, options.steps, *options.values)) < 1:
        parser.error(f"expected --agents, --values and --steps of at least 1, got {least}")
    main(**vars(options))
