"""Refusals and notes follow from the components, and accepted features compose."""

import re
from typing import get_args

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, keys, nested
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import TRAITS, algorithm
from p2pgan.run import compatibility
from p2pgan.run.compatibility import Refusal, key_of, refuse
from p2pgan.run.components import COMPONENTS, PROPERTIES, Clock
from p2pgan.run.defaults import with_settings

ROWS = [*compatibility.ROWS, *compatibility.SCHEDULE, *compatibility.SHARES]
ROWS += compatibility.WITHOUT_IMAGES


def configured(settings):
    return with_settings(RunConfig(), settings)


def test_a_condition_has_keys_and_values_of_the_configuration():
    for term in {term for row in (*ROWS, *COMPONENTS) for term in re.split(" & | or ", row.when)}:
        key, values = key_of(term), term.partition("=")[2].split("|")
        if key in ("clock", "task"):
            assert set(values) <= {
                *get_args(Clock),
                "single",
                "sites",
                "mixture",
                "own",
                "autograd",
            }
            continue
        assert key in keys()
        for value in {*values} - {"", "None", "()"}:
            config_from(nested(key, value.replace(":*", ":1").rstrip("*")), at=term)


def test_every_property_is_declared_needed_and_lost():
    for side in ("needs", "loses"):
        assert {name for one in COMPONENTS for name in getattr(one, side).split()} == {*PROPERTIES}
    assert {name for traits in TRAITS.values() for name in traits.keeps.split()} <= {*PROPERTIES}


def test_a_component_reads_real_keys():
    for name in (name for one in COMPONENTS for name in one.reads.split()):
        assert name in keys() or (name[-1] in "._" and any(k.startswith(name) for k in keys()))


def test_the_texts_of_every_row_can_be_filled_in():
    for row in ROWS:
        texts = row.expected + row.hint + row.beside
        assert "{" not in texts.format(name="gossip", default="0", config=RunConfig())


CONFIG = config_from({"final": "agree", "robust": {"generator": "krum: 2"}}, at="test")


@pytest.mark.parametrize(
    ("when", "keys"),
    [
        ("final", ["final"]),
        ("seed", []),
        ("final=average|agree", ["final"]),
        ("final!=average|agree", []),
        ("seed or final & fl.secure=false", ["final"]),
        ("final or seed & fl.secure", []),
        ("robust.generator=krum:* or robust.discriminator", ["robust.generator"]),
    ],
)
def test_conditions(when, keys):
    assert Refusal({"average"}, when, "").refused(CONFIG) == keys


def test_a_row_holds_for_its_algorithms_alone():
    rows = [Refusal({"apart"}, "final", "`{default}`", "not {config.final}", "{name}")]
    refuse(rows, CONFIG, algorithm("gossip"))
    with pytest.raises(ConfigError) as caught:
        refuse(rows, CONFIG, algorithm("gossip-ind"))
    assert caught.value.args == ("`none`", "`agree`", "--final, with `gossip-ind`", "not agree")


def test_a_written_refusal_names_the_setting_the_reason_and_the_allowed_value():
    rows = [Refusal({"average"}, "final", "`{default}` because of REASON")]
    with pytest.raises(ConfigError, match=r"`final=agree`.*REASON.*`none` - at --final"):
        refuse(rows, CONFIG, algorithm("gossip"))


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
