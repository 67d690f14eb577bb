"""A refusal names the setting that differs, with both values."""

from contextlib import suppress
from dataclasses import replace

import msgspec
import pytest

from p2pgan.config.reference import settings
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import LOCAL_KEYS, config_from, nested
from p2pgan.errors import ConfigError
from p2pgan.protocol.frames import encode
from p2pgan.protocol.links.handshake import Identity, disagreement, listed
from p2pgan.protocol.messages import MAX_OUTLINE_BYTES, PROTOCOL_VERSION, Hello, Text

US = Identity(node="a", run="run", architecture="x", boot="1", settings=listed(RunConfig(), {}))
SHARED = [one for one in settings() if one.key.split(".")[0] not in LOCAL_KEYS]


def refusal(config, us=US, **changes):
    fields = {"run": "run", "architecture": "x", "settings": listed(config, {})} | changes
    hello = Hello(clock=0, protocol=PROTOCOL_VERSION, node="b", boot="2", **fields)
    found = disagreement(msgspec.convert(msgspec.to_builtins(hello), Hello), us)
    return found and msgspec.convert(found.text, Text)


def changed(setting):
    for value in (*setting.choices, "0.125", "7", "700", "top:0.5", "median", "polynomial:1"):
        with suppress(ConfigError):
            if (config := config_from(nested(setting.key, value), at="test")) != RunConfig():
                return config, value
    raise AssertionError(f"no other value for {setting.key}")


@pytest.mark.parametrize("digest", ["run", "architecture"])
def test_every_shared_setting_is_named(digest):
    for setting in SHARED:
        if setting.key not in ("md.logarithm", "train.precision"):  # these may differ
            config, value = changed(setting)
            text = refusal(config, **{digest: "other"})
            assert f"`{setting.key}` is `" in text
            assert f"at node `a` and `{value}" in text
            assert text.count(" is `") == 1 + (setting.key == "minutes")


@pytest.mark.parametrize(
    ("theirs", "words"),
    [
        ({"run": "two"}, "`--run` is `run` at node `a` and `two`"),
        ({"scorer": "random"}, "`score.scorer` is `dinov2` at node `a` and `random`"),
        ({"architecture": "x+views"}, "`membership.views` is `table` at node `a` and `partial`"),
    ],
)
def test_local_settings_that_must_agree_are_named(theirs, words):
    assert words in refusal(RunConfig(), replace(US, scorer="dinov2"), **theirs)


def test_nodes_that_were_extended_by_other_minutes_refuse_each_other():
    us = replace(US, settings=listed(RunConfig(minutes=5.0), {}))
    assert refusal(RunConfig(minutes=5.0), us) is None
    assert "`minutes` is `5.0` at node `a` and `9.0`" in refusal(RunConfig(minutes=9.0), us)


def test_the_list_decides_nothing_else():
    assert refusal(RunConfig(iterations=5)) is None


def test_any_list_gives_a_valid_refusal_without_paths():
    many = tuple((f"key{number}", "x" * 128) for number in range(200))
    assert refusal(RunConfig(), run="two", settings=many).endswith(" more")
    odd = RunConfig(dataset="folder:/secret", partition="\x1b\u202e" * 300)
    assert "secret" not in refusal(odd, run="two")


def test_a_list_of_numbers_is_named():
    assert "and `3,5` at node `b`" in refusal(RunConfig(withdrawn_slots=(3, 5)), run="two")


def test_other_classes_are_not_blamed_on_a_harmless_setting():
    text = refusal(RunConfig(iterations=5), replace(US, classes="x"), classes="y")
    assert text.startswith("the names of the classes differ")


def test_all_settings_fit_into_a_hello():
    facts = {one.key: 1 / 3 for one in SHARED} | {"classes": ["🫁" * 50] * 50}
    names = dict.fromkeys(("run", "node", "architecture", "boot"), "x" * 128)
    lists = {"settings": listed(RunConfig(), facts), "outline": bytes(MAX_OUTLINE_BYTES)}
    assert encode(Hello(clock=0, protocol=PROTOCOL_VERSION, **names, **lists))
