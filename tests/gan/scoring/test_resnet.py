"""The pretrained network is the one that its authors trained, fed as it was; the hub's failures
are told."""

import hashlib
import sys
from dataclasses import replace

import numpy as np
import pytest
import torch
from safetensors.torch import save_file
from torch.nn import functional

from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.scoring import resnet
from p2pgan.gan.scoring.hub import HubFile, fetched
from p2pgan.gan.scoring.scorer import load_scorer


def drawn_weights():
    """A ResNet-18's, by timm's names, down to the layers that nobody needs."""
    rng = np.random.default_rng(0)
    tensors = {"fc.weight": torch.zeros(1000, 512)}

    def add(convolution, norm, outputs, inputs, side):
        shape = (outputs, inputs, side, side)
        weight = rng.normal(size=shape) * (2 / (inputs * side**2)) ** 0.5
        tensors[f"{convolution}.weight"] = torch.from_numpy(weight).float()
        for part in ("weight", "bias", "running_mean", "running_var"):
            values = rng.uniform(0.5, 1.5, outputs)
            tensors[f"{norm}.{part}"] = torch.from_numpy(values).float()

    add("conv1", "bn1", 64, 3, 7)
    inputs = 64
    for stage, maps in enumerate(resnet.MAPS, 1):
        for block in ("0", "1"):
            name = f"layer{stage}.{block}"
            add(f"{name}.conv1", f"{name}.bn1", maps, inputs, 3)
            add(f"{name}.conv2", f"{name}.bn2", maps, maps, 3)
            if inputs != maps:
                add(f"{name}.downsample.0", f"{name}.downsample.1", maps, inputs, 1)
            inputs = maps
    return tensors


def plainly(tensors, images):
    """The means of the third stage's maps, layer by layer in float64."""

    def layer(maps, convolution, norm, stride=1):
        weight = tensors[f"{convolution}.weight"].double()
        maps = functional.conv2d(maps, weight, stride=stride, padding=weight.shape[-1] // 2)
        scale, shift, mean, variance = (
            tensors[f"{norm}.{part}"].double()[:, None, None]
            for part in ("weight", "bias", "running_mean", "running_var")
        )
        return (maps - mean) / (variance + 1e-5).sqrt() * scale + shift

    colors = torch.tensor([[0.485, 0.456, 0.406], [0.229, 0.224, 0.225]]).double()
    seen = ((images.double() + 1) / 2 - colors[0, :, None, None]) / colors[1, :, None, None]
    maps = layer(seen, "conv1", "bn1", stride=2).relu()
    maps = functional.max_pool2d(maps, 3, stride=2, padding=1)
    for stage in (1, 2, 3):
        for block in (0, 1):
            name, stride = f"layer{stage}.{block}", 2 if stage > 1 and block == 0 else 1
            inner = layer(maps, f"{name}.conv1", f"{name}.bn1", stride).relu()
            inner = layer(inner, f"{name}.conv2", f"{name}.bn2")
            if stride == 2:
                maps = layer(maps, f"{name}.downsample.0", f"{name}.downsample.1", stride)
            maps = (inner + maps).relu()
    return maps.mean((2, 3))


@pytest.mark.slow
@pytest.mark.parametrize("channels", [1, 3])
def test_the_network_is_what_its_layers_say(channels):
    tensors, rng = drawn_weights(), np.random.default_rng(1)
    network = resnet.ResNetFeatures(tensors, np.random.default_rng(2)).eval()
    images = torch.from_numpy(rng.uniform(-1, 1, (3, channels, 64, 80))).float()
    logits, features = network(images)
    mixing = np.random.default_rng(2).standard_normal((256, resnet.FEATURES))
    mixing *= resnet.SCALE / resnet.FEATURES**0.5
    expected = plainly(tensors, images.expand(-1, 3, -1, -1)) @ torch.from_numpy(mixing)
    torch.testing.assert_close(features.double(), expected, rtol=1e-4, atol=1e-4 * expected.std())
    assert logits.tolist() == [[0.0]] * 3


def test_small_images_are_enlarged_and_large_ones_seen_as_they_are():
    network = resnet.ResNetFeatures(drawn_weights(), np.random.default_rng(2)).eval()
    small = torch.from_numpy(np.random.default_rng(1).uniform(-1, 1, (2, 1, 16, 24))).float()
    enlarged = functional.interpolate(small, (64, 96), mode="bilinear")
    torch.testing.assert_close(network(small)[1], network(enlarged)[1])
    finer = functional.interpolate(enlarged, (128, 192))
    assert not torch.allclose(network(finer)[1], network(enlarged)[1], rtol=0.01)


STORED = [-5.7089, 2.5224, -3.5595, -4.999, -1.9331, -8.3347, 0.8578, -0.5862]
"""Of the image below, by the hub's weights: layer by layer in float64."""


def test_the_hubs_weights_give_the_stored_answer():
    try:
        scorer = load_scorer("resnet18")
    except ConfigError as error:
        pytest.skip(f"no weights: {error}")
    ramp = torch.linspace(-1, 1, 3 * 32 * 32).view(1, 3, 32, 32)
    probabilities, features = scorer(ramp)
    assert (scorer.classes, scorer.features, scorer.image_shape) == (1, 64, None)
    assert probabilities.tolist() == [[1.0]]
    assert features[0, :8].tolist() == pytest.approx(STORED, rel=1e-3, abs=1e-3)


FILE = HubFile(repository="trial/net", name="a.safetensors", revision="0" * 40, sha256="1" * 64)


def test_a_folder_of_weights_replaces_the_hub(monkeypatch, tmp_path):
    monkeypatch.setitem(sys.modules, "huggingface_hub", None)
    monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", str(tmp_path))
    path = tmp_path / "trial/net/a.safetensors"
    file = replace(FILE, sha256=hashlib.sha256(b"weights").hexdigest())
    with pytest.raises(ConfigError) as caught:
        fetched(file, "resnet18")
    assert str(path) in caught.value.message
    path.parent.mkdir(parents=True)
    path.write_bytes(b"weights")
    assert fetched(file, "resnet18") == path
    path.write_bytes(b"weight")
    with pytest.raises(CheckpointError, match="SHA-256"):
        fetched(file, "resnet18")


def test_only_what_is_needed_of_the_file_is_read(tmp_path):
    path = tmp_path / "a.safetensors"
    tensors = drawn_weights()
    save_file(tensors, path)
    assert resnet.read_weights(path).keys() == tensors.keys() - {"fc.weight"}
    path.write_bytes(b"no tensors")
    with pytest.raises(CheckpointError, match="cannot read the pretrained weights"):
        resnet.read_weights(path)
