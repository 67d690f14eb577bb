"""Small prepared runs on the digits."""

from dataclasses import replace
from functools import cache
from pathlib import Path

import msgspec
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan.prepare import prepare

NOWHERE = Path("no-data-needed")


def experiment(**settings):
    defaults = {"nodes": 3, "iterations": 40, "score": ScoreConfig(samples=50)}
    return prepare(RunConfig(**defaults | settings), NOWHERE)


def complaint(kind, **settings):
    with pytest.raises(kind) as caught:
        experiment(**settings)
    assert "\n" not in str(caught.value)
    return str(caught.value)


_usual = cache(experiment)


def unchecked(**settings):
    """Returns the usual experiment with other settings, without preparing or checking it again."""
    config = msgspec.structs.replace(_usual().config, **settings)
    return replace(_usual(), config=config, algorithm=algorithm(config.algorithm))
