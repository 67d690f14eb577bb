"""Compares the mixing time and traffic that `overlay stats` predicts with simulated runs.

    python -m tools.check_forecast

Each bundled overlay runs the daemons' protocol in virtual time, with stand-ins for networks. The
measured figures come from the log alone.
"""

import math
import sys
from collections import Counter, defaultdict
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from p2pgan.cli.gossip_forecast import forecast
from p2pgan.overlay import files
from p2pgan.overlay.schedules import LEFT
from p2pgan.record.reader import skimmed
from p2pgan.record.schema import VectorMixed, VectorReceived, VectorSent
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.sim.virtual.run import simulate
from p2pgan.views.vectors.mixing import left

TOLERANCE = 0.25


def compared(name: str, seed: int, folder: Path) -> dict[str, tuple[float, float]]:
    """Returns the predicted and the simulated value of each figure of a bundled overlay."""
    overlay = files.read(files.ready()[name])
    predicted = forecast(overlay, seed)._asdict()
    rounds = math.ceil(1.4 * predicted["mixing_rounds"])
    options = {"overlay": name, "seed": seed, "iterations": 20 * rounds, "exchange_every": 20}
    sources = Sources(options, None, ["exchange.draw=pairs", "virtual.train=none"])
    run = simulate(
        choose_settings(Request.of(sources, "virtual"), print).config, folder, folder / name
    )
    simulated = _measured(run.directory.events, overlay.nodes, rounds)
    return {figure: (predicted[figure], value) for figure, value in simulated.items()}


def _measured(log: Path, nodes: tuple[str, ...], rounds: int) -> dict[str, float]:
    transfers, merges = Counter[str](), defaultdict(list)
    for record in skimmed([log]):
        match body := record.body:
            case VectorSent() | VectorReceived():
                transfers[record.node] += 1
            case VectorMixed():
                ends = nodes.index(record.node), nodes.index(body.peer)
                merges[body.round].append((*ends, body.weight or 0.0))
    w_NN, played = np.eye(len(nodes)), 0
    while left(w_NN) > LEFT and played < rounds:
        before_NN, played = w_NN.copy(), played + 1
        for node, peer, weight in merges[played]:
            w_NN[node] += weight * (before_NN[peer] - before_NN[node])
    return {
        "mixing_rounds": played if left(w_NN) <= LEFT else math.inf,
        "mean_transfers": transfers.total() / len(nodes) / rounds,
        "busiest_transfers": max(transfers.values()) / rounds,
    }


def main() -> int:
    errors = []
    with TemporaryDirectory() as folder:
        for name in files.ready():
            for figure, (predicted, simulated) in compared(name, 0, Path(folder)).items():
                errors.append(abs(predicted / simulated - 1))
                print(f"{name:20}{figure:20}{predicted:8.3g}{simulated:8.3g}{errors[-1]:8.1%}")
    return int(max(errors) > TOLERANCE)


if __name__ == "__main__":
    sys.exit(main())
