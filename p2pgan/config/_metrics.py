"""Chooses the main metric of a run, and the names under which its metrics are shown."""

from collections.abc import Mapping

from p2pgan.config.scorers import LOSS, OF_SINGLE, Metric, metrics_of
from p2pgan.text.escaping import printable


def main_metric(metrics: Mapping[str, object] | None) -> str:
    """Returns which metric ranks a task without images: `loss`, or else its first."""
    return next(iter(metrics)) if metrics and LOSS not in metrics else LOSS


def shown_metrics(scorer: str, metrics: Mapping[str, object] | None) -> dict[str, Metric]:
    """Like `metrics_of`, but the main score has its name among a task's own `metrics`."""
    shown = metrics_of(scorer)
    if scorer in OF_SINGLE:
        shown["fid"] = shown["fid"]._replace(title=printable(main_metric(metrics)))
    return shown


def own_title(scorer: str, metrics: Mapping[str, object] | None) -> str:
    """Returns a task's own name for the main score, or an empty string if it has none."""
    return shown_metrics(scorer, metrics)["fid"].title if metrics else ""
