"""A seeded sweep: every feature has an effect or says so, and every accepted pair of them runs."""

import itertools
import warnings

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import merge, nested, with_settings
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan import compatibility

pytestmark = pytest.mark.slow

BASE = {"defaults": "plain", "nodes": 4, "iterations": 4, "exchange_every": 2, "batch_size": 8}
BASE |= {"score.every": 0, "score.samples": 8, "samples.images": 0, "engine.threads": 1}
HOSTS = [(name, clock) for name in ALGORITHMS for clock in ("lockstep", "virtual")]

FEATURES = [
    *({"privacy.noise": 1.0}, {"fl.secure": True}, {"robust.generator": "clipped-gossip:0.1"}),
    *({"robust.generator": "geometric-median"}, {"codec.format": "int8"}),
    *({"codec.sparse": "top:0.25"}, {"train.conditional": True, "classes": [*"0123456789"]}),
    *({"train.loss": "hinge"}, {"train.loss": "relativistic"}, {"train.ema": 0.9}),
    *({"train.tracking": True}, {"train.proximal": 0.2}, {"train.optimizer": "sgd"}),
    *({"partition": "by-class:3"}, {"final": "average"}, {"overlay": "one-peer-exponential"}),
    *({"exchange.moments": "travel"}, {"exchange.fanout": 3}, {"exchange.probability": 0.3}),
    *({"replay.share": 0.5}, {"attack.kind": "scaled"}, {"attack.kind": "noise-images"}),
    *({"fl.momentum": 0.5}, {"fl.fraction": 0.75}, {"fl.fairness": 1.0}, {"fl.buffer": 2}),
    *({"judges.rule": "forgiver-first"}, {"md.asynchronous": True}, {"swap.kept": 0.5}),
]


def merged(host, chosen):
    """The settings of these features, or `None` if they conflict or one of them is idle."""
    given = [item for place in chosen for item in FEATURES[place].items()]
    settings = {**BASE, "algorithm": host[0], **dict(given)}
    config = with_settings(RunConfig(), settings)
    is_twice = len(dict(given)) < len(given)
    if is_twice or compatibility.conflicts(config, host[1], ALGORITHMS[host[0]]):
        return None
    return None if compatibility.idle(config, host[1], dict(given)) else settings


def outcome(host, settings, out):
    """The samples and traffic of a run; `None` if it is refused before it writes anything."""
    with warnings.catch_warnings(action="ignore", category=UserWarning):
        try:
            tables = merge(*(nested(key, value) for key, value in settings.items()))
            run = p2pgan.simulate(clock=host[1], out=out, progress=False, **tables)
        except p2pgan.ConfigError:
            assert not out.exists()
            return None
    samples = torch.cat([run.sample(2, node=node) for node in run.nodes])
    return samples.nan_to_num().numpy().tobytes(), run.summary["traffic"]["bytes_total"]


def test_a_feature_that_is_neither_refused_nor_idle_changes_the_run(tmp_path):
    rng, plain = np.random.default_rng(0), {}
    for place, feature in enumerate(FEATURES):
        hosts = [HOSTS[index] for index in rng.permutation(len(HOSTS))]
        # A last average is the coordinator's own, and the summary says that it took no round.
        hosts = [one for one in hosts if "final" not in feature or one[0].startswith("gossip")]
        for number, host in enumerate(one for one in hosts if merged(one, [place])):
            if found := outcome(host, merged(host, [place]), tmp_path / f"{place}-{number}"):
                if host not in plain:
                    plain[host] = outcome(host, merged(host, []), tmp_path / "-".join(host))
                assert found != plain[host], (host, feature)
                break
        else:
            pytest.fail(f"no algorithm runs {feature}")


def test_every_accepted_pair_of_features_runs_or_is_refused_at_once(tmp_path):
    """Each run takes as many features as go together, so that a few dozen cover all pairs."""
    rng, covered, runs = np.random.default_rng(1), set(), 0
    for pair in itertools.combinations(range(len(FEATURES)), 2):
        hosts = (HOSTS[index] for index in rng.permutation(len(HOSTS)))
        if pair in covered or not (host := next((h for h in hosts if merged(h, pair)), None)):
            continue
        chosen = [*pair]
        for place in rng.permutation(len(FEATURES)).tolist():
            chosen += [place] if merged(host, [*chosen, place]) else []
        for tried in (chosen, pair):
            runs += 1
            if outcome(host, merged(host, tried), tmp_path / str(runs)):
                covered.update(itertools.combinations(sorted(tried), 2))
                break
    assert len(covered) > 200
