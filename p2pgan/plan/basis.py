"""All that a run's plan follows from: the settings as they were asked, and the facts."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset, RunImages
from p2pgan.data.memory import Stream
from p2pgan.gan.model import Model
from p2pgan.gan.modules.averages import Averages
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.components import Clock


class RunFacts(NamedTuple):
    """What a run learns from its overlay and its images."""

    overlay: Overlay
    images: RunImages
    classes: tuple[str, ...]
    """The run's class names, which other nodes may learn."""
    source: str
    """The data set's name in a stored run, which holds no path of a node's own images."""


class CodeFacts(NamedTuple):
    """What a trial of a user's model on real examples has shown."""

    model: Model
    """The model, with its lazy layers shaped."""
    dataset: Dataset
    """The images, with the targets and class names that the model needs."""
    classes: tuple[str, ...]
    """The run's class names: those of the sites' folders, if the model reads labels."""
    averages: Averages


class Basis(NamedTuple):
    """The input of `settling.settled`. It is gathered once, as it takes reading the images."""

    asked: RunConfig
    clock: Clock | None
    facts: RunFacts
    streams: Mapping[str, Stream]
    code: CodeFacts | None = None
    given: Collection[str] = ()
    """The keys that `virtual.preset` leaves alone even at their default values."""
