"""Words and tables for scores, as the summary of a run and `p2pgan score` both show them."""

import math
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from rich.console import Console
from rich.table import Table

from p2pgan.cli.terminal import print_whole
from p2pgan.config.scorers import (
    metrics_of,
)

NEED_CLASSES: Final = ("ms", "classes", "class_kl", "sure")
"""Metrics that are meaningless if the scorer does not classify images."""


def says(figure: str, scorer: str) -> bool:
    """Returns whether the metric `figure` is meaningful with the scoring network `scorer`.

    Metrics about classes, such as the Inception score, need a scorer that is a classifier.
    """
    return figure not in NEED_CLASSES or "ms" in metrics_of(scorer)


def fixed_text(figure: float | None, form: str) -> str:
    """Formats a metric, or returns a dash if it is missing or NaN, as after divergence."""
    return "-" if figure is None or math.isnan(figure) else form.format(figure)


def fid_form(scorer: str) -> str:
    return f"{{:{metrics_of(scorer)['fid'].format}}}"


def interval_text(fid: float | None, margin: float) -> str:
    return f"FID {fixed_text(fid, '{:.2f}')} ± {margin:.2f} with 95 % confidence"


def trust_lines(quality: Mapping[str, Any]) -> list[str]:
    """Returns lines on what limits the trust in a final FID: its interval, and copies."""
    margin, copies, limit = (
        quality.get(name, {}).get("mean") for name in ("margin", "copies", "copies_limit")
    )
    lines = []
    if margin is not None and math.isfinite(margin):
        lines.append(interval_text(quality["fid"]["mean"], margin))
    if copies is not None and math.isfinite(copies):
        how = "more than" if copies > limit else "within what"
        lines.append(
            f"copies of training images: {copies:.1%} of the samples, {how} chance explains"
        )
    return lines


def print_table(heads: Sequence[str], rows: Iterable[Sequence[str]], *lines: str) -> None:
    table = Table(*heads, box=None, pad_edge=False)
    for row in rows:
        table.add_row(*row)
    console = Console(markup=False, emoji=False)
    print_whole(console, table)
    for line in lines:
        console.print(line, highlight=False, soft_wrap=True)
