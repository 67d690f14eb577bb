import dataclasses

import pytest

from p2pgan.gan.model import Network
from p2pgan.gan.models import MODELS
from tests.sim.finished import PAIR


@pytest.fixture
def narrow(monkeypatch):
    """A second architecture for the same images."""
    layers = PAIR.discriminator.layers
    network = Network((*layers[:2], *layers[4:]))
    other = dataclasses.replace(PAIR, name="narrow", discriminator=network)
    monkeypatch.setitem(MODELS, "narrow", lambda: other)
    return other
