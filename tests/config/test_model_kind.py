"""A model's name is parsed in one place, into a value that says what the model can do."""

import re
from pathlib import Path

import pytest

import p2pgan
from p2pgan.config.model_kind import model_kind
from p2pgan.errors import ConfigError
from p2pgan.gan.models import BUILT_IN, model


@pytest.mark.parametrize(
    "name", ["parts-28-gray-x3", "parts-256-deep-x16", "projected-8", "pixel-64", "mixture-4-x32"]
)
def test_a_parsed_name_is_written_back_as_it_was(name):
    assert model_kind(name).name == name


@pytest.mark.sampled
@pytest.mark.parametrize("name", [*BUILT_IN, "mixture-8-gray-x2"])
def test_the_kind_describes_the_model_that_is_built(name):
    kind, built = model_kind(name), model(name)
    assert bool(kind.side) == bool(built.sites)
    if kind.side:
        assert built.image_shape == (kind.channels, kind.side, kind.side)
    if kind.slots:
        assert built.sites[1] == kind.slots


@pytest.mark.parametrize(
    "name", ["parts-64", "parts-64-x17", "pixel-7", "projected-64-x2", "pixel-64-deep", "mixture-8"]
)
def test_a_wrong_name_is_answered_with_the_pattern_of_its_family(name):
    with pytest.raises(ConfigError, match=f"{name.partition('-')[0]}-SIDE"):
        model(name)


def test_no_other_module_looks_inside_a_models_name():
    looks = re.compile(
        r"""startswith\(\(?(["'](parts|projected|pixel|mixture|res|cnn)-|PROJECTED|PIXEL|MIXTURE)"""
        r"""|partition\(["']-x|model!?=\w+-\*"""
    )
    files = [f for f in Path(p2pgan.__file__).parent.rglob("*.py") if f.parent.name != "stored"]
    assert [file.name for file in files if looks.search(file.read_text())] == ["model_kind.py"]
