"""The record of a run's differential-privacy guarantee: ε, δ, its unit, and its limits.

The record is worked out here alone. It is written to `guarantee.json` before anything is released:
beside a node's privacy ledger, or at the top of a simulation's directory. Notices, audits and
exports only print it.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated, Any, Final, Literal, get_args

import msgspec
from msgspec.structs import replace

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset, is_public
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.files import is_file
from p2pgan.gan.privacy import Spending
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RunStarted
from p2pgan.text.reading import read_json

Unit = Literal["image", "file", "patient"]

_UNITS: Final = get_args(Unit)
"""The units from the weakest to the strongest: each consists of some of the one before."""

NAME: Final = "guarantee.json"
LEDGER: Final = "privacy.json"
_LINES_MAX: Final = 24

ALWAYS_UNCOVERED: Final = (
    "the held-out test images, and all that reads them: scores, `best`, early stopping, an audit",
    "the timing of messages",
    "other runs on the same images, whose ε adds to this one",
)
ELSEWHERE: Final = "the images of sites that run elsewhere, which choose their own ε"
_STARTING_WEIGHTS: Final = "the images behind any starting weights that were given with `--from`"

_CHOICES: Final = {
    "size": "the size of the generator's images, which was taken from the real ones",
    "color": "whether the generator's images have color, which was taken from the real ones",
    "classes": "whether there are classes, and their names, which were taken from the images",
}
"""The limit that follows from each value of `privacy.from_images`."""


_Line = Annotated[str, msgspec.Meta(max_length=200)]


class Guarantee(msgspec.Struct, frozen=True, kw_only=True):
    """An (ε, δ) guarantee for adding or removing one `unit`. Its fields are bounded for peers."""

    epsilon: Annotated[float, msgspec.Meta(ge=0, le=1e300)]
    delta: Annotated[float, msgspec.Meta(gt=0, lt=1)]
    unit: Unit
    not_covered: Annotated[tuple[_Line, ...], msgspec.Meta(max_length=_LINES_MAX)] = ()

    @property
    def text(self) -> str:
        """The guarantee in one line, without its limits."""
        figures = f"ε {self.epsilon:.3g} at δ {self.delta:g}"
        return f"differential privacy of every {self.unit}: {figures}"

    def limited(self, *lines: str) -> Guarantee:
        """Returns this guarantee with more things that it does not cover."""
        return replace(self, not_covered=tuple(dict.fromkeys([*self.not_covered, *lines])))


# -- what a run promises ---------------------------------------------------------------------------


def unit_of(together: str) -> Unit:
    """Returns the unit that a value of `site.together` asks for."""
    if together in ("auto", "none"):
        return "image"
    return "file" if together == "file" else "patient"


def described(config: RunConfig, epsilon: float, unit: Unit) -> Guarantee:
    """Returns the guarantee of this `epsilon` and `unit`, with the limits that `config` implies."""
    lines = [_CHOICES[choice] for choice in config.privacy.from_images]
    if not is_public(config):
        lines.append("the layout of the folders, the columns of tables, and the headers of files")
    if not is_public(config) and config.site.min_patients > 1:
        lines.append("whether a class or a site has as many patients as `site.min_patients` asks")
    if not model_kind(config.model).traits.is_private:
        lines.append("the number of images or patients at a site, on which DP-SGD depends")
        lines.append(_STARTING_WEIGHTS)
    if unit == "patient":
        lines.append("a patient's images at several sites, for whom the ε of each site adds up")
    elif not is_public(config):
        lines.append("an image that several sites hold, for which the ε of each site adds up")
    if is_public(config):
        lines.append("anyone who knows the seed of a simulation, which has drawn its noise")
    limits = (*lines, *ALWAYS_UNCOVERED)
    return Guarantee(epsilon=epsilon, delta=config.privacy.delta, unit=unit, not_covered=limits)


def unit_in(config: RunConfig, data: Dataset) -> Unit:
    """Returns the unit into which all images of `data` are grouped."""
    if data.unit == "patient":
        return "patient"
    return "file" if data.unit == "file" else "image"


def check_unit(config: RunConfig, data: Dataset) -> None:
    """Refuses a new private run whose images do not all belong to a unit of the kind asked for."""
    together = config.site.together
    if is_weaker_unit(unit_in(config, data), unit_of(together)):
        raise ConfigError(
            message=f"differential privacy cannot protect every {unit_of(together)}, because "
            f"`site.together={together}` finds no id for some of the images",
            at="site.together",
            hint="give every image its patient's id, for example in a table (`--labels FILE`), or "
            "protect single files or images with `site.together=file` or `none`",
        )


# -- the record on disk ----------------------------------------------------------------------------


def stored(folder: Path) -> Guarantee | None:
    """Returns the record in `folder`, or `None` if there is none.

    Raises:
        CheckpointError: if it cannot be read.
    """
    return read_json(folder / NAME, Guarantee, CheckpointError)


def in_directory(directory: RunDirectory) -> Guarantee | None:
    """Returns the weakest of the records in a run directory, or `None` if it has none."""
    paths = [directory.path / NAME, *sorted(directory.path.glob(f"nodes/*/{NAME}"))]
    return weakest(record for path in paths if (record := stored(path.parent)))


def read_ledger(path: Path) -> list[Spending]:
    """Returns the privacy spending recorded in the file `path`; empty if the file is missing.

    Raises:
        CheckpointError: if it cannot be read.
    """
    return read_json(path, list[Spending], CheckpointError) or []


def has_open_start(log: Path) -> bool:
    """Whether a node's `log` shows a start without differential privacy."""
    return any(
        not one.get("noise") and not one.get("epsilon") for one in logged_settings([log], "privacy")
    )


def logged_settings(logs: Iterable[Path], table: str) -> Iterator[dict[str, Any]]:
    """Yields one table of the settings of each start in `logs`."""
    for log in filter(is_file, logs):
        for record in read(log):
            if isinstance(record.body, RunStarted):
                yield record.body.config.get(table, {})


# -- several sites ---------------------------------------------------------------------------------


def is_weaker_unit(unit: Unit, other: Unit) -> bool:
    """Whether protecting every `unit` promises less than protecting every `other`."""
    return _UNITS.index(unit) < _UNITS.index(other)


def weakest(guarantees: Iterable[Guarantee]) -> Guarantee | None:
    """Returns what holds for the images of all sites with these guarantees; `None` for no site."""
    sites = list(guarantees)
    if not sites:
        return None
    lines = list(dict.fromkeys(line for one in sites for line in one.not_covered))
    if len(lines) > _LINES_MAX - 1:  # one line stays free for `ELSEWHERE`
        lines[_LINES_MAX - 2 :] = ["further things that the records of single sites list"]
    return Guarantee(
        epsilon=max(one.epsilon for one in sites),
        delta=max(one.delta for one in sites),
        unit=min((one.unit for one in sites), key=_UNITS.index),
        not_covered=tuple(lines),
    )
