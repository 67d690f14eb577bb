"""The scorer `dinov2` computes the first blocks of DINOv2."""

import numpy as np
import pytest
import torch
from safetensors.torch import load_file
from torch import nn
from torch.nn import functional

from p2pgan.gan.scoring import dino
from p2pgan.gan.scoring.hub import fetched
from p2pgan.gan.scoring.resnet import normalised

pytestmark = pytest.mark.slow


@pytest.mark.usefixtures("pretrained")
@torch.no_grad()
def test_the_features_are_those_of_pytorchs_own_layers_in_float64():
    path = fetched(dino.WEIGHTS, "dinov2")
    network, tensors = dino.DinoFeatures(path, np.random.default_rng(0)), load_file(path)
    images = torch.from_numpy(np.random.default_rng(1).uniform(-1, 1, (2, 1, 70, 70))).float()
    name = "embeddings.patch_embeddings.projection"
    patches = functional.conv2d(
        normalised(images), tensors[f"{name}.weight"], tensors[f"{name}.bias"], 14
    )
    tokens = patches.flatten(2).mT + network.network.places
    x = torch.cat([network.network.first.expand(2, -1, -1), tokens], 1).double()
    for block in range(4):
        own = {key.removeprefix(f"encoder.layer.{block}."): t for key, t in tensors.items()}
        state = {}
        for end in ("weight", "bias"):
            one, two = (own[f"layer_scale{n}.lambda1"] for n in (1, 2))
            one, two = (one[:, None], two[:, None]) if end == "weight" else (one, two)
            parts = [own[f"attention.attention.{p}.{end}"] for p in ("query", "key", "value")]
            state |= {
                f"self_attn.in_proj_{end}": torch.cat(parts),
                f"self_attn.out_proj.{end}": one * own[f"attention.output.dense.{end}"],
                f"linear1.{end}": own[f"mlp.fc1.{end}"],
                f"linear2.{end}": two * own[f"mlp.fc2.{end}"],
                **{f"norm{n}.{end}": own[f"norm{n}.{end}"] for n in (1, 2)},
            }
        layer = nn.TransformerEncoderLayer(384, 6, 1536, 0, "gelu", 1e-6, True, True)
        layer.load_state_dict(state)
        x = layer.double()(x)
    expected = functional.layer_norm(x[:, 1:], [384]).mean(1) @ network.mixing_MF.double()
    torch.testing.assert_close(network(images)[1].double(), expected, atol=1e-3, rtol=1e-3)
