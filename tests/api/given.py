"""What a user brings to the library."""

import numpy as np
import torch
from torch import nn

import p2pgan

QUICK = {"iterations": 4, "exchange_every": 2, "batch_size": 4, "score": {"samples": 20}}


def pixels(count=60, shape=(1, 8, 8), seed=0):
    return np.random.default_rng(seed).integers(0, 256, (count, *shape), dtype=np.uint8)


def pair():
    generator = nn.Sequential(nn.Linear(6, 64), nn.Tanh())
    return generator, nn.Sequential(nn.Dropout(0.1), nn.Linear(64, 1))


class Labelled(nn.Module):
    def __init__(self, classes):
        super().__init__()
        self.layer, self.codes = nn.Linear(6, 64), nn.Embedding(classes, 64)

    def forward(self, latents, labels):
        return torch.tanh(self.layer(latents) + self.codes(labels))


def labelled(classes):
    return p2pgan.Model(Labelled(classes), nn.Linear(64, 1 + classes), latent=6, classes=classes)
