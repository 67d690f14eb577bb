"""Do lockstep and virtual time end a faulty run alike?

    python -m tools.reliability.clocks --count 300

Each seed draws an overlay and some broken nodes, and trains on the digits for a few
iterations under both clocks. Both must give the same exit status, and leave out the same nodes.
Crashes, freezes and partitions are not drawn, since lockstep has none among peers. Every tenth
seed trains the GAN, and the others a linear classifier, which takes less time.

The runs in which broken nodes outnumber the sound ones around a sound node are counted separately.
No guard holds there, and the daemons' result depends on the order of their messages.
"""

import argparse
import tempfile
import warnings
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
from torch import nn

import p2pgan
from p2pgan.overlay.resolve import resolve
from p2pgan.record.absences import is_majority

OVERLAYS = ("complete", "ring", "star", "path")
KINDS = ("sign-flip", "noise", "scaled", "long-steps", "free-rider")


def classifier() -> p2pgan.Learner:
    return p2pgan.Learner(nn.Linear(64, 10))


def drawn_settings(seed: int) -> dict[str, Any]:
    rng = np.random.default_rng([seed, 3])
    nodes = int(rng.integers(2, 7))
    broken = rng.permutation(nodes)[: rng.integers(1, (nodes + 1) // 2 + 1)]
    small = {"model": classifier, "train": {"learning_rate": 0.002}}
    return {
        "seed": seed,
        "nodes": nodes,
        "overlay": str(rng.choice(OVERLAYS if nodes > 2 else ["complete"])),
        "iterations": int(rng.choice([2, 6, 12])),
        "attack": {"kind": str(rng.choice(KINDS)), "members": sorted(map(str, broken))},
        **(small if seed % 10 else {"algorithm": str(rng.choice(["gossip", "gossip-ind"]))}),
    }


def is_outnumbered(settings: dict[str, Any]) -> bool:
    """Returns whether broken nodes are a majority of some sound node and its neighbors."""
    rng = np.random.default_rng(0)  # these overlays draw nothing
    overlay = resolve(settings["overlay"], settings["nodes"], rng, allow_disconnected=False)
    broken = {*settings["attack"]["members"]}
    around = ({node, *overlay.neighbors(node)} for node in {*overlay.nodes} - broken)
    return any(is_majority(len(nodes & broken), len(nodes)) for nodes in around)


def ending(clock: str, settings: dict[str, Any]) -> tuple[int, list[str]]:
    """Returns the status of a run, and the nodes that it has left out."""
    tiny = {"exchange_every": 1, "batch_size": 4, "score": {"times": 1, "samples": 8}}
    tiny |= {"exchange": {"draw": "pairs"}, "final": "average"}
    if clock == "virtual":  # lockstep has no check of norms
        tiny |= {"virtual": {"score_every_s": 0.0, "check": False}, "gate": {"norm": 0.0}}
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings(action="ignore"):
        out = Path(folder, "run")
        outcome = p2pgan.simulate(clock=clock, out=out, progress=False, **tiny | settings).outcome
    left_out = {node for one in outcome.problems if one.code == "left_out" for node in one.nodes}
    return outcome.status, sorted(left_out)


def check(seed: int) -> str:
    """Plays one seed, asserts that the clocks agree, and returns a few words on the ending."""
    settings = drawn_settings(seed)
    lockstep, virtual = (ending(clock, settings) for clock in ("lockstep", "virtual"))
    assert lockstep == virtual, f"{lockstep} in lockstep, {virtual} in virtual time: {settings}"
    return f"status {virtual[0]}, {'some' if virtual[1] else 'none'} left out"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=100)
    options, endings = parser.parse_args(), Counter()
    for seed in range(options.seed, options.seed + options.count):
        kind = "outnumbered" if is_outnumbered(drawn_settings(seed)) else "not outnumbered"
        try:
            endings[f"{kind}: {check(seed)}"] += 1
        except AssertionError as error:
            endings[f"{kind}: differ"] += 1
            print(f"seed {seed}: {error}", flush=True)
    for words, count in sorted(endings.items()):
        print(f"{count:6} {words}")
    return int(any(words.endswith("differ") for words in endings))


if __name__ == "__main__":
    raise SystemExit(main())
