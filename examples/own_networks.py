"""Networks of your own: a small DCGAN for the digits, trained by four nodes that gossip.

python examples/own_networks.py
p2pgan simulate --model examples/own_networks.py:dcgan
"""

import torch
from torch import nn

import p2pgan


def dcgan() -> p2pgan.Model:
    generator = nn.Sequential(
        nn.ConvTranspose2d(16, 32, 4, bias=False),
        nn.BatchNorm2d(32),
        nn.ReLU(),
        nn.ConvTranspose2d(32, 1, 4, 2, 1),
        nn.Tanh(),
    )
    discriminator = nn.Sequential(
        nn.Conv2d(1, 32, 4, 2, 1), nn.LeakyReLU(0.2), nn.Conv2d(32, 1, 4), nn.Sigmoid()
    )
    return p2pgan.Model(generator, discriminator, learning_rate=4e-3)


if __name__ == "__main__":
    run = p2pgan.simulate(nodes=4, model=dcgan, iterations=400)
    trained = run.generator("0")
    print(run, trained(torch.randn(8, 16, 1, 1)).shape, sep="\n")
