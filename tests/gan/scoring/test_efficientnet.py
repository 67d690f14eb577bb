"""The usual scorer of own images is the network that was trained on ImageNet."""

import pytest
import torch
from safetensors.torch import load_file
from sklearn.datasets import load_sample_image
from torch.nn import functional

from p2pgan.gan.scoring import efficientnet
from p2pgan.gan.scoring.hub import fetched
from p2pgan.gan.scoring.resnet import normalised
from p2pgan.gan.scoring.scorer import load_scorer

pytestmark = pytest.mark.slow

PALACE, DAISY = 698, 985


@pytest.fixture(scope="module")
def scorer(pretrained):
    return load_scorer("efficientnet")


@pytest.mark.parametrize(("name", "label"), [("china.jpg", PALACE), ("flower.jpg", DAISY)])
def test_its_own_classifier_recognizes_photographs_by_its_last_maps(scorer, name, label):
    image = torch.tensor(load_sample_image(name)).permute(2, 0, 1)[None] / 127.5 - 1
    seen = normalised(functional.interpolate(image, 224, mode="bilinear", antialias=True))
    tensors = load_file(fetched(efficientnet.WEIGHTS, "test"))
    means = scorer.network.layers(seen).mean((2, 3))
    logits = functional.linear(means, tensors["classifier.weight"], tensors["classifier.bias"])
    assert logits.softmax(1)[0, label] > 0.1


@pytest.mark.parametrize("side", [17, 128])
def test_an_images_features_depend_neither_on_its_batch_nor_on_how_gray_is_stored(scorer, side):
    gray = 2 * torch.rand(3, 1, side, side, generator=torch.Generator().manual_seed(0)) - 1
    features = scorer(gray)[1]
    assert features.shape == (3, scorer.features)
    alone = scorer(gray[1:2].repeat(1, 3, 1, 1))[1]
    torch.testing.assert_close(alone[0], features[1], atol=1e-3, rtol=1e-3)
