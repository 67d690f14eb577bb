"""AdaComp against ASGD and Comp-ASGD, then with failing workers and with three classes of speed.

Source: thesis, section 3.3, table 3.1 and figures 3.5, 3.6 (--cnn) and 3.8.

    python examples/thesis/adacomp.py

The default runs are short and do not converge. `--workers 200 --updates 250000` has the thesis's
size, and `--only` runs a single row. docs/results.md has the commands and their results.
"""

import argparse
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from matplotlib.figure import Figure

import p2pgan

METHODS = {"ASGD": "asgd", "Comp-ASGD": "asgd", "AdaComp": "adacomp"}
RATES = {"ASGD": 0.1, "Comp-ASGD": 0.1, "AdaComp": 0.05}  # at 0.1, AdaComp diverges
SEARCHED = {"ASGD": (0.1, 0.3), "Comp-ASGD": (0.1,), "AdaComp": (0.05, 0.1)}
FAULTS = (
    "crashes",
    "1/5 of the images",
    "1/5, crashes",
    "1/10, half the workers",
    "three speeds",
    "1/5, three speeds",
)
CLASSES = "classes:0.3x100,0.4x10,0.3x1"  # section 3.3.5


class Curve(NamedTuple):
    updates: np.ndarray
    accuracy: np.ndarray  # in %, a row per seed
    update_bytes: float  # the mean, with headers in virtual time; NaN if a crash lost the count
    failed: int  # workers, of the last seed


