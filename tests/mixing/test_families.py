"""What algorithms say of themselves."""

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.mixing.families import OPTIONAL, TRAITS
from p2pgan.mixing.own import Algorithm as OwnAlgorithm
from p2pgan.run.admission import admit


def test_every_family_has_an_algorithm():
    assert {one.family for one in ALGORITHMS.values()} == TRAITS.keys()


def test_traits_name_one_key_or_a_whole_table():
    for name in {*OPTIONAL, *(name for traits in TRAITS.values() for name in traits.reads)}:
        meant = [key for key in keys() if key.startswith(name)]
        assert meant if name.endswith(".") else meant == [name], name


def test_a_users_draw_leaves_the_keys_of_built_in_draws_to_the_last_step():
    mine = algorithm(admit("algorithm", OwnAlgorithm(lambda at: [])))
    assert "exchange.fanout" in mine.unread(RunConfig())
    assert "exchange.fanout" not in mine.unread(RunConfig(final="average"))
