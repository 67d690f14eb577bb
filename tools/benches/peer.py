"""The simulator's speed beside that of pfl-research, which needs its package.

    pip install --ignore-requires-python pfl
    python -m tools.benches.peer [--rounds 5] [digits] [mnist]

Both sides train all nodes in every round, on the same shards, layers and batch size, and without
scores. p2pgan gossips and writes its log, and pfl averages at a server. pfl has no GAN, so its
users take the steps of the plain loop. The sides take turns on one thread, round by round, and the
processor time of each round but the first counts.
"""

import argparse
import asyncio
import io
import itertools
import time
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from statistics import median
from typing import Any, Final

import torch
from msgspec.structs import replace
from pfl.aggregate.simulate import SimulatedBackend
from pfl.algorithm import FederatedAveraging, NNAlgorithmParams
from pfl.data import FederatedDataset, get_user_sampler
from pfl.data.dataset import Dataset
from pfl.hyperparam import NNTrainHyperParams
from pfl.metrics import Metrics
from pfl.model.pytorch import PyTorchModel
from torch import Tensor, nn

from p2pgan.pixels import to_float
from tools.benches.jobs import Job
from tools.benches.plain import PlainNode, module
from tools.benches.worker import ENDLESS, Enough, prepared, run_simulator
from tools.benches.workloads import W1, W2

JOBS: Final = {"digits": replace(W1, nodes=50), "mnist": W2}


class Networks(nn.ModuleList):
    """A generator and a discriminator. pfl demands a loss and metrics, but needs neither here."""

    loss = None

    def metrics(self, *batch: Tensor, **options: object) -> dict[str, object]:
        return {}


def pfl_rounds(job: Job) -> Iterator[float]:
    """Plays one round of pfl after the other, and yields the processor time of each."""
    plan = prepared(job)
    networks = Networks(map(module, plan.model.networks.values()))
    shards = [torch.from_numpy(to_float(plan.dataset.images[one])) for one in plan.shards.values()]

    def train(start: Any, trained: Any, user: Any, context: Any) -> tuple[Any, Any]:
        PlainNode(plan.model, user.raw_data[0], job.batch, [*networks]).train(job.exchange_every)
        return trained.get_model_difference(start), Metrics()

    algorithm = FederatedAveraging()
    algorithm.train_one_user = train
    order = get_user_sampler("minimize_reuse", range(job.nodes))
    users = FederatedDataset(lambda node: Dataset((shards[node],)), order)
    backend = SimulatedBackend(users, users)
    model = PyTorchModel(networks, None, torch.optim.SGD(networks.parameters(), 1.0))
    unused = NNTrainHyperParams(local_num_epochs=1, local_learning_rate=1.0, local_batch_size=None)
    for count in itertools.count(1):  # the algorithm continues from its last round
        until = NNAlgorithmParams(
            central_num_iterations=count,
            evaluation_frequency=ENDLESS,
            train_cohort_size=job.nodes,
            val_cohort_size=0,
        )
        start_s = time.process_time()
        with redirect_stdout(io.StringIO()):
            algorithm.run(until, backend, model, unused)
        yield time.process_time() - start_s


def turns(job: Job, rounds: int) -> list[tuple[float, float]]:
    """Returns p2pgan's and pfl's processor time for each of so many rounds."""
    theirs, times, start_s = pfl_rounds(job), list[tuple[float, float]](), 0.0

    def after_round(*_: object) -> None:
        nonlocal start_s
        times.append((time.process_time() - start_s, next(theirs)))
        if len(times) > rounds:
            raise Enough
        start_s = time.process_time()

    with suppress(Enough):
        run_simulator(job, after_round)
    return times[1:]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.benches.peer", allow_abbrev=False)
    parser.add_argument("workloads", nargs="*", default=[*JOBS])
    parser.add_argument("--rounds", type=int, default=5, help="(default: 5)")
    asked = parser.parse_args()
    torch.set_num_threads(1)
    asyncio.set_event_loop(asyncio.new_event_loop())  # pfl expects one
    for job in (replace(JOBS[name], threads=1) for name in asked.workloads):
        times = turns(job, asked.rounds)
        work = job.nodes * job.exchange_every
        ours, theirs = (work / median(side) for side in zip(*times, strict=True))
        ratios = sorted(theirs_s / ours_s for ours_s, theirs_s in times)
        print(
            f"{job.nodes} nodes of {job.dataset}: p2pgan {ours:.0f} and pfl {theirs:.0f} "
            f"node-iterations a second, {median(ratios):.2f} times "
            f"({ratios[0]:.2f} to {ratios[-1]:.2f})",
            flush=True,
        )


if __name__ == "__main__":
    main()
