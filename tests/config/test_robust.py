"""The texts of robust rules."""

import pytest

from p2pgan.config.robust import RobustConfig, RuleText, rule_text
from p2pgan.errors import ConfigError


@pytest.mark.parametrize(
    ("text", "name", "numbers"),
    [
        ("mean", "mean", ()),
        ("median", "median", ()),
        ("trimmed-mean:2", "trimmed-mean", (2,)),
        (" krum : 0 ", "krum", (0,)),
        ("multi-krum:4, 10", "multi-krum", (4, 10)),
        ("centred-clipping", "centred-clipping", ()),
        ("centred-clipping:0.5", "centred-clipping", (0.5,)),
    ],
)
def test_rules(text, name, numbers):
    rule = rule_text(text, "robust.generator")
    assert rule == RuleText(name, numbers)
    assert rule_text(str(rule), "robust.generator") == rule


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("medain", r"did you mean `median`"),
        ("median:1", r"expected `median`, got"),
        ("krum", r"expected `krum:F`, with whole numbers, got"),
        ("krum:1.5", r"whole numbers"),
        ("krum:-1", r"whole numbers"),
        ("krum:nan", r"whole numbers"),
        ("multi-krum:2", r"`multi-krum:F,M`"),
        ("multi-krum:2,0", r"`multi-krum:F,M`"),
        ("centred-clipping:0", r"`centred-clipping` or `centred-clipping:TAU`"),
        ("", r"a rule"),
    ],
)
def test_what_is_no_rule_is_refused_with_its_key(text, expected):
    with pytest.raises(ConfigError, match=expected):
        RobustConfig(discriminator=text)
    with pytest.raises(ConfigError, match=r"robust\.generator"):
        RobustConfig(generator=text)


def test_discriminators_follow_the_generators_rule_unless_they_have_their_own():
    assert RobustConfig(generator="median").rule("D") == ("robust.generator", "median")
    both = RobustConfig(generator="median", discriminator="mean")
    assert [both.rule(net)[1] for net in "GD"] == ["median", "mean"]
