"""Formats the cells and rows of a comparison's tables."""

from collections.abc import Callable, Sequence
from typing import Any

from p2pgan.comparison.read import Arm, GridResults, OverSeeds
from p2pgan.config.scorers import WITHOUT_CLASSES
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.text.escaping import markdown_text, printable
from p2pgan.text.wording import bytes_text, number_text

ONE_GENERATOR = tuple(name for name, one in ALGORITHMS.items() if one.system == "split")
"""Algorithms in which the coordinator alone has a generator."""

OF_SEVERAL = (".std", "consensus.g", "consensus.d")
"""Suffixes of the metrics that need several nodes."""


def is_telling(comparison: GridResults, figure: str) -> bool:
    """Returns whether a metric means something. Those of classes need a scorer that classifies."""
    is_of_classes = not {"ms", "classes", "class_kl", "least_share"}.isdisjoint(figure.split("."))
    scorers = {row.settings.get("scorer") for row in comparison.rows if row.settings}
    return not (is_of_classes and scorers and scorers <= {*WITHOUT_CLASSES})


def has_costs(comparison: GridResults) -> bool:
    """Returns whether a comparison reports time, as those on a user's data or by time do."""
    return "iterations" in comparison.figures


def named_settings(comparison: GridResults) -> list[str]:
    """Returns the settings, besides the varied ones, that the row of each run names."""
    return ["model"] if has_costs(comparison) and "model" not in comparison.manifest.vary else []


def metric_text(arm: Arm, figure: str, put: Callable[[float], str] = number_text) -> str:
    """Formats a metric's median and range over seeds, and notes diverged or missing runs."""
    put = bytes_text if figure == "traffic.bytes_per_node" else put
    put = share_text if "copies" in figure else put
    median = arm.median(figure)
    is_single = arm.nodes == 1 or (
        # Such algorithms still have several discriminators, with a distance if they are alike.
        arm.algorithm in ONE_GENERATOR and (median is None or figure.endswith(".std"))
    )
    if is_single and arm.whole and figure.endswith(OF_SEVERAL):
        return "-"
    missing = len(arm.rows) - len(arm.whole)
    # A healthy run lacks some metrics too, such as those of classes that the scorer does not know.
    absent = None if figure.startswith("quality.") else 0.0  # divergence skips that measurement
    diverged = [row for row in arm.rows if row.state == "diverged"]
    lost = sum(row.figures.get(figure, absent) is None for row in diverged)
    text = "" if median is None else median_text(median, put)
    if lost and not (median is None and not missing):
        text = f"{text}, {lost} diverged".removeprefix(", ")
    elif lost:
        text = "diverged"
    if text or not missing or arm.whole:
        return text or "-"
    return "not finished" if arm.has("interrupted") else "not run"


def counted(arm: Arm, figure: str) -> str:
    """Formats a metric's median and range over seeds, and counts unfinished or missing runs."""
    parts = [metric_text(arm, figure)]
    for state, words in (("interrupted", "not finished"), ("missing", "not run")):
        count = sum(row.state == state for row in arm.rows)
        if count and arm.whole:
            parts.append(f"{count} {words}")
    return ", ".join(parts)


def share_text(share: float) -> str:
    return f"{share:.1%}"


def median_text(median: OverSeeds, put: Callable[[float], str]) -> str:
    low, high = put(median.min), put(median.max)
    return put(median.median) + ("" if low == high else f" ({low} to {high})")


def value_text(value: Any) -> str:
    return f"{value:g}" if isinstance(value, float) else markdown_text(str(value))


def escaped(text: str) -> str:
    return printable(text).replace("|", "\\|")


def aligned_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Returns a Markdown table whose columns line up in a terminal too."""
    head, *body = ([*map(escaped, line)] for line in (header, *rows))
    widths = [max(3, *map(len, column)) for column in zip(head, *body, strict=True)]
    lines = [head, ["-" * width for width in widths], *body]
    return "\n".join(
        f"| {' | '.join(map(str.ljust, line, widths, strict=True))} |" for line in lines
    )