def train(method: str, updates: int, share: float, rate: float, **settings: Any) -> p2pgan.Run:
    """One run of section 3.3.2; `share` is the thesis's c. A round is one update per worker."""
    return p2pgan.simulate(
        algorithm=METHODS[method],
        iterations=max(1, updates // settings["nodes"]),
        batch_size=10,
        train={"optimizer": "sgd", "learning_rate": rate},
        codec={} if method == "ASGD" else {"sparse": f"top:{share}", "bits": 8},
        progress=False,
        **settings,
    )


def measure(
    method: str, seeds: int, faults: dict[str, Any], *, lockstep: bool = False, **settings: Any
) -> Curve:
    """Runs in virtual time, where a random latency shuffles the updates (section 3.3.1).

    With `lockstep`, a row without faults uses that faster simulator, which shuffles each round.
    """
    if lockstep and not faults:
        settings |= {"engine": {"resumable": False}}
    else:
        timing = {"iteration_s": 1, "speeds": "lognormal:0.1", "latency_s": "uniform:0,0.2"}
        settings |= {"clock": "virtual", "virtual": timing | faults | {"check": False}}
        # The thesis refuses no update.
        settings |= {"gate": {"norm": 0}, "coordinator": {"checkpoint_every": 0}}
    accuracy, sizes = [], []
    for seed in range(seeds):
        run = train(method, seed=seed, **settings)
        # Lockstep scores the coordinator's network at every node.
        scores, summary = [*{row["round"]: row for row in run.scores}.values()], run.summary
        accuracy.append([100 * (row["accuracy"] or 0) for row in scores])  # None: diverged
        inbound = summary["traffic"]["kinds"]["update"]
        counted = inbound["bytes" if "clock" in settings else "payload_bytes"]
        sizes.append((counted or np.nan) / inbound["messages"])
    updates = np.array([row["round"] for row in scores]) * settings["nodes"]
    failed = summary["virtual"]["faults"].get("crash", 0) if faults else 0
    return Curve(updates, np.array(accuracy), float(np.mean(sizes)), failed)


def draw(curves: dict[str, Curve], out: Path) -> None:
    """The mean of the seeds, and their range."""
    figure = Figure(figsize=(13, 4), layout="constrained")
    by_updates, by_bytes, hindered = figure.subplots(1, 3, sharey=True)
    for title, (updates, accuracy, size, _) in curves.items():
        both = [(by_updates, updates), (by_bytes, updates * size)]
        for axes, x in both if title in METHODS else [(hindered, updates)]:
            axes.plot(x, accuracy.mean(0), label=title)
            axes.fill_between(x, accuracy.min(0), accuracy.max(0), alpha=0.2)
    if hindered.lines and (plain := curves.get("AdaComp")):
        hindered.plot(plain.updates, plain.accuracy[0], "k--", label="none")
    by_updates.set(xlabel="updates", ylabel="accuracy, %", title="Methods")
    by_bytes.set(xlabel="bytes into the coordinator", xscale="log", title="Traffic")
    hindered.set(xlabel="updates", title="AdaComp with faults")
    for axes in figure.axes:
        axes.legend() if axes.lines else axes.remove()
    out.parent.mkdir(parents=True, exist_ok=True)
    figure.savefig(out, dpi=90)


def main(
    data: str = "mnist",
    workers: int = 100,
    updates: int = 4000,
    seeds: int = 3,
    share: float = 0.01,
    rate: float | None = None,
    only: str | None = None,
    out: Path = Path("adacomp.png"),
    *,
    cnn: bool = False,
    search: bool = False,
    lockstep: bool = False,
) -> dict[str, Curve]:
    model = f"classifier-{data}" + "-cnn" * cnn
    common = {"data": data, "model": model, "nodes": workers, "updates": updates, "share": share}
    if search:
        for method in METHODS:
            for tried in [rate] if rate else SEARCHED[method]:
                run = train(method, rate=tried, **common)
                print(
                    f"{method:<10}{tried:<7}{max(row['accuracy'] or 0 for row in run.scores):.2%}"
                )
        return {}

    cases = {method: (method, seeds, {}, {}) for method in METHODS}
    if only not in ("methods", *METHODS):
        # The thesis's 0.0004 is 0.5 crashes in a worker's 1,250 iterations; so is ours.
        crash, images = {"crash": min(0.5, 0.5 * workers / updates)}, len(p2pgan.dataset(data)[0])
        speeds = {"speeds": CLASSES, "iteration_s": 100}  # latency stays small for the fastest
        fifth, tenth = {"images": images // 5}, {"images": images // 10, "nodes": -(-workers // 2)}
        cases |= {
            "crashes": ("AdaComp", 1, crash, {}),
            "1/5 of the images": ("AdaComp", 1, {}, fifth),
            "1/5, crashes": ("AdaComp", 1, crash, fifth),
            "1/10, half the workers": ("AdaComp", 1, {}, tenth),
            "three speeds": ("AdaComp", 1, speeds, {}),
            "1/5, three speeds": ("AdaComp", 1, speeds, fifth),
        }
    if only:
        titles = {"methods": METHODS, "faults": FAULTS}.get(only, [only])
        cases = {title: cases[title] for title in titles}
    curves = {}
    print(f"{'':<24}{'best accuracy, % (seeds)':<30}{'updates':>8}{'inbound MB':>12}{'failed':>8}")
    for title, (method, runs, faults, changed) in cases.items():
        settings = common | changed | {"rate": rate or RATES[method]}
        curve = curves[title] = measure(method, runs, faults, lockstep=lockstep, **settings)
        best, made = curve.accuracy.max(1), curve.updates[-1]
        told = f"{best.mean():.2f} ({', '.join(f'{one:.2f}' for one in best)})"
        megabytes = made * curve.update_bytes / 1e6
        print(f"{title:<24}{told:<30}{made:>8}{megabytes:>12.1f}{curve.failed:>8}", flush=True)
        print("  tests:", *(f"{one:.2f}" for one in curve.accuracy.mean(0)), flush=True)
    draw(curves, out)
    return curves


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--data", choices=("mnist", "digits"), default="mnist")
    parser.add_argument("--cnn", action="store_true", help="for MNIST; the default is the MLP")
    parser.add_argument("--workers", type=int, default=100, help="the thesis has 200")
    parser.add_argument("--updates", type=int, default=4000, help="the thesis has 250,000")
    parser.add_argument("--seeds", type=int, default=3, help="of the methods; faults have one")
    parser.add_argument("--share", type=float, default=0.01, help="c: of the values, sent")
    parser.add_argument(
        "--rate", type=float, help="for all methods; unset: 0.05 for AdaComp, or 0.1"
    )
    parser.add_argument("--only", choices=("methods", "faults", *METHODS, *FAULTS))
    parser.add_argument("--lockstep", action="store_true", help="for rows without faults; faster")
    parser.add_argument("--search", action="store_true", help="only try rates, in lockstep")
    parser.add_argument("--out", type=Path, default=Path("adacomp.png"))
    options = parser.parse_args()
    for key in ("workers", "updates", "seeds", "rate"):
        if (value := getattr(options, key)) is not None and not value > 0:
            parser.error(f"expected --{key} above 0, got {value}")
    if options.cnn and options.data != "mnist":
        parser.error("--cnn needs --data mnist")
    try:
        main(**vars(options))
    except p2pgan.P2PGanError as error:
        parser.error(str(error))
