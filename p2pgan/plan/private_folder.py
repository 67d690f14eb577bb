"""The one rule for who may read a run: on a user's own images, only that user."""

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import RecordError
from p2pgan.files import make_private
from p2pgan.record.rundir import RunDirectory


def is_private(config: RunConfig) -> bool:
    """Returns whether a run learns from any other images than those of a public data set."""
    return config.data is not None or config.dataset not in DATASETS


def keep_private(config: RunConfig, directory: RunDirectory) -> None:
    """Closes the folder of a private run to other users, with all that it holds or will hold.

    Raises:
        RecordError: if the folder belongs to another user, who alone could close it.
    """
    if not is_private(config):
        return
    try:
        make_private(directory.path)
    except OSError as error:
        raise RecordError(
            message="cannot close the run directory to other users, who could then read what it "
            f"shows of your images: {error.strerror or error}",
            at=str(directory),
            hint="choose a folder of your own, or a new one inside this one, with `--out`",
        ) from None
