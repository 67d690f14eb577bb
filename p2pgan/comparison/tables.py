"""Formats a comparison as Markdown, as CSV with a row per run, and as JSON with medians."""

import csv
import io
import statistics
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import reduce
from typing import Any

import msgspec

from p2pgan.comparison.cells import (
    ONE_GENERATOR,
    aligned_table,
    counted,
    escaped,
    is_telling,
    median_text,
    metric_text,
    named_settings,
    share_text,
    value_text,
)
from p2pgan.comparison.contests import COPIES, lacks_tests
from p2pgan.comparison.directory import decides_runs
from p2pgan.comparison.pools import with_pools
from p2pgan.comparison.read import SENT, TITLES, VIRTUAL_S, Arm, GridResults, median_of
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, keys, merge, nested, value_of
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.record.rundir import to_json
from p2pgan.text.escaping import csv_cell, markdown_code, markdown_text
from p2pgan.text.wording import count_text, figure_text, names_text, number_text

ALWAYS = (
    *("recognition.mean", "recognition.least", "recognition.forgotten"),
    *("consensus.g", "consensus.d", "traffic.messages_per_node", "traffic.bytes_per_node"),
)
"""The metrics at the end of every row of the full table."""

SIDE_BY_SIDE = ("fid.mean", "fid.std", "ms.mean")
"""The final metrics that are shown, with the bytes sent, for each value of a varied key."""


TOLD = (
    *("algorithm", "nodes", "seed", "model", "dataset", "partition", "overlay", "iterations"),
    "exchange_every",
)
"""Keys that the grid's description always covers. Others appear only if they are not defaults."""

SAME = "same"
"""Marks a cell that equals the previous column, because the algorithm ignores the key."""

COORDINATED = tuple(name for name, one in ALGORITHMS.items() if one.system != "peers")
"""Algorithms in which a coordinator sends as well."""

REAL = "real images"

_UNLISTED = ("samples", "copies_limit.mean", "together.copies")
"""The endings of the final metrics that have no column in the full table."""


def to_csv(comparison: GridResults) -> str:
    """Returns CSV with each run's settings, state and metrics. Missing values are empty."""
    file = io.StringIO()
    writer = csv.writer(file, lineterminator="\n")
    keys, figures = comparison.manifest.vary, comparison.figures
    columns, named = map(comparison.column, figures), named_settings(comparison)
    writer.writerow(["run", "algorithm", "nodes", "seed", *keys, "state", *columns, *named])
    for row in comparison.rows:
        cell = row.cell
        varied = [_listed(cell.vary.get(key, "")) for key in keys]
        metrics = [row.figures.get(path) for path in figures]
        values = ["" if value is None else _plain(value) for value in metrics]
        texts = [cell.run, cell.name, cell.nodes, cell.seed, *varied, row.state, *values]
        texts += [row.settings.get(key, "") for key in named]
        writer.writerow(csv_cell(str(text)) for text in texts)
    return file.getvalue()


def to_document(comparison: GridResults, **more: Any) -> str:
    """Returns a comparison's settings, per-run metrics and medians over seeds as JSON text.

    `more` holds additional top-level fields.
    """
    return to_json(
        {
            "base": dict(comparison.manifest.base),
            "vary": {key: comparison.values(key) for key in comparison.manifest.vary},
            "judged_by": comparison.judged,
            "cells": [_cell(arm, comparison) for arm in comparison.arms],
            **more,
        }
    )


def _cell(arm: Arm, comparison: GridResults) -> dict[str, Any]:
    return {
        "algorithm": arm.algorithm,
        "variant": arm.variant or None,
        "is_default": arm.is_default,
        "nodes": arm.nodes,
        "vary": dict(arm.vary),
        "finished": len(arm.whole),
        "diverged": arm.diverged,
        "figures": {
            comparison.column(path): msgspec.to_builtins(median)
            for path in comparison.figures
            if (median := arm.median(path)) is not None
        },
        "runs": [
            {
                "run": row.cell.run,
                "seed": row.cell.seed,
                "state": row.state,
                "figures": {comparison.column(path): value for path, value in row.figures.items()},
            }
            for row in arm.rows
        ],
    }


