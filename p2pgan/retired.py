"""Names of earlier releases that the package no longer uses; `p2pgan.moved` finds them here."""

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid
from p2pgan.config.run import RunConfig
from p2pgan.data.images import _labels
from p2pgan.data.images._rules import changed_rules
from p2pgan.data.images.tree import ImageEntry, ImageTree
from p2pgan.library._comparing import Planner, as_stored
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.mixing.algorithms import Algorithm
from p2pgan.record._outcome import MEETINGS
from p2pgan.run import compatibility
from p2pgan.run.defaults import with_settings
from p2pgan.run.images import Say
from p2pgan.run.plan import RunPlan

if TYPE_CHECKING:
    from p2pgan.daemon.startup import NodePlan

_TOPICS = {
    "SECURE": "fl.secure", "IMAGES": "replay|final=average", "PARTIES": "md.|judges.reminding",
    "TRAINING": "train.", "TOGETHER": "judges|conditional", "RULES": "robust.generator",
    "WEIGHTING": "exchange.weighting", "CODEC": "codec.", "CHANGES": "sparse|fl.",
    "ATTACKS": "attack.", "VOTES": "final=agree", "GATE": "score_gate", "TRACKING": "tracking",
    "PRIVACY": "privacy.", "SGD": "=sgd", "SINGLE": "=single", "VIEWS": "=partial",
    "ASKING": r"^algorithm=\* & clock=virtual", "PERMUTATION": "=permutation",
    "OWN_PACE": r"=virtual\|daemons", "LINKS": "virtual.loss", "PATIENCE": "score.patience",
    "STAND_IN": "virtual.train", "RANKS": "=torchrun",
}  # fmt: skip
# These rows are for `refuse` without a clock, so they hold under every clock.
TABLE = {
    name: tuple(
        row._replace(when=re.sub(r" & (virtual.train & )?clock=[a-z|]+", "", row.when))
        for row in compatibility.ROWS
        if re.search(pattern, row.when) and ("clock=" not in row.when or place >= 16)
    )
    for place, (name, pattern) in enumerate(_TOPICS.items())
}
globals().update(TABLE)


def check_images(config: RunConfig, chosen: Algorithm) -> None:
    """Raises a `ConfigError` for incompatible settings. Kept for code of earlier releases."""
    compatibility.check(config, None, chosen)


check_weighting = check_codec = check_attack = check_tracking = check_images


def check_voters(plan: RunPlan) -> None:
    """Raises a `ConfigError` for settings that the lockstep simulator does not support.

    One example is a final vote on the best model (`final=agree`) among too many nodes. Kept for
    code of earlier releases.
    """
    compatibility.refuse(compatibility.ROWS, plan.config, plan.algorithm, "lockstep")


def check_apart(chosen: Algorithm) -> None:
    """Raises a `ConfigError` if the algorithm cannot run with one process (daemon) per node."""
    compatibility.check(RunConfig(algorithm=chosen.name), "daemons", chosen)


def unread(config: RunConfig, given: Mapping[str, Any]) -> list[str]:
    """Returns the keys of the `given` settings that have no effect with the run's algorithm."""
    ignored = {key for keys in compatibility.idle(config, None, given).values() for key in keys}
    return sorted(ignored - {"overlay", "allow_disconnected"})


def held_back(config: RunConfig, sources: Sources, best: Mapping[str, Any]) -> str:
    """Returns "", because a daemon takes all tuned defaults, and none is left to advise."""
    return ""


def fresh_base(
    base: RunConfig, grid: Grid, sources: Sources, directory: ComparisonDirectory, say: Say = warn
) -> RunConfig:
    """Returns `base` with the tuned defaults that all runs of `grid` share, or the stored ones."""
    if directory.is_there:
        return as_stored(base, grid, sources, directory)
    _, design = Planner(sources, directory, say, None).design(base, grid, None)
    first, *others = (run.cell.defaults for run in design.runs)
    common = {key: first[key] for key in first if all(o.get(key) == first[key] for o in others)}
    if any(("classes" in one) != ("classes" in common) for one in (first, *others)):
        common.pop("train.conditional", None)
        common.pop("train.projection", None)
    return with_settings(base, common)


def with_tables(tree: ImageTree, notes: list[str]) -> dict[tuple[str, ...], ImageEntry] | None:
    """Returns the images that tables such as `labels.csv` list, by path, or `None` without any."""
    with changed_rules(is_by_names=True):
        described = _labels.with_tables(tree, (), notes)
    pairs = zip(tree.files, described.files, strict=True)
    return {after.inside: after for before, after in pairs if after is not before} or None


def had_met(plan: "NodePlan") -> bool:
    """Returns whether a daemon was in contact with a peer before it was restarted."""
    # Any unknown name imports this module, also in a simulation, which needs no daemon.
    from p2pgan.daemon.startup import earlier_records

    return any(isinstance(record.body, MEETINGS) for record in earlier_records(plan))
