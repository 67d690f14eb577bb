"""Refusals and notes follow from the components, and accepted features compose."""

import random
import re
from dataclasses import replace
from typing import get_args

import pytest

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys, with_settings
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import ALGORITHMS, TRAITS, algorithm
from p2pgan.mixing.own_calls import OwnCode
from p2pgan.plan import compatibility
from p2pgan.plan.compatibility import Conflict
from p2pgan.plan.components import PROPERTIES, Choices, Clock, features, readers


def configured(settings):
    return with_settings(RunConfig(), settings)


VALUES = {
    "final": ["agree", "average"],
    "model": ["joint-32", "mixture-8-x2", "classifier-digits"],
    "minutes": [1],
    "exchange.draw": ["pairs", "push", "permutation"],
    "exchange.moments": ["travel"],
    "robust.generator": ["median", "clipped-gossip", "centred-clipping:1"],
    "robust.score_gate": [3],
    "attack.kind": ["noise", "little", "wrong-labels"],
    "codec.format": ["int8"],
    "codec.sparse": ["top:0.1"],
    "fl.secure": [True],
    "judges.rule": ["odds"],
    "membership.views": ["partial"],
    "privacy.noise": [1],
    "site.small_groups": ["pool"],
    "train.loss": ["relativistic", "wgan-gp"],
    "train.optimizer": ["sgd"],
    "train.tracking": [True],
    "train.conditional": [True],
    "virtual.train": ["none"],
}


def random_runs(count):
    rng = random.Random(0)
    for _ in range(count):
        name = rng.choice([*ALGORITHMS])
        settings = {key: rng.choice(VALUES[key]) for key in rng.sample([*VALUES], 4)}
        config = configured(settings | {"algorithm": name})
        yield Choices(config, ALGORITHMS[name], rng.choice(get_args(Clock)))


def test_every_property_is_declared_needed_and_lost():
    sending = p2pgan.Algorithm(send=lambda at, own: own, read=lambda at, sent: sent)
    own = replace(ALGORITHMS["gossip"], own=OwnCode(sending, "x.py:1"))
    runs = [*random_runs(400), Choices(RunConfig(), own, "virtual")]
    present = [one for run in runs for one in features(run)]
    for side in ("needs", "loses"):
        assert {name for one in present for name in getattr(one, side).split()} == {*PROPERTIES}
    assert {name for traits in TRAITS.values() for name in traits.keeps.split()} <= {*PROPERTIES}


def test_every_conflict_names_its_setting_and_its_reason():
    for run in random_runs(150):
        for conflict in compatibility.conflicts(run.config, run.clock, run.algorithm):
            assert conflict.key in keys()
            with pytest.raises(ConfigError, match=re.escape(conflict.because)) as caught:
                compatibility.refuse([conflict], run)
            assert compatibility.OPTIONS.get(conflict.key, conflict.key) in caught.value.at


def test_every_reader_names_real_keys():
    parts = readers(Choices(RunConfig(), algorithm("gossip")))
    for name in (name for one in parts for name in one.keys.split()):
        assert name in keys() or (name[-1] in "._" and any(k.startswith(name) for k in keys()))


def test_a_written_refusal_names_the_setting_the_reason_and_the_allowed_value():
    run = Choices(configured({"final": "agree"}), algorithm("gossip"))
    with pytest.raises(ConfigError, match=r"`final=agree`.*REASON.*`none` - at --final"):
        compatibility.refuse([Conflict("final", "of REASON")], run)


def test_a_derived_refusal_names_both_settings_and_the_reason():
    config = configured({"algorithm": "fl-gan", "fl.secure": True, "robust.generator": "median"})
    with pytest.raises(ConfigError) as caught:
        compatibility.check(config, "lockstep")
    assert caught.value.at == "robust.generator, fl.secure"
    for part in ("`robust.generator=median`", "`fl.secure=true`", PROPERTIES["individual_updates"]):
        assert part in str(caught.value)


def test_a_refusal_names_the_algorithms_that_accept_the_settings():
    with pytest.raises(ConfigError) as caught:
        compatibility.check(configured({"fl.secure": True}), "daemons")
    assert re.findall("`(.*?)`", caught.value.hint) == ["fl-gan"]


def test_a_conflict_with_a_clock_holds_under_that_clock_alone():
    config = configured({"train.tracking": True})
    compatibility.check(config, "lockstep")
    compatibility.check(config, None)
    with pytest.raises(ConfigError, match="virtual time"):
        compatibility.check(config, "virtual")


@pytest.mark.parametrize(
    ("key", "value", "clock", "cure"),
    [
        ("exchange.fanout", 3, "lockstep", {"exchange.draw": "push"}),
        ("exchange.fanout", 3, "lockstep", {"algorithm": "gosgd"}),
        ("exchange.fanout", 3, "lockstep", "virtual"),
        ("exchange.fixed_points", False, "daemons", "lockstep"),
        ("exchange.staleness", "polynomial:1", "lockstep", "daemons"),
        ("gate.norm", 3, "lockstep", "virtual"),
        ("daemon.http", "9000", "virtual", "daemons"),
        ("virtual.loss", 0.1, "daemons", "virtual"),
        ("engine.checkpoint_every", 2, "daemons", "lockstep"),
        ("virtual.pause_s", 3, "virtual", {"virtual.pauses": 5}),
        ("membership.probe_s", 3, "virtual", {"membership.preset": "lan"}),
        ("train.gradient_penalty", 1, "lockstep", {"train.loss": "wgan-gp"}),
        ("privacy.clip", 2, "lockstep", {"privacy.noise": 1}),
        ("swap.every", 3, "daemons", {"algorithm": "gossip-swap"}),
    ],
)
def test_a_setting_is_idle_until_a_component_reads_it(key, value, clock, cure):
    assert [*compatibility.idle(configured({key: value}), clock, [key]).values()] == [[key]]
    more, clock = ({}, cure) if isinstance(cure, str) else (cure, clock)
    assert not compatibility.idle(configured({key: value, **more}), clock, [key])


def test_a_family_of_overlays_is_idle_with_a_coordinator_and_a_file_is_not():
    for overlay, is_idle in (("ring", True), ("sites.json", False)):
        config = configured({"algorithm": "fl-gan", "overlay": overlay})
        assert bool(compatibility.idle(config, "lockstep", ["overlay"])) == is_idle
