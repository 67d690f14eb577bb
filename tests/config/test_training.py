"""The table `[privacy]`: what it refuses, and when it is on."""

import pytest

from p2pgan.config.toml import common_settings, config_from
from p2pgan.config.training import JudgesConfig, PrivacyConfig, SiteConfig
from p2pgan.errors import ConfigError


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("noise", -0.1),
        ("noise", float("nan")),
        ("noise", float("inf")),
        ("epsilon", 0.0),
        ("epsilon", float("nan")),
        ("delta", 0.0),
        ("delta", 1.0),
        ("clip", 0.0),
        ("clip", float("inf")),
    ],
)
def test_what_makes_no_sense_is_refused_by_its_key(key, value):
    with pytest.raises(ConfigError) as caught:
        config_from({"privacy": {key: value}}, at="my.toml")
    assert caught.value.at == f"my.toml: privacy.{key}"


def test_noise_and_epsilon_exclude_each_other():
    with pytest.raises(ConfigError, match="both"):
        PrivacyConfig(noise=1.0, epsilon=3.0)


def test_it_is_off_unless_somebody_asks():
    assert not PrivacyConfig().is_on
    assert PrivacyConfig(noise=0.5).is_on
    assert PrivacyConfig(epsilon=3.0).is_on


def test_every_node_decides_for_itself():
    """Two nodes of a run may protect their images differently, and still exchange."""
    assert "privacy" not in common_settings(config_from({"privacy": {"noise": 2.0}}, at=""))


@pytest.mark.parametrize(
    ("key", "right", "wrong"),
    [
        ("together", "name:_", "name:"),
        ("together", "file", "folder:_"),
        ("window", "-1..1", "1..1"),
        ("window", "lung", "240..-160"),
        ("window", "0..0.5", "0...5"),
        ("window", "each", "0..inf"),
        ("plan", "ct=0..80 slices=axial", "ct=0..80 slices=oblique"),
        ("plan", "floats=0..1", "colors=0..1"),
        ("aspect", "4:3", "4:0"),
        ("units", "0..1 floats", "floats"),
        ("channels", (1, 2, 3), (1, 2, 3, 4)),
        ("channels", (1,), (2, 0)),
    ],
)
def test_a_malformed_way_of_reading_images_is_refused_by_its_key(key, right, wrong):
    SiteConfig(**{key: right})
    with pytest.raises(ConfigError) as caught:
        SiteConfig(**{key: wrong})
    assert caught.value.at == f"site.{key}"


@pytest.mark.parametrize(
    ("rule", "relative", "share"),
    [("mean", None, 0), ("odds", None, 0.8), ("odds", 0, 0), ("mean", 0.5, 0.5)],
)
def test_the_share_of_generated_images_follows_the_rule_unless_it_is_set(rule, relative, share):
    assert JudgesConfig(rule=rule, relative=relative).generated_share == share
