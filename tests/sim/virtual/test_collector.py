"""The collector runs rarely among stand-ins, and as before afterwards."""

import gc
from typing import cast

import pytest

from p2pgan.plan.plan import Plan
from p2pgan.sim.virtual.standin import OBJECTS_PER_NODE, rare_collections, stand_in
from tests.sim.virtual.trials import NODES, config_of


@pytest.fixture(autouse=True)
def known_thresholds():
    before = gc.get_threshold()
    gc.set_threshold(700)
    yield
    gc.set_threshold(*before)


def test_the_threshold_grows_with_the_nodes():
    with rare_collections(stand_in(config_of())):
        assert gc.get_threshold()[0] == NODES * OBJECTS_PER_NODE


def test_an_error_restores_the_thresholds():
    before = gc.get_threshold()
    with pytest.raises(KeyError), rare_collections(stand_in(config_of())):
        raise KeyError
    assert gc.get_threshold() == before


def test_a_collector_that_is_off_stays_off():
    gc.set_threshold(0)
    with rare_collections(stand_in(config_of())):
        assert gc.get_threshold()[0] == 0


def test_other_runs_keep_the_usual_pace():
    with rare_collections(cast("Plan", object())):
        assert gc.get_threshold()[0] == 700
