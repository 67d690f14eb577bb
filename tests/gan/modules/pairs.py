"""Pairs of modules as users write them, for images of 8 x 8 and latents of 6."""

import warnings

import torch
from torch import nn
from torch.nn import functional
from torch.nn.utils import parametrizations

from p2pgan.gan.modules.pair import pair_of
from p2pgan.user_code import Brought


def pair(value):
    return pair_of(Brought(value, "", "here"))


def generator(*middle):
    first, last = nn.Linear(6, 12), nn.Linear(12, 64)
    return nn.Sequential(first, nn.SiLU(), *middle, last, nn.Tanh(), nn.Unflatten(1, (1, 8, 8)))


def discriminator(*middle, outputs=1):
    return nn.Sequential(
        nn.Flatten(), nn.Linear(64, 12), nn.SiLU(), *middle, nn.Linear(12, outputs)
    )


def around(make):
    """Both networks with what `make` gives in their middle."""
    return lambda: (generator(make()), discriminator(make()))


class Function(nn.Module):
    def __init__(self, function):
        super().__init__()
        self.function = function

    def forward(self, x):
        return self.function(x)


class Odd(nn.Module):
    """A scalar, an unused parameter, two with one gradient, and buffers of all kinds."""

    def __init__(self):
        super().__init__()
        self.gain, self.unused = nn.Parameter(torch.tensor(0.7)), nn.Parameter(torch.ones(3))
        self.a, self.b = nn.Parameter(torch.randn(12)), nn.Parameter(torch.randn(12))
        self.register_buffer("order", torch.randperm(12))
        self.register_buffer("kept", torch.rand(12) > 0.2)
        self.register_buffer("mask", torch.tensor([-torch.inf] + [0.0] * 11))
        self.register_buffer("mean", torch.zeros(12), persistent=False)

    def forward(self, x):
        self.mean = 0.9 * self.mean + 0.1 * x.detach().mean(0)
        x = (x - self.mean)[:, self.order] * self.kept * self.gain + (self.a + self.b)
        return x + (x + self.mask).softmax(1)


class Recurrent(nn.Module):
    def __init__(self):
        super().__init__()
        self.cell = nn.LSTM(4, 4, batch_first=True)

    def forward(self, x):
        return self.cell(x.view(-1, 3, 4))[0].flatten(1)


class Normalised(nn.Linear):
    def forward(self, x):
        return functional.linear(x, self.weight / self.weight.view(-1).norm(), self.bias)


def tied():
    one, other = nn.Linear(12, 12), nn.Linear(12, 12)
    other.weight = one.weight
    return nn.Sequential(one, nn.Tanh(), other, nn.Tanh(), one)


def weight_norm():
    with warnings.catch_warnings(action="ignore"):
        return nn.utils.weight_norm(nn.Linear(12, 12))


def attention():
    layer = nn.TransformerEncoderLayer(4, 2, 8, dropout=0.0, batch_first=True, bias=False)
    return nn.Sequential(nn.Unflatten(1, (3, 4)), layer, nn.Flatten())


def dcgan():
    made = nn.Sequential(
        *(nn.ConvTranspose2d(6, 4, 4, bias=False), nn.BatchNorm2d(4), nn.ReLU(True)),
        *(nn.ConvTranspose2d(4, 1, 4, 2, 1), nn.Tanh()),
    )
    judged = nn.Sequential(
        *(nn.Conv2d(1, 4, 4, 2, 1, bias=False), nn.BatchNorm2d(4), nn.LeakyReLU(0.2, True)),
        *(nn.Conv2d(4, 1, 4), nn.Sigmoid()),
    )
    return made, judged


class Labelled(nn.Module):
    def __init__(self):
        super().__init__()
        self.codes, self.layers = nn.Embedding(10, 2), generator()

    def forward(self, z, labels):
        return self.layers(torch.cat([z, self.codes(labels)], 1))


class TwoHeads(nn.Module):
    def __init__(self):
        super().__init__()
        self.layers = discriminator(nn.Sigmoid(), outputs=11)

    def forward(self, x):
        y = self.layers(x)
        return functional.sigmoid(y[:, :1]).view(-1), y[:, 1:].softmax(1)


class Perceptron(nn.Module):
    def __init__(self):
        super().__init__()
        self.last, self.first, self.shape = nn.Linear(12, 64), nn.Linear(6, 12), (1, 8, 8)

    def forward(self, z):
        pixels = torch.tanh(self.last(functional.leaky_relu(self.first(z), 0.1)))
        return pixels.view(pixels.size(0), *self.shape)


def perceptron():
    judged = (nn.Flatten(), nn.Linear(64, 12), nn.ReLU(True), nn.Linear(12, 1), nn.Sigmoid())
    return nn.Sequential(Perceptron()), nn.Sequential(*judged)


PAIRS = {
    "perceptron": perceptron,
    "plain": around(nn.Identity),
    "batch norm": around(lambda: nn.BatchNorm1d(12)),
    "batch norm that counts": around(lambda: nn.BatchNorm1d(12, momentum=None)),
    "batch norm in eval": around(lambda: nn.BatchNorm1d(12).eval()),
    "spectral norm": around(lambda: parametrizations.spectral_norm(nn.Linear(12, 12))),
    "spectral norm by hook": around(lambda: nn.utils.spectral_norm(nn.Linear(12, 12))),
    "weight norm": around(weight_norm),
    "view of a weight": around(lambda: Normalised(12, 12)),
    "tied": around(tied),
    "frozen": around(lambda: nn.Linear(12, 12).requires_grad_(False)),
    "odd": around(Odd),
    "recurrent": around(Recurrent),
    "attention": around(attention),
    "branch on values": around(lambda: Function(lambda x: x * 2 if x[0, 0] > -9 else x)),
    "batch statistics": around(lambda: Function(lambda x: x + x.std(0))),
    "no parameters": lambda: (generator(), Function(lambda x: x.square().mean((1, 2, 3)))),
    "in place": lambda: (nn.Sequential(nn.LeakyReLU(0.5, True), generator()), discriminator()),
    "dcgan": dcgan,
    "channels last": lambda: [m.to(memory_format=torch.channels_last) for m in dcgan()],
}
