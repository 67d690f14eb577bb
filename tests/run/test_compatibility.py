"""The table names real keys and values, and has all rows."""

import re
from pathlib import Path

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, keys, nested
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.run import compatibility
from p2pgan.run.compatibility import Refusal, key_of, refuse

ROWS = [row for rows in compatibility.TABLE.values() for row in rows]


def test_a_condition_has_keys_and_values_of_the_configuration():
    for term in {term for row in ROWS for term in re.split(" & | or ", row.when)}:
        assert key_of(term) in keys()
        for value in filter(None, term.partition("=")[2].split("|")):
            config_from(nested(key_of(term), value.replace(":*", ":1").rstrip("*")), at=term)


def test_the_texts_of_every_row_can_be_filled_in():
    for row in ROWS:
        texts = row.expected + row.hint + row.beside
        assert "{" not in texts.format(name="gossip", default="0", config=RunConfig())


def test_the_reference_lacks_no_row():
    topics = [rows for rows in vars(compatibility).values() if isinstance(rows, tuple)]
    assert all(row in ROWS for rows in topics for row in rows if isinstance(row, Refusal))


def test_every_table_is_applied_somewhere():
    package = Path(compatibility.__file__).parents[1]
    source = "".join(path.read_text("utf-8") for path in package.rglob("*.py"))
    used = re.findall(r"compatibility\.([A-Z_]+)", source)
    applied = [row for name in used if name != "TABLE" for row in getattr(compatibility, name)]
    assert [row.when for row in ROWS if row not in applied] == []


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
