"""Where does gossip pay? Maps it by nodes, images at each node, and how unlike the nodes are.

    python -m tools.studies.gossip_map OUT
    python -m tools.studies.gossip_map OUT --datasets mnist --nodes 16 --each 100 --seeds 1 2 3

Gossip, FL-GAN and MD-GAN run the daemons' code for equal virtual time with default settings. Their
rival is the pool of samples from nodes that train alone, both at the end of that time and stopped
at the best moment before it copies. The test images choose that moment, which flatters the rival.

OUT receives `results.jsonl` with a line for each run, `table.md` and `map.png`. Runs that are there
already are not repeated, and the table and the figure show them all.
"""

import argparse
import itertools
import json
import statistics
import tempfile
import tomllib
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import p2pgan
from p2pgan.config.toml import config_from, flat, merge
from p2pgan.gan.scoring import hub
from p2pgan.paths import data_dir
from p2pgan.plan.prepare import prepare_all
from p2pgan.plan.resolver import resolve
from p2pgan.plan.situation import Situation

ALONE, STOPPED = "alone, pooled", "alone, stopped early"
WAYS = ("gossip", "alone", "fl-gan", "md-gan", "gossip-swap")
IMAGES = {"digits": 1600, "mnist": 60_000}
"""The training images of each data set. Cells that need more are left out."""

RECIPE = (
    "--nodes 64 --each 25 --ways gossip alone fl-gan --seeds 51 52 53",
    "--nodes 4 16 64 --each 25 100 400",
    "--nodes 16 --each 100 --shards by-class:3 --ways gossip alone fl-gan md-gan gossip-swap",
    "--nodes 4 --each 25 1000 --datasets mnist",
    "--nodes 16 --each 100 --datasets mnist",
)
"""The options that make the manual's map. They apply if no others are given."""

HARDWARE = {"iteration_s": 0.15, "bandwidth_mbps": 50, "latency_s": 0.02}

SAMPLES = 5000
COPIES_MAX = 0.02
"""The share of copies up to which nodes that train alone count as stopped in time."""

STOPS = 16
"""The moments at which nodes that train alone may stop."""

Result = dict[str, Any]


class Cell(NamedTuple):
    """A place on the map."""

    dataset: str
    shards: str
    nodes: int
    each: int
    minutes: float


def settings_of(cell: Cell, seed: int, more: Sequence[str]) -> dict[str, Any]:
    """Returns what all ways of a cell share. `more` holds further settings as lines of TOML."""
    usual = {
        "dataset": cell.dataset,
        "partition": cell.shards,
        "nodes": cell.nodes,
        "images": cell.nodes * cell.each,
        "seed": seed,
        "score": {"samples": 20, "times": 1, "final_samples": SAMPLES},
        "samples": {"images": 0},
        "engine": {"threads": 1},
    }
    return merge(usual, *map(tomllib.loads, more))


def together(way: str, settings: dict[str, Any], minutes: float) -> Result:
    """Trains one run in virtual time, and returns its FID, copies and megabytes for each node."""
    with tempfile.TemporaryDirectory() as folder:
        summary = p2pgan.simulate(
            algorithm=way,
            minutes=minutes,
            clock="virtual",
            virtual=HARDWARE | {"score_every_s": 0.0, "check": False},
            out=Path(folder) / "run",
            progress=False,
            **settings,
        ).summary
    figures = {name: summary["quality"][name]["mean"] for name in ("fid", "copies")}
    sent = summary["traffic"]["bytes_per_node"] / 1e6
    return {"way": way, **figures, "mb": sent, "iterations": summary["iterations"]}


def alone(settings: dict[str, Any], minutes: float) -> Iterator[Result]:
    """Yields the results of pooled samples: at the end, and at the best stop with few copies.

    Nodes that send nothing need no simulated network, so the time only sets their iterations.
    """
    step = max(1, round(60 * minutes / HARDWARE["iteration_s"] / STOPS))
    given = settings | {"algorithm": "standalone", "iterations": STOPS * step}
    config = config_from(given, at="the map")
    run = Situation(config=config, way="all nodes", data_dir=data_dir(), given=flat(given))
    plan = prepare_all(resolve(run, hub.fetched).config, data_dir())
    cohort, course = plan.cohort(plan.nodes), []
    for stop in range(1, STOPS + 1):
        cohort.train(step)
        quality = plan.scoring._pool_quality(dict(zip(plan.nodes, cohort.scored, strict=True)))
        figures = {"fid": quality.fid, "copies": quality.copies}
        course.append({**figures, "mb": 0.0, "iterations": stop * step})
    yield {"way": ALONE, **course[-1]}
    clean = [one for one in course if one["copies"] <= COPIES_MAX]
    never = course[0] | {"fid": None}
    yield {"way": STOPPED, **min(clean, key=lambda one: one["fid"], default=never)}


def measure(options: argparse.Namespace) -> None:
    """Appends the runs that `results.jsonl` lacks, one seed of all cells after another."""
    path = options.out / "results.jsonl"
    axes = options.datasets, options.shards, options.nodes, options.each, [options.minutes]
    cells = [Cell(*values) for values in itertools.product(*axes)]
    cells = [cell for cell in cells if cell.nodes * cell.each <= IMAGES[cell.dataset]]
    known = read(path)
    for seed, cell, way in itertools.product(options.seeds, cells, options.ways):
        if seed in known.get(cell, {}).get(
            label(ALONE if way == "alone" else way, options.set), {}
        ):
            continue
        settings = settings_of(cell, seed, options.set)
        results = (
            [*alone(settings, cell.minutes)]
            if way == "alone"
            else [together(way, settings, cell.minutes)]
        )
        with path.open("a") as file:
            for result in results:
                named = {**cell._asdict(), "seed": seed, **result}
                line = json.dumps(named | {"way": label(result["way"], options.set)})
                print(line, file=file)
                print(line, flush=True)


