"""A convolutional model's training against a plain PyTorch loop, and against its kernels alone.

    python -m tools.benches.convolutions

Four nodes on two cores, in node-iterations a second. The two sides take turns, each in a process
of its own. Then the share of a step on one core that oneDNN's convolutions take by themselves.
"""

import argparse
import itertools
import multiprocessing
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from statistics import median
from typing import Final

import torch

import p2pgan
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.models import model
from tools.benches.plain import PlainNode, module, train_plain

NODES: Final = 4
ROUND: Final = 20
ROUNDS: Final = 3


def simulated(name: str, threads: int = 2) -> float:
    """Node-iterations a second of a simulation, on random images."""
    run = p2pgan.simulate(
        nodes=NODES,
        model=name,
        data=torch.rand(600, *model(name).image_shape),
        iterations=ROUND * ROUNDS,
        defaults="plain",
        train={"precision": "bfloat16"},
        engine={"threads": threads},
        score={"every": 0, "samples": 2},
        progress=False,
    )
    return NODES * ROUND * ROUNDS / float(run.summary["speed"]["train_s"])


def plain(name: str, is_tuned: bool = False) -> float:
    """The same of a plain loop with two threads. A tuned one has autocast and channels-last."""
    torch.set_num_threads(2)
    pair = model(name)
    images = torch.rand(600, *pair.image_shape)
    layout = torch.channels_last if is_tuned else torch.contiguous_format
    nodes = [
        PlainNode(
            pair,
            images,
            pair.batch_size,
            [module(net).to(memory_format=layout) for net in pair.networks.values()],
        )  # type: ignore[call-overload]
        for _ in range(NODES)
    ]
    with arithmetic("bfloat16" if is_tuned else "float32", torch.device("cpu")):
        turns = itertools.islice(train_plain(nodes, ROUND), NODES * (ROUNDS + 1))
        times = [time.perf_counter() for _ in turns]
    return NODES * ROUND * ROUNDS / (times[-1] - times[NODES - 1])


def kernel_rate(name: str) -> float:
    """Node-iterations a second on one core, if nothing but the convolutions took time."""
    with torch.profiler.profile() as profile:
        simulated(name, threads=1)
    spent_us = sum(e.self_cpu_time_total for e in profile.key_averages() if "convolution" in e.key)
    return NODES * ROUND * ROUNDS / float(spent_us / 1e6)


def apart(measure: Callable[..., float], *arguments: object) -> float:
    """A measurement in a new process, since ours changes how memory is kept."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return pool.submit(measure, *arguments).result()


def main() -> None:
    """Reads the options, and prints three lines."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="cnn-mnist-small")
    name = parser.parse_args().model
    rates = [
        (apart(simulated, name), apart(plain, name), apart(plain, name, True)) for _ in range(3)
    ]
    for place, kind in ((1, "usual"), (2, "tuned")):
        told = ", ".join(f"{row[0]:.0f} : {row[place]:.0f}" for row in rates)
        print(f"{median(row[0] / row[place] for row in rates):.2f} times the {kind} loop ({told})")
    ours, kernels = apart(simulated, name, 1), apart(kernel_rate, name)
    print(f"{ours / kernels:.2f} of the kernels alone ({ours:.0f} : {kernels:.0f} on one core)")


if __name__ == "__main__":
    main()
