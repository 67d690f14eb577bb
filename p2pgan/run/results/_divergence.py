"""Keeps the last sound networks of a run that has diverged."""

from p2pgan._system.replacing import replace_file
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.plan import RunPlan
from p2pgan.run.results.best_checkpoint import BEST


def keep_before_divergence(plan: RunPlan, directory: RunDirectory) -> None:
    """Renames each node's latest checkpoint to `best.safetensors`, unless that file exists.

    This keeps the only finite weights from being overwritten by diverged ones.
    """
    for last in map(directory.checkpoint, plan.generators):
        if last.is_file() and not last.with_name(BEST).exists():
            replace_file(last, last.with_name(BEST))