def label(way: str, more: Sequence[str]) -> str:
    return f"{way} with {' and '.join(more)}" if more else way


Results = Mapping[Cell, Mapping[str, Mapping[int, Result]]]
"""The runs by cell, way and seed."""


def read(path: Path) -> Results:
    results: dict[Cell, dict[str, dict[int, Result]]] = defaultdict(lambda: defaultdict(dict))
    for one in map(json.loads, path.read_text().splitlines() if path.exists() else ()):
        results[Cell(*(one[name] for name in Cell._fields))][one["way"]][one["seed"]] = one
    return dict(sorted(results.items()))


def median(runs: Mapping[int, Result], figure: str) -> float:
    """Returns the median over the seeds. A diverged run counts as infinitely bad."""
    values = (one[figure] for one in runs.values())
    return statistics.median(float("inf") if value is None else value for value in values)


def table(results: Results) -> str:
    """Returns a row for each cell and way. A ratio is the median over the seeds that both have."""
    head = (
        "data | shards | nodes | images each | minutes | way | seeds | FID | copies | MB per node"
    )
    lines = [f"| {head} | FID of gossip over this |", "| --- " * 11 + "|"]
    for cell, ways in results.items():
        for way, runs in ways.items():
            ratios = [
                one["fid"] / runs[seed]["fid"]
                for seed, one in ways.get("gossip", {}).items()
                if way != "gossip" and seed in runs and one["fid"] and runs[seed]["fid"]
            ]
            ratio = (
                ratios and f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})"
            )
            figures = (
                f"{median(runs, 'fid'):.1f}",
                f"{median(runs, 'copies'):.1%}",
                f"{median(runs, 'mb'):.1f}",
            )
            cells = (*cell[:4], f"{cell.minutes:g}", way, len(runs), *figures, ratio or "")
            lines.append(f"| {' | '.join(map(str, cells))} |")
    return "\n".join(lines) + "\n"


def draw(results: Results, path: Path) -> None:
    """Draws FID, copies and traffic side by side, with a row for each cell."""
    from matplotlib.ticker import LogFormatter

    from p2pgan import paper

    ways = ("gossip", "fl-gan", "md-gan", STOPPED, ALONE, "gossip-swap")
    panels = {"fid": "FID (lower is better)", "copies": "copies (%)", "mb": "MB sent per node"}
    caption = "Where gossip pays: medians over seeds, at equal virtual time"
    with paper.styled():
        figure = paper.new_figure(1.3 + 0.3 * len(results), 7.5, caption)
        all_axes = figure.subplots(1, len(panels), sharey=True, width_ratios=(2, 1, 1))
        for axes, (name, title) in zip(all_axes, panels.items(), strict=True):
            for place, way in enumerate(ways):
                rows = [(row, of[way]) for row, of in enumerate(results.values()) if way in of]
                values = [median(runs, name) * (100 if name == "copies" else 1) for _, runs in rows]
                heights = [row + 0.12 * (place - 2.5) for row, _ in rows]
                if rows:
                    axes.plot(values, heights, "osD^vP"[place], color=f"C{place}", label=way)
            axes.set_xlabel(title)
            for row in range(0, len(results), 2):
                axes.axhspan(row - 0.5, row + 0.5, color="0.95", zorder=0)
        first = all_axes[0]
        first.set_xscale("log")
        first.xaxis.set_major_formatter("{x:g}")
        first.xaxis.set_minor_formatter(LogFormatter(minor_thresholds=(2, 1)))
        names = [f"{one.dataset}, {one.shards}, {one.nodes} × {one.each}" for one in results]
        first.set_yticks(range(len(results)), names)
        first.set_ylim(len(results) - 0.5, -0.5)
        first.set_ylabel("nodes × images at each")
        figure.legend(*first.get_legend_handles_labels(), loc="outside upper center", ncols=3)
        paper.publish(figure, path)


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("out", type=Path)
    parser.add_argument("--datasets", nargs="+", choices=IMAGES, default=["digits"])
    parser.add_argument("--nodes", nargs="+", type=int, default=[4, 16, 64])
    parser.add_argument("--each", nargs="+", type=int, default=[25, 100, 400, 1000])
    parser.add_argument("--shards", nargs="+", default=["iid"])
    parser.add_argument(
        "--ways", nargs="*", choices=WAYS, default=WAYS[:-1], help="none: only draw"
    )
    parser.add_argument("--seeds", nargs="+", type=int, default=[51])
    parser.add_argument("--minutes", type=float, default=2.0, help="of virtual time, for each run")
    parser.add_argument("--set", action="append", default=[], help="a setting as a line of TOML")
    options = parser.parse_args(arguments)
    options.out.mkdir(parents=True, exist_ok=True)
    out = str(options.out)
    recipe = [parser.parse_args([out, *line.split()]) for line in RECIPE]
    for part in recipe if options == parser.parse_args([out]) else [options]:
        measure(part)
    if results := read(options.out / "results.jsonl"):
        (options.out / "table.md").write_text(table(results))
        draw(results, options.out / "map.png")


if __name__ == "__main__":
    main()
