"""Small prepared runs on the digits."""

from pathlib import Path
from typing import Any

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import P2PGanError
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare

NOWHERE = Path("no-data-needed")


def experiment(**settings: Any) -> Experiment:
    defaults: dict[str, Any] = {"nodes": 3, "iterations": 40, "score": ScoreConfig(samples=50)}
    return prepare(RunConfig(**defaults | settings), NOWHERE)


def complaint(kind: type[P2PGanError], **settings: Any) -> str:
    with pytest.raises(kind) as caught:
        experiment(**settings)
    assert "\n" not in str(caught.value)
    return str(caught.value)
