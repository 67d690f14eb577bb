"""Seeds of random faults pass all checks. `python -m tools.dst --count 200` plays more."""

import msgspec
import pytest
import torch

from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.swaps import Swaps
from tests.sim.virtual.trials import clean_trial
from tools.trials import (
    ALGORITHMS,
    END_S,
    OVERLAYS,
    SWAP_OVERLAYS,
    WATCHED,
    checked_run,
    command,
    drawn,
    drawn_swaps,
    swap_trial,
    trial,
)

SEEDS = 24
SEEDS_OF_MANY = (1, 3, 5, 8, 11, 15, 17)
"""Every algorithm, overlay and fault is among them."""


FAULTS = (
    *("loss", "duplication", "reordering", "corruption", "delay_rounds", "crash", "sessions"),
    *("joins", "partitions", "freezes", "pauses", "full_disks", "latency_s", "bandwidth_mbps"),
)
"""Keys of `[virtual]`."""

WATCHED_SEEDS = (0, 2, 4, *SEEDS_OF_MANY)

TRACED = 13
TRACED_NODES = 9
"""A torus has no fewer."""
TRACED_S = 120.0
"""Six rounds, with all kinds of faults in them."""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_check_fails(seed):
    assert clean_trial(seed, watched=False).events > 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", sorted({*SEEDS_OF_MANY} - {8}))  # it takes longer than all others
@pytest.mark.thinned
def test_no_check_fails_among_many(seed):
    """Hubs have more connections here, and queues more to hold."""
    assert trial(seed).events > 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", WATCHED_SEEDS)
@pytest.mark.thinned
def test_no_check_fails_with_failure_detection(seed):
    assert clean_trial(seed, watched=True).events > 0


def tried(seeds):
    """Algorithms, overlays, last steps, and the keys of `[virtual]` that these seeds change."""
    configs = [drawn(seed) for seed in seeds]
    usual = msgspec.structs.asdict(VirtualConfig())
    unusual = {
        name
        for config in configs
        for name, value in msgspec.structs.asdict(config.virtual).items()
        if value != usual[name]
    }
    kinds = {kind for c in configs for kind in (c.algorithm, c.overlay, f"final {c.final}")}
    return unusual | kinds


@pytest.mark.slow
def test_the_seeds_try_every_algorithm_overlay_and_fault():
    found = tried(SEEDS_OF_MANY)
    assert found == tried(WATCHED_SEEDS) == tried(range(SEEDS)) == tried(range(200))
    assert found >= {*ALGORITHMS, *OVERLAYS, *FAULTS}


def trace_of(seed, folder, threads):
    """What happens in a short run of few."""
    torch.set_num_threads(threads)
    config = drawn(seed, TRACED_NODES)
    virtual = msgspec.structs.replace(config.virtual, duration_s=TRACED_S, calm_s=0.0)
    run = checked_run(msgspec.structs.replace(config, virtual=virtual), folder)
    run.world.run(TRACED_S + END_S)
    assert run.trace.events > TRACED_NODES
    return run.trace.digest()


@pytest.mark.slow
def test_a_seed_has_one_trace_on_any_number_of_threads(tmp_path):
    traces = set()
    for seed in range(TRACED):
        found = {trace_of(seed, tmp_path / f"{seed}-{n}", threads=n) for n in (1, 2)}
        assert len(found) == 1, f"seed {seed}"
        traces |= found
    assert len(traces) == TRACED, "two seeds have one trace"


# One of two nodes that swap discriminators is killed, at any moment: the others keep one each.
#
# `python -m tools.dst --swaps --count 200` plays more seeds.

SWAP_SEEDS = range(50)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SWAP_SEEDS)
@pytest.mark.thinned
def test_one_discriminator_dies_with_its_node(seed):
    result = swap_trial(seed)
    assert result.killed != result.partner
    assert result.moves, "no node has swapped"


def test_the_seeds_try_every_overlay_with_good_and_bad_links():
    tried = {(config.overlay, config.virtual.loss > 0) for config in map(drawn_swaps, SWAP_SEEDS)}
    assert len(tried) == 2 * len(SWAP_OVERLAYS)


def test_a_node_that_gives_away_what_it_may_have_to_return_is_found_out(monkeypatch):
    """A node that takes a discriminator thinks the swap over before the other has got its own."""
    keep = Swaps.keep

    def careless(self, arrival):
        keep(self, arrival)
        if not arrival.answers:
            self._bond = None
            self._doubts.lose(arrival.peer, "late")

    monkeypatch.setattr(Swaps, "keep", careless)
    monkeypatch.setattr(Swaps, "validate", lambda self: None)
    with pytest.raises(CheckFailed, match="every discriminator to be at one node"):
        swap_trial(1)


@pytest.mark.parametrize(
    ("watched", "statistics", "flags"), [(True, False, "--watched"), (False, True, "--statistics")]
)
def test_the_command_that_repeats_a_trial_names_its_seed_size_and_flags(watched, statistics, flags):
    assert command(7, 9, watched=watched, statistics=statistics).endswith(
        f"--seed 7 --nodes 9 {flags}"
    )
    config = drawn(7, 9, watched=watched)
    assert (config.seed, config.nodes, config.membership == WATCHED) == (7, 9, watched)