def to_markdown(comparison: GridResults, costs: str = "", first: str = "") -> str:
    """Returns a comparison's full report in Markdown: its settings, final FID and all metrics.

    `costs` is a ready Markdown section on communication costs, inserted after the FID tables.
    `first` replaces those tables.
    """
    return "\n\n".join(part for part in _parts(comparison, costs, first) if part) + "\n"


def overview(comparison: GridResults, *, is_timed: bool = False) -> str:
    """Returns Markdown tables of the final scores, with their traffic and time.

    Processor time differs between equal runs, so it is shown only with `is_timed`.
    """
    comparison = with_pools(comparison)
    varied = [key for key in comparison.manifest.vary if len(comparison.values(key)) > 1]
    is_one_method = len(comparison.axis("name")) * len(comparison.axis("nodes")) == 1
    keys, has_sizes = varied * is_one_method, len({*comparison.axis("nodes")} - {1}) > 1
    scores = {comparison.ranked_title: comparison.ranked, "FID": f"{comparison.judged}.fid.mean"}
    costs = {"sent per node": SENT}
    costs |= {"virtual seconds": VIRTUAL_S} if VIRTUAL_S in comparison.figures else {}
    is_timed &= len(costs) == 1 and any(row.processor_s for row in comparison.rows)
    header = ["", *["nodes"] * has_sizes, *(f"`{key}`" for key in keys), *scores, *costs]

    def cells(arm: Arm) -> list[str]:
        spent = median_of(row.processor_s for row in arm.whole)
        return [
            markdown_text(arm.name),
            *[str(arm.nodes)] * has_sizes,
            *varied_texts(arm.vary, keys),
            *(_with_copies(arm, path) for path in scores.values()),
            *(metric_text(arm, path) if arm.whole else "" for path in costs.values()),
            *[figure_text(spent.median) if spent else ""] * is_timed,
        ]

    parts, title = [], f"## {comparison.ranked_title} at the end{_on_samples(comparison)}"
    for combination in comparison.combinations(*keys):
        rows = [*map(cells, comparison.of(combination))]
        parts.append(title + _where(combination))
        parts.append(aligned_table(header + ["processor seconds"] * is_timed, rows))
    return "\n\n".join(parts)


def omissions_text(comparison: GridResults) -> str:
    """Lists the runs that were left out, and those that ended before a part of their scenario."""
    lines = [f"{label} is left out: {why}." for label, why in comparison.manifest.left_out.items()]
    early: dict[str, list[str]] = {}
    for row in comparison.rows:
        if row.missed:
            early.setdefault(row.missed[0], []).append(row.cell.run)
    for entry, runs in early.items():
        lines.append(
            f"The scenario's {markdown_code(entry)} never happened in {names_text(runs)}, which "
            "ended earlier. `virtual.iteration_s` sets the seconds of an iteration."
        )
    return "\n".join(f"- {line}" for line in lines)


def _parts(comparison: GridResults, costs: str, first: str) -> Iterator[str]:
    yield "# Comparison"
    yield _grid_words(comparison)
    yield _reading_words(comparison)
    yield first or overview(comparison)
    yield costs
    yield f"## All figures at the end{_on_samples(comparison)}"
    yield _full_table(with_pools(comparison))
    if some := [name for name in comparison.axis("algorithm") if name in COORDINATED]:
        note = "messages and bytes per node include the coordinator's, divided among the nodes"
        yield f"{', '.join(some)}: {note}."
    if lacks_tests(comparison):
        return
    yield from _last_step(comparison)
    for key in comparison.manifest.vary:
        if len(comparison.values(key)) > 1:
            yield f"## By `{key}`{_on_samples(comparison)}"
            yield from _side_by_side(with_pools(comparison), key)


