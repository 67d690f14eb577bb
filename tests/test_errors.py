"""Errors are one line with what, what came, where and a hint, and survive pickling."""

import pickle

import pytest

from p2pgan.config.toml import keys
from p2pgan.data.partition import SCHEMES
from p2pgan.errors import (
    _SYNONYMS,
    CheckFailed,
    CheckpointError,
    ConfigError,
    DataError,
    LocalProtocolError,
    OverlayError,
    P2PGanError,
    ProtocolError,
    RankLostError,
    RecordError,
    RemoteProtocolError,
    TransportError,
    nearest,
    unknown_name,
)
from p2pgan.gan.losses import LOSSES
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.request.sources import Sources

KINDS = [
    CheckFailed,
    CheckpointError,
    ConfigError,
    DataError,
    LocalProtocolError,
    OverlayError,
    ProtocolError,
    RankLostError,
    RecordError,
    RemoteProtocolError,
    TransportError,
]


def test_says_what_came_where_and_what_to_do():
    error = ConfigError(expected="a number", got="`x`", at="--seed", hint="leave it out")
    assert str(error) == "expected a number, got `x` - at --seed (hint: leave it out)"


def test_without_a_hint_says_nothing_of_one():
    assert str(DataError(expected="data", got="none", at="a.gz")) == (
        "expected data, got none - at a.gz"
    )


@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_is_caught_at_the_command_line(kind):
    with pytest.raises(P2PGanError, match="expected a, got b - at c"):
        raise kind(expected="a", got="b", at="c")


@pytest.mark.parametrize("kind", KINDS)
def test_pickling_keeps_the_fields(kind):
    """Errors travel between the supervisor's processes."""
    error = kind(expected="a", got="b", at="c", hint="d")
    copy = pickle.loads(pickle.dumps(error))  # noqa: S301
    assert type(copy) is kind
    assert str(copy) == str(error)
    assert (copy.expected, copy.got, copy.at, copy.hint) == ("a", "b", "c", "d")


def test_protocol_faults_are_of_one_family():
    assert issubclass(LocalProtocolError, ProtocolError)
    assert issubclass(RemoteProtocolError, ProtocolError)


def test_an_unknown_name_comes_with_the_nearest():
    error = unknown_name(OverlayError, "an overlay", "rign", ["star", "ring"], "--overlay")
    assert type(error) is OverlayError
    assert str(error) == (
        "expected an overlay (`star`, `ring`), got `rign` - at --overlay"
        " (hint: did you mean `ring`?)"
    )


def test_a_name_like_no_other_has_no_hint():
    assert unknown_name(ConfigError, "a loss", "zzz", ["hinge"], "here").hint == ""
    assert nearest("zzz", ["hinge"]) == ""


def test_long_lists_are_cut():
    error = unknown_name(ConfigError, "a name", "n99", (f"n{i}" for i in range(30)), "here")
    assert "`n19`, …" in str(error)
    assert "`n20`" not in str(error)
    assert "\n" not in str(error)


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("fedavg", "fl-gan"),
        ("FedAvg", "fl-gan"),
        ("federated_averaging", "fl-gan"),
        ("fedbuff", "asgd"),
        ("D-PSGD", "gossip"),
        ("local", "standalone"),
        ("pooled", "centralised"),
        ("gosip", "gossip"),
    ],
)
def test_a_common_name_suggests_its_algorithm(name, meant):
    with pytest.raises(ConfigError) as caught:
        algorithm(name)
    assert f"`{meant}`" in caught.value.hint


@pytest.mark.parametrize(
    ("key", "meant"),
    [
        ("lr", "train.learning_rate"),
        ("train.lr", "train.learning_rate"),
        ("lr_d", "train.learning_rate_d"),
        ("learning_rate", "train.learning_rate"),
        ("ema", "train.ema"),
        ("epochs", "iterations"),
        ("clients", "nodes"),
    ],
)
def test_a_common_name_or_a_key_without_its_table_suggests_the_key(key, meant):
    with pytest.raises(ConfigError) as caught:
        Sources({}, assignments=[f"{key}=0.5"]).config()
    assert caught.value.at == "--set"
    assert f"`{meant}`" in caught.value.hint


def test_a_synonym_is_suggested_only_where_it_is_a_known_name():
    assert nearest("fedavg", ["ring", "torus"]) == ""
    assert {*_SYNONYMS} <= {*ALGORITHMS, *keys(), *LOSSES, *SCHEMES}
