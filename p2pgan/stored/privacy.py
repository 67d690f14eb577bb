"""The privacy guarantees of runs that an earlier version began. They keep their old limits.

Versions before 0.3.0 (revision 5) wrote no `guarantee.json`, so their guarantee is read from the
ledger or the log. No ledger is ever changed here.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import read_tables
from p2pgan.data.datasets import OWN, is_public
from p2pgan.errors import RecordError
from p2pgan.gan.privacy import epsilon
from p2pgan.guarantee import (
    LEDGER,
    Guarantee,
    Unit,
    described,
    has_open_start,
    is_weaker_unit,
    logged_settings,
    read_ledger,
    stored,
    unit_of,
)
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import Scores
from p2pgan.stored.settings import FORMAT, revision_of

_OF_THE_READER: Final = (
    "the class names, and the model's size and color, if they were taken from the images",
    "images that share a file, such as TIFF pages or NIfTI slices, unless they are one unit",
    "the value range of an array of floats, or of images that a program hands over",
    "the split, where fewer than two images, or over half of them, would be held out",
)
"""The limits up to revision 4, which did not read all images independently."""

_OF_THE_WEIGHT: Final = "the number of images at a site, which was its weight in averages"
_OPEN_STARTS: Final = "all that this node has learned and sent while differential privacy was off"
_OF_THE_SEED: Final = "anyone who knows the seed of a simulation, which has drawn its noise"


def continued(asked: Guarantee, folder: Path, config: RunConfig) -> Guarantee | None:
    """Returns what a start can promise, given what an earlier version has released in this run.

    The result is `None` if no such version has released anything.

    Args:
        asked: the guarantee of a new run with the settings `config`.
        folder: that of a node, or of a whole simulation.
    """
    revision = _revision(folder)
    if revision == FORMAT:
        return None
    is_once = model_kind(config.model).traits.is_private
    spent, record = read_ledger(folder / LEDGER), stored(folder)
    if record is None and revision <= 4:
        cost = epsilon(spent, asked.delta) if spent else asked.epsilon
        cost = cost if is_once else max(cost, asked.epsilon)
        log = folder / "events.jsonl"
        record = _limited(config, cost, _logged_unit([log], asked.unit), revision)
        return record.limited(_OPEN_STARTS) if has_open_start(log) else record
    if record is None:
        return None
    if is_weaker_unit(record.unit, asked.unit):  # today's larger unit cannot cover what has left
        asked = replace(asked, unit=record.unit)
    if is_once and spent and revision <= 4:  # it sends its first statistics again
        asked = replace(asked, epsilon=record.epsilon)
    return asked


def unrecorded(config: RunConfig, directory: RunDirectory, spent: float, unit: Unit) -> Guarantee:
    """Returns the guarantee of a run without a record that has spent ε = `spent`.

    `unit` is that into which today's reader groups the run's images.
    """
    revision = _revision(directory.path)
    unit = _logged_unit(directory.event_files(), unit) if revision >= 3 else "image"
    unlimited = replace(config, site=replace(config.site, min_patients=1))  # as it was trained
    return _limited(unlimited, spent, unit, revision)


def logged_epsilon(config: RunConfig, directory: RunDirectory) -> float | None:
    """Returns the largest ε that the ledgers, log or summary of a run without a record report."""
    ledgers = directory.path.glob(f"nodes/*/{LEDGER}")
    spent = [epsilon(read_ledger(path), config.privacy.delta) for path in ledgers]
    with suppress(RecordError):
        bodies = (record.body for record in records_of(directory))
        spent += [one.epsilon for one in bodies if isinstance(one, Scores) and one.epsilon]
    with suppress(RecordError, KeyError, TypeError):
        spent.append(directory.read_summary()["privacy"]["epsilon"])
    if config.dataset != OWN and not spent:  # a simulation that stopped before its first score
        return config.privacy.budget
    return max(spent, default=None)


def _revision(folder: Path) -> int:
    """Returns the revision of the run that a simulation's or a node's folder belongs to."""
    top = folder.parent.parent if folder.parent.name == "nodes" else folder
    path = RunDirectory(top).run_toml
    return revision_of(read_tables(path)) if path.is_file() else FORMAT


def _logged_unit(logs: list[Path], unit: Unit) -> Unit:
    """Returns `unit` if all starts in `logs` have asked for it alike, and otherwise `image`."""
    groupings = {site.get("together", "auto") for site in logged_settings(logs, "site")}
    return unit if len(groupings) <= 1 and {*map(unit_of, groupings)} <= {unit} else "image"


def _limited(config: RunConfig, spent: float, unit: Unit, revision: int) -> Guarantee:
    """Returns the guarantee for this ε and `unit`, with the limits of the run's revision."""
    if revision > 4:
        return described(config, spent, unit)
    # The pages of a file without an id may have been units of their own.
    today = described(config, spent, "image" if unit == "file" else unit)
    lines: list[str] = []
    if not is_public(config):
        lines += _OF_THE_READER
    if model_kind(config.model).traits.is_private and config.algorithm == "gossip":
        lines.append(_OF_THE_WEIGHT)
    if revision <= 2:
        lines.append(_OF_THE_SEED)
    return replace(today, not_covered=()).limited(*lines, *today.not_covered)
