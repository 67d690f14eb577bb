"""What is taken as a user's algorithm, rule or loss, and under which name."""

import pytest
import torch

from p2pgan import Algorithm, Loss, Rule
from p2pgan.config.toml import config_from, nested
from p2pgan.errors import ConfigError
from p2pgan.plan.own_code.loading import admit
from p2pgan.plan.prepare import prepare

CODE = {
    "algorithm": lambda n, name: Algorithm(lambda at: at.neighbors[:n], name=name),
    "robust.generator": lambda n, name: Rule(lambda v, w, c: v[n], name=name),
    "robust.discriminator": lambda n, name: Rule(lambda v, w, c: v[n], name=name),
    "train.loss": lambda n, name: Loss(
        real=lambda a: n * a, fake=torch.neg, generator=torch.neg, name=name
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize("key", CODE)
def test_the_handshake_holds_the_code_and_not_its_label(key, tmp_path):
    def architecture(*arguments):
        config = config_from(nested(key, admit(key, CODE[key](*arguments))), at="test")
        return prepare(config, tmp_path).architecture

    assert architecture(1, "ours") == architecture(1, "theirs") != architecture(2, "ours")


@pytest.mark.parametrize("key", CODE)
def test_code_that_settings_name_is_not_loaded(key, tmp_path):
    (tmp_path / "theirs.py").write_text("raise SystemExit('loaded')")
    with pytest.raises(ConfigError, match=f"{key}.*never loads"):
        prepare(config_from(nested(key, f"{tmp_path}/theirs.py:x"), at="test"), tmp_path)


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("algorithm", lambda at: [], "a `p2pgan.Algorithm`"),
        ("algorithm", Algorithm(mix=lambda own: own), r"`mix`.*\(at, own, arrivals\)"),
        ("algorithm", Algorithm(draw="push"), "`draw` to be"),
        ("algorithm", Algorithm(apart="no"), "`apart` to be"),
        ("algorithm", Algorithm(exchange_every=0), "above 0"),
        ("algorithm", Algorithm(name=3), "text"),
        ("robust.generator", lambda vectors: vectors, "vectors, weights, centre"),
        ("robust.generator", Algorithm(), "a `p2pgan.Rule`"),
        ("train.loss", Loss(real=None, fake=torch.neg, generator=torch.neg), "`real` to be"),
    ],
)
def test_other_values_are_refused_with_file_and_line(key, value, said):
    with pytest.raises(ConfigError, match=rf"{said}.*test_registration.py:\d"):
        admit(key, value)


def test_a_built_in_rule_with_a_letter_is_no_module():
    assert admit("robust.generator", "krum:F") == "krum:F"


def test_annotations_may_name_what_is_never_imported():
    def real(outputs: Unimported) -> Unimported:  # noqa: F821
        return outputs

    assert admit("train.loss", Loss(real=real, fake=torch.neg, generator=torch.neg))