def _grid_words(comparison: GridResults) -> str:
    vary = comparison.manifest.vary
    axes = [
        markdown_text(", ".join(comparison.axis("name"))),
        f"nodes {', '.join(map(str, comparison.axis('nodes')))}",
        f"seeds {', '.join(map(str, comparison.axis('seed')))}",
        *(f"`{key}` {', '.join(map(value_text, comparison.values(key)))}" for key in vary),
    ]
    states = [row.state for row in comparison.rows]
    counts = [f"{states.count(state)} {state}" for state in dict.fromkeys(states)]
    lines = ["; ".join(axes), f"{count_text(len(states), 'run')}: {', '.join(counts)}"]
    variants = comparison.manifest.variants
    for name in comparison.axis("name"):
        if name in variants:
            settings = flat(variants[name]).items()
            changed = ", ".join(f"`{key}` {value_text(value)}" for key, value in settings)
            lines.append(f"{markdown_text(name)}: {changed}")
    if comparison.mixed:
        lines.append(f"**Runs of different code**: {'; '.join(comparison.mixed)}")
    return "\n".join(f"- {line}" for line in (_shared_words(comparison), *lines) if line)


def _shared_words(comparison: GridResults) -> str:
    """Describes the settings that all runs share, including base settings that are not defaults."""
    all_settings = [row.settings for row in comparison.rows if row.settings]
    vary, minutes = comparison.manifest.vary, comparison.manifest.minutes
    if not all_settings:
        return ""
    first, *others = (row.cell.defaults.items() for row in comparison.rows)
    common = (nested(*item) for item in first if all(item in other for other in others))
    base = merge(comparison.manifest.base, *common)
    length = count_text(base.get("iterations", 0), "iteration")

    def shared(key: str) -> Any:
        """Returns a setting's value if all runs share it, else `None`."""
        values = {repr(settings.get(key)) for settings in all_settings}
        return all_settings[0].get(key) if len(values) == 1 and key not in vary else None

    if minutes:
        length = f"{minutes:g} processor minutes per run"
    trained = _put("{}", shared("model"), markdown_code), _put("{}", shared("dataset"))
    parts = [
        " on ".join(filter(None, trained)),
        shared("partition"),
        "" if "overlay" in vary else _put("overlay {}", base.get("overlay"), markdown_code),
        "" if "iterations" in vary else length,
        _put("an exchange every {}", shared("exchange_every")),
        _put("scored by {}", shared("scorer"), markdown_code),
    ]
    if comparison.manifest.clock == "virtual":
        parts.append("in virtual time")
    usual = RunConfig()
    for key in keys():
        value = reduce(lambda table, name: table.get(name, {}), key.split("."), base)
        is_said = key in (*TOLD, *vary, "samples.nodes", "score.scorer")
        is_said |= not decides_runs(key, comparison.manifest.clock)
        is_replaced = key == "exchange_epochs" and "exchange_every" in vary
        if not (is_said or is_replaced) and value not in ({}, _plain_value(value_of(usual, key))):
            parts.append(f"`{key}` {value_text(value)}")
    return ", ".join(filter(None, parts))


def _plain_value(value: Any) -> Any:
    """Converts a tuple to a list, as TOML and JSON do."""
    return list(value) if isinstance(value, tuple) else value


def _put(words: str, value: Any, escape: Callable[[str], str] = markdown_text) -> str:
    return "" if value is None else words.format(escape(str(value)))


