"""FID with and without hostile members, for several rules against them.

python -m tools.studies.rules --out runs/rules --algorithm fl-gan --seeds 3

Every run is one of `p2pgan simulate`; those that lie in the folder already are not played again. A
table of what is there is printed after every run's line.
"""

import json
import statistics
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from p2pgan.cli.options import data_dir
from p2pgan.config.toml import merge, nested
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.run import simulate
from tools.studies._settings import with_defaults

RULES: Final = (
    "mean",
    "median",
    "trimmed-mean:4",
    "multi-krum:4,10",
    "geometric-median",
    "centred-clipping",
)

Fids = Mapping[tuple[str, str], Sequence[float]]
"""By attack and rule, one for each seed; infinite for a generator that has diverged."""


def play(
    out: Path, attack: str, rule: str, hostile: int, base: Mapping[str, Any]
) -> dict[str, Any]:
    """The summary of one run, played unless it lies there.

    Args:
        out: folder of all runs.
        attack: kind, or `none`.
        rule: for both networks; with `md-gan` for the feedback.
        hostile: how many members are.
        base: everything else, as nested tables.
    """
    name = f"{base['algorithm']}-{attack}-{rule}-s{base['seed']}"
    directory = RunDirectory(out / name.replace(":", "_"))
    if not directory.summary.is_file():
        robust = {"generator": rule}
        if base["algorithm"] != "md-gan":
            robust["discriminator"] = rule
        tables = merge(base, {"attack": {"kind": attack, "nodes": hostile}, "robust": robust})
        config = with_defaults(tables, at=name)
        simulate(config, data_dir(), directory.path, lambda simulation: None)
    summary: dict[str, Any] = json.loads(directory.summary.read_text())
    return summary


def table(fids: Fids) -> Iterator[str]:
    """Markdown: a line for each rule, a column for each attack, medians and ranges over seeds."""
    attacks, rules = (list(dict.fromkeys(key[place] for key in fids)) for place in (0, 1))
    yield f"| rule | {' | '.join(attacks)} |"
    yield "| --- |" + " --- |" * len(attacks)
    for rule in rules:
        cells = [_cell(fids.get((attack, rule), ())) for attack in attacks]
        yield f"| `{rule}` | {' | '.join(cells)} |"


def _cell(fids: Sequence[float]) -> str:
    if not fids:
        return "–"
    middle = f"{statistics.median(fids):.0f}"
    return middle if len(fids) == 1 else f"{middle} ({min(fids):.0f} to {max(fids):.0f})"


def main(
    *,
    out: Annotated[Path, typer.Option(help="Folder of the runs.")],
    algorithm: Annotated[str, typer.Option(help="fl-gan, md-gan or gossip.")] = "fl-gan",
    attack: Annotated[str, typer.Option(help="Kinds, apart by commas.")] = "none,sign-flip,noise",
    rule: Annotated[str, typer.Option(help="Rules, apart by semicolons.")] = ";".join(RULES),
    nodes: Annotated[int, typer.Option(help="Nodes.")] = 20,
    hostile: Annotated[int, typer.Option(help="How many of them are.")] = 4,
    iterations: Annotated[int, typer.Option(help="Of each node.")] = 400,
    seeds: Annotated[int, typer.Option(help="Number of seeds, from 0 upwards.")] = 3,
    settings: Annotated[list[str] | None, typer.Option("--set", help="KEY=VALUE.")] = None,
) -> None:
    """Plays what is missing, and prints a table of all."""
    base: dict[str, Any] = {
        "algorithm": algorithm,
        "nodes": nodes,
        "iterations": iterations,
        "device": "cpu",
        "score": {"every": 0},
    }
    for setting in settings or ():
        key, _, value = setting.partition("=")
        base = merge(base, nested(key, value))
    fids: dict[tuple[str, str], list[float]] = {}
    for seed in range(seeds):
        for one_attack in attack.split(","):
            for one_rule in rule.split(";"):
                given = {**base, "seed": seed}
                summary = play(out, one_attack, one_rule, hostile, given)
                fid = summary["scores"]["fid"]["mean"]
                fids.setdefault((one_attack, one_rule), []).append(
                    float("inf") if fid is None else fid
                )
                typer.echo(f"seed {seed} {one_attack} {one_rule}: {fids[one_attack, one_rule][-1]}")
    typer.echo("\n".join(table(fids)))


if __name__ == "__main__":
    typer.run(main)
