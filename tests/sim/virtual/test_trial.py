"""Two hundred seeds of random faults, in which no check complains; each is one course of events.

All are played with few nodes, where every mistake that `planted` knows is found, in a quarter of
the time; and some with many. `python -m tools.dst --count 200` plays all of them with many.
"""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
import torch

from p2pgan.config.virtual import VirtualConfig
from p2pgan.sim.virtual.trial import ALGORITHMS, END_S, OVERLAYS, drawn, stage_of, trial

SEEDS = 200
NODES_FEW = 12

SEEDS_OF_MANY = 20
"""Every algorithm, overlay and fault is among them."""

BATCH = 10
"""So many seeds a test: what runs tests side by side has something to deal out."""

FAULTS = (
    *("loss", "duplication", "reordering", "corruption", "delay_rounds", "crash", "sessions"),
    *("joins", "partitions", "freezes", "pauses", "full_disks", "latency_s", "bandwidth_mbps"),
)
"""Keys of `[virtual]`."""

WATCHED_SEEDS = 40
WATCHED_NODES = 12

TRACED = 50
TRACED_NODES = 9
"""A torus has no fewer."""
TRACED_S = 120.0
"""Six rounds, with all kinds of faults in them."""


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, SEEDS, BATCH))
def test_no_check_fails(first: int) -> None:
    for seed in range(first, first + BATCH):
        assert trial(seed, NODES_FEW).events > 0


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, SEEDS_OF_MANY, BATCH // 2))
def test_no_check_fails_among_many(first: int) -> None:
    """Hubs have more connections here, and queues more to hold."""
    for seed in range(first, first + BATCH // 2):
        assert trial(seed).events > 0


@pytest.mark.parametrize("first", range(0, WATCHED_SEEDS, BATCH))
def test_no_check_fails_among_members_that_watch_each_other(first: int) -> None:
    for seed in range(first, first + BATCH):
        trial(seed, WATCHED_NODES, watched=True)


def tried(seeds: range) -> set[str]:
    """Algorithms, overlays, last steps, and whatever of virtual time is not as by default."""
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


def test_many_nodes_try_every_algorithm_overlay_and_fault() -> None:
    found = tried(range(SEEDS_OF_MANY))
    assert found == tried(range(SEEDS))
    assert found >= {*ALGORITHMS, *OVERLAYS, *FAULTS}


@pytest.fixture(autouse=True)
def threads() -> Iterator[None]:
    """Leaves the number of threads as it was."""
    before = torch.get_num_threads()
    yield
    torch.set_num_threads(before)


def trace_of(seed: int, folder: Path, threads: int) -> str:
    """What happens in a short run of few."""
    torch.set_num_threads(threads)
    config = drawn(seed, TRACED_NODES)
    virtual = msgspec.structs.replace(config.virtual, duration_s=TRACED_S, calm_s=0.0)
    run = stage_of(msgspec.structs.replace(config, virtual=virtual), folder)
    run.world.run(TRACED_S + END_S)
    assert run.trace.events > TRACED_NODES
    return run.trace.digest()


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, TRACED, BATCH))
def test_a_seed_has_one_trace_on_any_number_of_threads(first: int, tmp_path: Path) -> None:
    traces = set()
    for seed in range(first, first + BATCH):
        found = {trace_of(seed, tmp_path / f"{seed}-{n}", threads=n) for n in (1, 2)}
        assert len(found) == 1, f"seed {seed}"
        traces |= found
    assert len(traces) == BATCH, "two seeds have one trace"
