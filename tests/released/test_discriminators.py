"""What was stored in the layout of a discriminator without its shared profile gets an empty one."""

import pytest
import torch

from p2pgan.gan.checkpoint import load, to_bytes, to_tensor
from p2pgan.results.saved import Run
from p2pgan.stored.discriminators import Lengths
from tests.released.archives import unpack

LENGTHS = Lengths(5, 8)


@pytest.mark.parametrize(("vectors", "rest"), [(1, 0), (2, 0), (4, 0), (1, 1)])
def test_each_vector_in_a_row_gets_its_own_profile_and_only_once(vectors, rest):
    saved = 1 + torch.rand(3, 5 * vectors + rest)
    (current,) = LENGTHS.current({"rows": [saved]})["rows"]
    whole = current[:, : 8 * vectors].view(3, vectors, 8)
    assert whole[..., :5].flatten(1).equal(saved[:, : 5 * vectors])
    assert not whole[..., 5:].any()
    assert current[:, 8 * vectors :].equal(saved[:, 5 * vectors :])
    assert Lengths(50, 53).current(torch.ones(53 * vectors)).shape == (53 * vectors,)


def test_adams_moments_are_converted_as_bytes():
    moments = LENGTHS.current({"G": bytes(40), "D": to_bytes([torch.ones(5), 2 * torch.ones(5)])})
    assert moments["G"] == bytes(40)
    assert to_tensor(moments["D"]).tolist() == [1] * 5 + [0] * 3 + [2] * 5 + [0] * 3


@pytest.mark.parametrize("name", ["left", "_left_NT", "D.velocity", "sum_T", "from"])
def test_what_has_only_trained_values_stays(name):
    assert LENGTHS.current({name: {"D": torch.ones(5)}})[name]["D"].shape == (5,)


@pytest.mark.parametrize("release", ["0.4.0", "0.8.0"])
def test_a_released_discriminator_keeps_its_weights(release, tmp_path):
    unpack(f"{release}-sites", tmp_path)
    run = Run.open(tmp_path / "run")
    stored = load(run.directory.checkpoint("0"), None).vectors["D"]
    weights, profile = run.checkpoint("0").vectors["D"].tensor_split([len(stored)])
    assert weights.equal(stored)
    assert len(profile)
    assert not profile.any()
