"""Checkpoints and handshakes know a model by its digest, so one changes only with a conversion."""

import pytest

from p2pgan.gan.checkpoint_header import CheckpointHeader
from p2pgan.gan.models import model
from p2pgan.stored.checkpoints import current_tensors

DIGESTS = {
    "mlp-digits": "9a29aa97aa06217e-096ae237232257dc",
    "mlp-mnist": "525aaddda7e82660-0fef2200f02130ab",
    "mlp-mnist-small": "0cdd0e25e9544770-5570bbfae2552ea7",
    "cnn-mnist-small": "d1b5224ffc3954ca-25785f40b4574a81",
    "cnn-mnist-ch4": "c41a036a2a6f2813-38584ed5b304cc6a",
    "cnn-mnist": "c09221104e9f89cc-2655de7003c32eb6",
    "cnn-cifar10": "0b0a3e1a42a2b13a-65b8114d05b9efc4",
    "cnn-cifar10-small": "56b02a2aa831c402-aba3b2c5b64aca81",
    "cnn-celeba": "e287a7da8c7c51d2-827ce5c19bc799a5",
    "res-28-gray": "5bf7d85aaee5f16c-386735daf36673eb",
    "res-32-gray": "66d99eece83e88bf-78cf66b1ae0a3f82",
    "res-32": "8e2d843b5b42f496-9a186b2f7ec204a6",
    "res-64-gray": "824ae9105a9174d0-a289183a1d0b9d1c",
    "res-64": "5793802f5adfb66c-adeec3233a070d7e",
    "res-128-gray": "06b204e4aa48b69a-ecc718dc3d49b72b",
    "res-128": "56ee934479c366c9-1d13fad70cc43ad9",
    "classifier-digits": "127721ab078cc4ad-72d1bd23d10ffb1e",
    "classifier-mnist": "9b805374f6056073-72d1bd23d10ffb1e",
    "classifier-mnist-cnn": "0abe1cc38ec298cb-72d1bd23d10ffb1e",
    "classifier-digits-signed": "c81be674e57ceeee-72d1bd23d10ffb1e",
    "classifier-mnist-signed": "77d0db6e15a2d007-72d1bd23d10ffb1e",
    "classifier-mnist-cnn-signed": "ff649bf628ef1c1e-72d1bd23d10ffb1e",
    "joint-8-gray": "7f38e96431bcdb71-b6073fa05571232c",
    "joint-64-masks2": "5ef7a0d39133046c-577a084f9b5466ac",
    "mixture-8-gray-x2": "aa48c4b1978b85de-4af0adb106811784",
}


@pytest.mark.parametrize("name", DIGESTS)
def test_a_digest_is_the_one_that_checkpoints_hold(name):
    assert model(name).digest() == DIGESTS[name]


WITHOUT_SHARED_PROFILE = {
    "joint-8-gray": "7f38e96431bcdb71-9368412c716e1874",
    "joint-64-masks2": "5ef7a0d39133046c-6d00dbc36deadc38",
}


@pytest.mark.parametrize(("name", "layout"), WITHOUT_SHARED_PROFILE.items())
def test_a_released_digest_is_converted(name, layout):
    about = CheckpointHeader(model=name, layout=layout, run="", node="", iterations=0, sha256="")
    assert current_tensors(about, {}, model(name))[0].layout == DIGESTS[name]
