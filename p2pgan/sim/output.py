"""The run-directory output and the return value that both simulators share."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import msgspec
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.node.saving import save_samples
from p2pgan.plan.plan import Plan
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import RecordWriter

RECORDS_AT_ONCE: Final = 1000
"""Records that may wait in memory between two flushes."""


@dataclass(frozen=True)
class Finished:
    """The directory and the summary of a run that has ended."""

    directory: RunDirectory
    summary: dict[str, Any]
    is_stop_wanted: bool = False
    """Whether a lockstep run was interrupted, even at its end, so that a series should stop."""


def open_log(
    config: RunConfig, directory: RunDirectory, name: str, time_s: Callable[[], float]
) -> RecordWriter:
    """Opens the log that all nodes of a simulated run share. `time_s` is the run's clock."""
    records = RecordWriter(
        directory.events,
        name,
        node="",
        wall=lambda: datetime.now(UTC),
        time_s=time_s,
        flush_every=RECORDS_AT_ONCE,
    )
    records.part_at(config.log.part_bytes)
    return records


def with_relative_path(body: schema.Body, directory: RunDirectory) -> schema.Body:
    """Returns the record with its `path`, if any, made relative to the run directory."""
    path = getattr(body, "path", None)
    if not path:
        return body
    return msgspec.structs.replace(body, path=str(Path(path).relative_to(directory.path)))


def save_node_samples(
    plan: Plan, directory: RunDirectory, node: str, generator_P: Tensor, iterations: int
) -> schema.Body | None:
    """Saves sample images beside a node's checkpoint; returns their record, if any were saved."""
    saved = save_samples(plan, node, generator_P, directory.checkpoint(node).parent, iterations)
    return None if saved is None else with_relative_path(saved, directory)
