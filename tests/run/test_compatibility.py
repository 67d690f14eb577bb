"""The table names real keys and values, and has all rows."""

import re

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, keys, nested
from p2pgan.run import compatibility
from p2pgan.run.refusals import Refusal, key_of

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
