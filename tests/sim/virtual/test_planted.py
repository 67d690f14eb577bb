"""The checks find what was planted, and complain about nothing in the same seeds without it."""

import pytest

from p2pgan.errors import CheckFailed
from tests.sim.virtual import planted
from tests.sim.virtual.planted import PLANTS, WATCHED_PLANTS
from tests.sim.virtual.trials import TRIAL_NODES, Recorded, clean_trial
from tools.trials import trial

pytestmark = pytest.mark.slow

SEEDS_MAX = 200


FIRST = {
    "forgotten_timer": 2,
    "torn_checkpoint": 2,
    "mass_lost": 4,
    "suspects_for_ever": 5,
    "tables_never_compared": 1,
    "never_mended": 1,
}
"""A seed that is known to find the mistake, where 0 does not; the search starts there."""


AIMED = {
    "unbounded_queue": {"iteration_s": 0.002, "duration_s": 5.5, "scenario": ("0.1 sleep 1",)},
    "former_life_heard": {"crash": 0.2, "restart_s": 0.3, "reordering": 0.5, "duplication": 0.3},
}
"""Faults that expose a mistake which only one random trial in a hundred finds."""

UNAIMED = [plant for plant in PLANTS + WATCHED_PLANTS if plant.__name__ not in AIMED]


def seeds_needed(seeds, *, watched):
    """The first seed in which a check complains, and what it says."""
    for seed in seeds:
        try:
            trial(seed, TRIAL_NODES, watched=watched)
        except CheckFailed as error:
            return seed, error
    raise AssertionError(f"{len(seeds)} seeds have not found it")


@pytest.mark.parametrize("plant", UNAIMED, ids=lambda plant: plant.__name__)
def test_a_planted_mistake_is_found(plant, monkeypatch, record_property):
    with monkeypatch.context() as patch:
        plant(patch)
        watched = plant in WATCHED_PLANTS
        seeds = range(FIRST.get(plant.__name__, 0), SEEDS_MAX)
        seed, error = seeds_needed(seeds, watched=watched)
    record_property("seeds", seed + 1)
    assert f"--seed {seed} " in error.hint
    assert error.story
    clean_trial(seed, watched=watched)  # without it no check fails


@pytest.mark.parametrize("name", AIMED)
def test_a_rare_mistake_is_found_under_faults_that_aim_at_it(name, monkeypatch, tmp_path):
    def play(seed, folder):
        Recorded(tmp_path / folder, seed=seed, virtual=AIMED[name]).play()

    def search():
        for seed in range(10):
            play(seed, str(seed))

    play(0, "clean")
    getattr(planted, name)(monkeypatch)
    with pytest.raises(CheckFailed):
        search()