def _reading_words(comparison: GridResults) -> str:
    words = "Figures are means over the nodes of a run, and sd is over the nodes."
    several = [row for row in comparison.rows if row.cell.algorithm not in ONE_GENERATOR]
    sizes = sorted({(row.cell.nodes, row.measured) for row in several})
    if parts := [f"{some} of {nodes}" for nodes, some in sizes if 0 < some < nodes]:
        words += " Means and sd of FID, MS and what else is measured at the end, before a last"
        words += f" step too, are over {', '.join(parts)} nodes."
    if single := [name for name in comparison.axis("algorithm") if name in ONE_GENERATOR]:
        words += f" {', '.join(single)} has one generator, the coordinator's."
    if len(comparison.axis("seed")) > 1:
        words += " Of several seeds: the median (least to greatest)."
        if any(arm.whole and len(arm.whole) % 2 == 0 for arm in comparison.arms):
            words += " Of an even number, the median is the mean of the two in the middle."
    floor = [arm.median(f"{comparison.real_prefix}fid") for arm in comparison.arms]
    real_fids = [median.median for median in floor if median is not None]
    if real_fids:
        fid = number_text(statistics.median(real_fids))
        words += f" Real training images in place of generated ones: FID {fid}."
    if comparison.scorer:
        return words
    return f"{words} What precision, recall, class KL and nearest mean: `docs/methods/scores.md`."


def _on_samples(comparison: GridResults) -> str:
    samples = comparison.samples(comparison.judged)
    return f", on {samples}" if samples else ""


def _with_copies(arm: Arm, figure: str) -> str:
    """Formats a metric. An FID gets the share of copies beside it, if that was measured."""
    copies = arm.median(COPIES) if figure.endswith(".fid.mean") else None
    return counted(arm, figure) + (f"; {share_text(copies.median)} copies" if copies else "")


def _where(combination: Mapping[str, Any]) -> str:
    values = [f"`{key}` = {value_text(value)}" for key, value in combination.items()]
    return f" ({', '.join(values)})" if values else ""


def _full_table(comparison: GridResults) -> str:
    prefix = f"{comparison.judged}."
    scores = () if lacks_tests(comparison) else comparison.figures
    figures = [path for path in scores if _is_of_end(path, prefix)]
    figures.sort(key=lambda path: not path.startswith((f"{prefix}fid.", COPIES)))
    figures += [path for path in ALWAYS if path in comparison.figures]
    figures = [path for path in figures if is_telling(comparison, path)]
    keys = comparison.manifest.vary
    header = ["algorithm", "nodes", *(f"`{key}`" for key in keys), "runs"]
    rows = []
    for arm in comparison.arms:
        varied = varied_texts(arm.vary, keys)
        cells = [metric_text(arm, path) for path in figures]
        rows.append([markdown_text(arm.name), str(arm.nodes), *varied, _runs(arm), *cells])
    if f"{comparison.real_prefix}fid" in comparison.figures and not lacks_tests(comparison):
        samples = comparison.counts_of(f"{comparison.real_prefix}samples")
        label = f"{REAL} ({samples})" if samples else REAL
        cells = [_of_real(comparison, path) for path in figures]
        rows.append([label, "", *[""] * len(keys), "", *cells])
    return markdown_table([*header, *(TITLES[path] for path in figures)], rows)


def _of_real(comparison: GridResults, path: str) -> str:
    """Formats the value that real images get for the metric `path`, as a baseline for the GANs.

    It is the median and range over all runs, or empty if the metric has no such baseline.
    """
    kind, _, rest = path.partition(".")
    score, _, what = rest.partition(".")
    if kind != comparison.judged or what != "mean":
        return ""
    real = f"{comparison.real_prefix}{score}"
    median = median_of(row.figures.get(real) for row in comparison.rows if row.is_whole)
    put = share_text if path == COPIES else number_text
    return "" if median is None else median_text(median, put)


def _is_of_end(path: str, prefix: str) -> bool:
    is_of_all = prefix == "scores." and path.startswith("together.")
    is_of_end = is_of_all or path.startswith(prefix)
    return is_of_end and ".real." not in path and not path.endswith(_UNLISTED)


