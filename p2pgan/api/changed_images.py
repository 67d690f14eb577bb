"""Tells whether a score or an audit has the training and test images that the run had."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from p2pgan.api.paths import data_dir
from p2pgan.data.datasets import Dataset, Split
from p2pgan.data.images.sources import TEST_MIN
from p2pgan.errors import P2PGanError
from p2pgan.plan.defaults import is_built_in
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.images import unheard
from p2pgan.plan.splits import stored_splits
from p2pgan.results.saved import Run
from p2pgan.stored.splits import has_proof, trains_on_the_same

CHANGED: Final = "the images have changed since the training, so a copy of a removed one is missed"
UNKNOWN: Final = (
    "the run's test split is unknown, so the test images may have been trained on, and results "
    "may be too good"
)


def split_doubt(run: Run, node: str, data: Dataset, *, is_given: bool = False) -> str:
    """Returns `UNKNOWN` or `CHANGED` if `data` is not split as in the training, and else "".

    Args:
        node: the node whose images they are, if nodes have their own.
        data: the images that were loaded for a score or an audit.
        is_given: whether the user has named them, so that they need not be the run's.
    """
    if is_built_in(run.config) or not data.splits:
        return ""
    if not (stored := stored_splits(run.directory)):
        plan = _plan_of(run, node) if has_proof(run.directory) else None
        if plan is None or not trains_on_the_same(run.directory, plan):
            return UNKNOWN
        stored = [*plan.dataset.splits]
    doubts = {_doubt(split, stored, is_given=is_given) for split in data.splits}
    return next((doubt for doubt in (UNKNOWN, CHANGED) if doubt in doubts), "")


def _doubt(split: Split, stored: Sequence[Split], *, is_given: bool) -> str:
    own = [one for one in stored if split.tests <= one.tests or split.training == one.training]
    if any(split.tests <= one.tests and one.training in ("", split.training) for one in own):
        return ""
    if any(len(split.tests & one.tests) >= TEST_MIN for one in own):
        return CHANGED
    return "" if is_given and not own else UNKNOWN


def _plan_of(run: Run, node: str) -> Experiment | None:
    with suppress(P2PGanError):  # the images may no longer suffice for the run
        return replace(run, say=unheard).prepared(data_dir(), run.config.score, None)(node)
    return None


def warn_if_changed(run: Run, node: str, data: Dataset) -> None:
    """Warns that a count of copies among the run's images `data` may miss some."""
    if doubt := split_doubt(run, node, data):
        run.say(f"warning: {doubt}")


def warn_if_unknown(run: Run) -> None:
    """Warns that a score may have been measured on training images."""
    if is_built_in(run.config):
        return
    node = run.saved_nodes[0]
    if (plan := _plan_of(run, node)) and split_doubt(run, node, plan.dataset) == UNKNOWN:
        run.say(f"warning: {UNKNOWN}")
