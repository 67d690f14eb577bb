"""Synchronous SGD, backup workers, softsync and ASGD among stragglers: accuracy against time.

Source: thesis, sections 2.3.1 and 3.4, after Chen et al. (backup workers) and W. Zhang et al.
(n-softsync).

    python examples/thesis/synchronous.py

The thesis measures nothing here: it says that waiting for everybody is slow. On digits, with 20
workers and one seed, 85 % take 98 virtual seconds when all are awaited, 26 when the last four are
not, 22 with softsync and 27 with ASGD. All have the same rate, which is tuned for none.

A round is a step of the first two, and as many updates as there are workers of the other two.
"""

import argparse
import math
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

import p2pgan

NEVER_S = 1e6
Curve = list[tuple[float, float]]  # virtual seconds, accuracy in %


def methods(workers: int, backups: int, buffer: int) -> dict[str, dict[str, Any]]:
    """Their settings. FL-GAN's mean after one plain step is a step along the mean gradient."""
    # Left to itself, the coordinator would give up a straggler at a deadline.
    patient = {"deadline_first_s": NEVER_S, "deadline_min_s": NEVER_S}
    waiting = {"algorithm": "fl-gan", "exchange_every": 1, "coordinator": patient}
    needed = workers - backups
    return {
        "synchronous": waiting,
        f"{backups} backup workers": waiting
        | {"fl": {"fraction": needed / workers, "over_selection": workers / needed}},
        f"softsync, {buffer} updates a step": {"algorithm": "asgd", "fl": {"buffer": buffer}},
        "ASGD": {"algorithm": "asgd"},
    }


def stragglers(seconds: float) -> dict[str, Any]:
    """A gradient takes about a second; once a minute, a worker pauses for about five."""
    return {
        "duration_s": seconds,
        "iteration_s": 1,
        "speeds": "lognormal:0.3",
        "pauses": 60,
        "pause_s": 5,
        "latency_s": "uniform:0,0.05",
    }


def reached(curve: Curve, goal: float) -> float:
    """When the accuracy first reaches the goal; infinite if never."""
    return next((time_s for time_s, accuracy in curve if accuracy >= goal), math.inf)


def main(
    data: str = "digits",
    workers: int = 20,
    backups: int = 4,
    buffer: int = 10,
    seconds: float = 100,
    rate: float = 0.2,
    goal: float = 85,
    seed: int = 0,
    out: Path = Path("synchronous.png"),
) -> dict[str, Curve]:
    curves, figure = {}, Figure(figsize=(6, 4), layout="constrained")
    axes = figure.subplots()
    print(f"{'':<30}{'rounds':>7}{'accuracy, %':>13}{f'seconds to {goal:g} %':>18}")
    for title, settings in methods(workers, backups, buffer).items():
        run = p2pgan.simulate(
            data=data,
            model=f"classifier-{data}",
            nodes=workers,
            iterations=10 * math.ceil(seconds),  # out of reach
            train={"optimizer": "sgd", "learning_rate": rate},
            clock="virtual",
            virtual=stragglers(seconds),
            score={"every": 1, "samples": 1000},
            seed=seed,
            progress=False,
            **settings,
        )
        scores = run.scores
        # A network that has diverged has no accuracy.
        curve = curves[title] = [(row["time_s"], 100 * (row["accuracy"] or 0)) for row in scores]
        rounds, last = (scores[-1]["round"], curve[-1][1]) if scores else (0, math.nan)
        print(f"{title:<30}{rounds:>7}{last:>13.1f}{reached(curve, goal):>18.1f}", flush=True)
        axes.plot(*zip(*curve, strict=True), label=title)
    axes.set(xlabel="virtual seconds", ylabel="accuracy, %")
    axes.legend(loc="lower right")
    out.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(out, dpi=90)
    return curves


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--data", choices=("digits", "mnist"), default="digits")
    parser.add_argument("--workers", type=int, default=20, help="n, with the backups")
    parser.add_argument("--backups", type=int, default=4, help="k: the slowest are not awaited")
    parser.add_argument("--buffer", type=int, default=10, help="n/p: gradients of a softsync step")
    parser.add_argument("--seconds", type=float, default=100, help="virtual ones")
    parser.add_argument("--rate", type=float, default=0.2, help="α, of all methods")
    parser.add_argument("--goal", type=float, default=85, help="the accuracy that is timed, in %%")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--out", type=Path, default=Path("synchronous.png"))
    options = parser.parse_args()
    for key in ("backups", "buffer"):
        if not 0 < (value := getattr(options, key)) < options.workers:
            parser.error(f"expected --{key} above 0 and below --workers, got {value}")
    if not 0 < options.seconds < math.inf:
        parser.error(f"expected --seconds above 0, got {options.seconds}")
    try:
        main(**vars(options))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
