"""Parties of machines for all tests of the protocol."""

import pytest

from p2pgan.mixing.last_step import Voter
from p2pgan.protocol.settings import LastStepSettings
from tests.protocol.masked import MaskedStar
from tests.protocol.party import INDEPENDENT, JOINT, Party
from tests.protocol.star import Star


@pytest.fixture(scope="session")
def star_of():
    """Builds a `Star`."""
    return Star


@pytest.fixture(scope="session")
def masked_star_of():
    """Builds a `MaskedStar`."""
    return MaskedStar


@pytest.fixture(scope="session")
def party_of():
    """Builds a `Party`."""
    return Party


@pytest.fixture(scope="session")
def independent():
    """The groups of an algorithm that sends G and D to different peers."""
    return INDEPENDENT


def last_step_of(name, edges, *, rounds):
    """The last step of each node; where they agree, so many rounds for every stage."""
    stages = ("judging", "counting", "spreading")
    agrees = name == "agree"
    nodes = {node for edge in edges for node in edge}
    around = {
        node: frozenset(a if b == node else b for a, b in edges if node in (a, b)) for node in nodes
    }
    return (
        lambda node: LastStepSettings(
            name=name,
            bundles=JOINT,  # type: ignore[arg-type]
            around=around,
            result_bytes=20,
            rounds=3 * rounds if agrees else rounds,
            voter=Voter(node) if agrees else None,
            stage=lambda round_: stages[(round_ - 1) // rounds],
            judges=lambda ready: tuple(ready)[:rounds],
            wait_s=20.0,
        )
    )


@pytest.fixture(scope="session")
def last_step():
    """Settings of the last step for a `Party`."""
    return last_step_of
