"""What differential privacy costs: FID against ε, for small shards and for all images in one place.

python -m tools.studies.privacy --out runs/privacy --seed 0 --seed 1 --seed 2

Every run is one of `p2pgan simulate`; those that lie in the folder already are not played again. A
table (Markdown) and a figure are made of what is there.
"""

import statistics
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from p2pgan.cli.options import data_dir
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge
from p2pgan.inspect.pictures import logarithmic
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.run import simulate
from tools.studies._settings import with_defaults

SETTINGS: Final[Mapping[str, Mapping[str, Any]]] = {
    "gossip": {"algorithm": "gossip", "nodes": 10, "iterations": 300, "batch_size": 32},
    "centralised": {"algorithm": "centralised", "iterations": 600, "batch_size": 128},
}
"""Ten nodes with a tenth of the digits each, and one that has them all."""

COMMON: Final[Mapping[str, Any]] = {
    "model": "mlp-digits",
    "train": {"discriminator_steps": 3},
    "score": {"every": 0},
    "device": "cpu",
}
"""Under noise, a generator needs a discriminator that has seen more (Bie et al. 2023)."""

EPSILONS: Final = (2.0, 10.0, 50.0)


@dataclass(frozen=True, kw_only=True)
class Point:
    """One run."""

    setting: str
    asked: float | None
    """`privacy.epsilon`; `None`: no privacy."""
    seed: int
    fid: float
    """Mean over the nodes."""
    noise: float
    epsilon: float | None
    """What the run has cost."""


def config_of(setting: str, epsilon: float | None, seed: int) -> RunConfig:
    """The configuration of one run."""
    privacy = {} if epsilon is None else {"privacy": {"epsilon": epsilon}}
    return with_defaults(merge(SETTINGS[setting], COMMON, privacy, {"seed": seed}), at="privacy")


def play(config: RunConfig, setting: str, out: Path) -> Point:
    """One run, played unless it lies there."""
    asked, seed = config.privacy.epsilon, config.seed
    name = "none" if asked is None else f"{asked:g}"
    directory = RunDirectory(out / f"{setting}-{name}-s{seed}")
    if not directory.summary.is_file():
        simulate(config, data_dir(), directory.path, lambda simulation: None)
    summary = directory.read_summary()
    told = summary["privacy"] or {"noise": 0.0, "epsilon": None}
    return Point(
        setting=setting,
        asked=asked,
        seed=seed,
        fid=summary["scores"]["fid"]["mean"],
        noise=told["noise"],
        epsilon=told["epsilon"],
    )


def rows(points: Sequence[Point]) -> Iterator[list[str]]:
    """A line for each setting and ε: medians over the seeds."""
    yield ["setting", "ε", "noise σ", "runs", "FID", "range"]
    for setting in SETTINGS:
        for asked in (None, *reversed(EPSILONS)):
            found = [p for p in points if (p.setting, p.asked) == (setting, asked)]
            if found:
                fids = [point.fid for point in found]
                yield [
                    setting,
                    "∞" if asked is None else f"{asked:g}",
                    f"{found[0].noise:.2f}",
                    str(len(found)),
                    f"{statistics.median(fids):.0f}",
                    f"{min(fids):.0f} to {max(fids):.0f}",
                ]


def write_table(points: Sequence[Point], out: Path) -> None:
    """`privacy.md`."""
    head, *body = rows(points)
    lines = [f"| {' | '.join(cells)} |" for cells in (head, ["---"] * len(head), *body)]
    (out / "privacy.md").write_text("\n".join(lines) + "\n")


def draw(points: Sequence[Point], path: Path) -> None:
    """Medians of FID against ε with their range; a dashed line where there is no privacy."""
    from matplotlib.figure import Figure

    figure = Figure(figsize=(6, 4), layout="constrained")
    axis = figure.subplots()
    for number, setting in enumerate(SETTINGS):
        color = f"C{number}"
        fids: dict[float | None, list[float]] = {}
        for point in points:
            if point.setting == setting:
                fids.setdefault(point.asked, []).append(point.fid)
        free = fids.pop(None, [])
        private = sorted((asked, own) for asked, own in fids.items() if asked is not None)
        if private:
            middle = [statistics.median(own) for _, own in private]
            reach = [
                [m - min(own) for m, (_, own) in zip(middle, private, strict=True)],
                [max(own) - m for m, (_, own) in zip(middle, private, strict=True)],
            ]
            axis.errorbar(
                [asked for asked, _ in private],
                middle,
                yerr=reach,
                color=color,
                marker="o",
                capsize=3,
                label=setting,
            )
        if free:
            axis.axhline(statistics.median(free), color=color, linestyle="--", linewidth=1)
    axis.set(xlabel="ε at δ = 1e-5", ylabel="FID, mean over nodes (dashed: without privacy)")
    logarithmic(axis, "x")
    logarithmic(axis)
    axis.legend()
    figure.savefig(path, dpi=110)


def main(
    *,
    out: Annotated[Path, typer.Option(help="Folder of the runs, the table and the figure.")],
    seed: Annotated[list[int] | None, typer.Option(help="Seeds.")] = None,
    setting: Annotated[list[str] | None, typer.Option(help="Of `SETTINGS`.")] = None,
) -> None:
    """Plays what is missing, and draws what is there."""
    out.mkdir(parents=True, exist_ok=True)
    points = []
    for one_seed in seed or [0]:
        for one in setting or SETTINGS:
            for epsilon in (None, *EPSILONS):
                points.append(play(config_of(one, epsilon, one_seed), one, out))
                write_table(points, out)
                typer.echo(f"{points[-1]}")
    draw(points, out / "privacy.png")


if __name__ == "__main__":
    typer.run(main)
