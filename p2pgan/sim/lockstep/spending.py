"""Counts the steps of DP-SGD that a simulation has taken on private images, over all its starts.

A run resumes from a state that may be older than its last scores, samples and networks. It takes
the steps since then again, with new secret noise, so they spend ε once more.
"""

from typing import Final

import msgspec

from p2pgan.errors import CheckpointError
from p2pgan.files import write_atomic
from p2pgan.plan.reading import has_secrets
from p2pgan.sim.lockstep.simulation import Simulation

_NAME: Final = "private-steps.json"


def book_next_round(simulation: Simulation) -> None:
    """Records the next round's steps before they run. Raises `CheckpointError` if that fails."""
    plan = simulation.experiment
    if has_secrets(plan.config) and not plan.price.is_once:
        steps = min(simulation.iterations + plan.exchange_every, plan.config.iterations)
        content = msgspec.json.encode(simulation.repeated + steps)
        write_atomic(simulation.directory.path / _NAME, content, CheckpointError)


def repeated_steps(simulation: Simulation) -> int:
    """Returns how many of the booked steps a restored simulation has lost.

    Raises:
        CheckpointError: if their record cannot be read.
    """
    path = simulation.directory.path / _NAME
    if not path.is_file():
        return 0
    try:
        return max(0, msgspec.json.decode(path.read_bytes(), type=int) - simulation.iterations)
    except (OSError, msgspec.DecodeError) as error:
        raise CheckpointError(
            message=f"cannot read the record of the spent privacy budget: {error}",
            at=str(path),
            hint="restore the file from a backup",
        ) from None
