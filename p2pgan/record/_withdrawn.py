"""Notes in a run directory which sites have withdrawn from its result."""

from typing import Final

import msgspec

from p2pgan.errors import RecordError
from p2pgan.record.rundir import RunDirectory, to_json, write_text_atomic
from p2pgan.text.escaping import shell_word

_FILE: Final = "withdrawn.json"


def withdrawn(directory: RunDirectory) -> dict[str, bool]:
    """Returns the nodes that have withdrawn, and for each whether the erasing has finished.

    Raises:
        RecordError: if the list cannot be read.
    """
    path = directory.path / _FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, bool])
    except (FileNotFoundError, NotADirectoryError):
        return {}
    except (OSError, ValueError, msgspec.DecodeError) as error:
        message = f"cannot read which sites have withdrawn: {error}"
        raise RecordError(message=message, at=str(path)) from None


def note_withdrawal(directory: RunDirectory, node: str, *, is_finished: bool) -> None:
    """Notes that the erasing of a node has begun, or that it `is_finished`."""
    write_text_atomic(directory.path / _FILE, to_json(withdrawn(directory) | {node: is_finished}))


def check_erased(directory: RunDirectory) -> None:
    """Raises a `RecordError` if some checkpoints may still hold a site that has withdrawn."""
    for node, is_finished in withdrawn(directory).items():
        if not is_finished:
            raise RecordError(
                message="the withdrawal of a site from this run was interrupted",
                at=str(directory),
                hint=f"finish it with `p2pgan withdraw {shell_word(directory.path)} "
                f"{shell_word(node)}`",
            )