def _last_step(comparison: GridResults) -> Iterator[str]:
    """Yields a heading and a table of the scores before and after the final consensus step.

    In that optional step after training, the nodes agree on one model. If no run had it, nothing is
    yielded.
    """
    kind = "quality" if "final.after.quality.fid.mean" in comparison.figures else "scores"
    keys = comparison.manifest.vary
    titles = {"fid": "FID", "ms": "MS"} if is_telling(comparison, "ms") else {"fid": "FID"}
    rows = []
    for arm in comparison.arms:
        if arm.median(f"final.after.{kind}.fid.mean") is None:
            continue
        cells = [
            metric_text(arm, f"final.{when}.{kind}.{score}.{what}")
            for score in titles
            for what in ("mean", "std")
            for when in ("before", "after")
        ]
        varied = varied_texts(arm.vary, keys)
        agreed = [metric_text(arm, "final.rounds"), metric_text(arm, "final.agreed")]
        rows.append([markdown_text(arm.name), str(arm.nodes), *varied, *agreed, *cells])
    if not rows:
        return
    header = ["algorithm", "nodes", *(f"`{key}`" for key in keys), "rounds", "nodes that agree"]
    for title in titles.values():
        header += [f"{title} before", "after", f"sd of {title} before", "after"]
    on = "" if kind == "scores" else _on_samples(comparison)
    yield f"## The last step{on}"
    yield markdown_table(header, rows)


def _side_by_side(comparison: GridResults, key: str) -> Iterator[str]:
    """Yields a table per metric, with a row per method and a column per value of `key`."""
    figures = [f"{comparison.judged}.{name}" for name in SIDE_BY_SIDE]
    figures = [path for path in figures if is_telling(comparison, path)]
    others = [name for name in comparison.manifest.vary if name != key]
    header = ["algorithm", "nodes", *(f"`{name}`" for name in others)]
    for figure in (*figures, "traffic.bytes_per_node"):
        rows = [
            [markdown_text(arm.name), str(arm.nodes), *varied_texts(arm.vary, others), *cells]
            for arm, cells in _rows_by(comparison, key, figure)
        ]
        yield f"{TITLES[figure]}:"
        yield markdown_table([*header, *map(value_text, comparison.values(key))], rows)


def _rows_by(comparison: GridResults, key: str, figure: str) -> Iterator[tuple[Arm, list[str]]]:
    """Yields table rows that show the metric `figure` for each value of the setting `key`.

    Each row is a pair: an arm of runs that represents the row's other settings, and the cell
    texts.
    """
    values = comparison.values(key)
    for first in comparison.arms:
        if key not in first.vary:
            cell = _with_copies(first, figure)
            yield first, [cell, *([SAME] * (len(values) - 1))]
            continue
        alike = [arm for arm in comparison.arms if _differ_in(arm, first, key)]
        if alike[0] == first:
            by_value = {repr(arm.vary[key]): _with_copies(arm, figure) for arm in alike}
            yield first, [by_value.get(repr(value), "") for value in values]


def _differ_in(arm: Arm, other: Arm, key: str) -> bool:
    """Returns whether two arms are equal except for `key`."""
    return (
        (arm.name, arm.nodes) == (other.name, other.nodes)
        and arm.vary.keys() == other.vary.keys()
        and all(other.vary[name] == value for name, value in arm.vary.items() if name != key)
    )


def varied_texts(vary: Mapping[str, Any], keys: Sequence[str]) -> list[str]:
    """Formats a run's value for each setting in `keys`, or "any" if its algorithm ignores it."""
    return [value_text(vary[key]) if key in vary else "any" for key in keys]


def _runs(arm: Arm) -> str:
    whole = len(arm.whole)
    text = str(whole) if whole == len(arm.rows) else f"{whole} of {len(arm.rows)}"
    return f"{text}, {arm.diverged} diverged" if arm.diverged else text


def _listed(value: object) -> object:
    """Returns a list as JSON, and any other value as it is."""
    return msgspec.json.encode(value).decode() if isinstance(value, list | tuple) else value


def _plain(value: float) -> str:
    """Formats a number with all its digits, and a whole number without a decimal point."""
    return str(int(value)) if value == int(value) else repr(value)


def markdown_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(escaped(cell) for cell in line)} |" for line in lines)
