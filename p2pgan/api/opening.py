"""`p2pgan.open`: the run or the comparison in a directory."""

from typing import Any

from p2pgan.api.argument_types import ModelLike
from p2pgan.api.run import Kept, Run, open_run
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.config.values import check
from p2pgan.paths import PathLike, absolute
from p2pgan.plan.own_code.loading import admit


def open(path: PathLike, *, model: ModelLike | None = None, checkpoint: Kept = "last") -> Run | Any:
    """Opens a simulation or a run of daemons as a `Run`, or a comparison as a `Comparison`.

    It need not have finished, and none of its files is changed.

    >>> import p2pgan
    >>> path = p2pgan.simulate(nodes=2, iterations=20).path
    >>> p2pgan.open(path).nodes
    ['0', '1']

    Args:
        path: the directory.
        model: your copy of the networks, if the run trained your own. Generators and images need
            it; scores and curves do not. Code that the directory names is never loaded.
        checkpoint: as for `Run.at_checkpoint`.
    Raises:
        RecordError: if the path holds neither a run nor a comparison.
        CheckpointError: if `model` differs from the run's; the error says how.
    """
    directory = ComparisonDirectory(absolute(path))
    if not directory.is_there:
        return open_run(directory.path, model, checkpoint)
    from p2pgan.api.comparison import open_comparison  # slow to import

    expected = "`last` for a comparison; each of its `runs` has `at_checkpoint`"
    check(checkpoint == "last", "checkpoint", expected, checkpoint)
    admit("model", model)
    return open_comparison(directory)
