"""How the conditions of a row are read."""

import pytest

from p2pgan.config.toml import config_from
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.run.refusals import Refusal, refuse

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
