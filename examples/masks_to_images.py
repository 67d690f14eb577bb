"""Three sites learn to turn masks into images, each with a patch discriminator that stays local.

The masks here are thresholded digits. The loss is that of pix2pix (Isola et al. 2017).
"""

import itertools

import torch
from torch import nn
from torch.nn.functional import l1_loss, softplus
from torch.utils.data import TensorDataset

import p2pgan


def convolutions(*widths, stride=1):
    layers = []
    for inputs, outputs in itertools.pairwise(widths):
        layers += [nn.Conv2d(inputs, outputs, 3, stride, 1), nn.LeakyReLU(0.2)]
        stride = 1
    return nn.Sequential(*layers[:-1])


class Translation(p2pgan.Task):
    local = ("critic",)

    def __init__(self):
        super().__init__()
        self.painter = nn.Sequential(convolutions(1, 24, 24, 1), nn.Tanh())
        self.critic = convolutions(2, 24, 24, 1, stride=2)
        self.painter_adam = torch.optim.Adam(self.painter.parameters(), 2e-3, (0.5, 0.999))
        self.critic_adam = torch.optim.Adam(self.critic.parameters(), 2e-3, (0.5, 0.999))

    def judged(self, masks, images):
        return self.critic(torch.cat([masks, images], 1))

    def step(self, batch):
        masks, real = batch
        painted = self.painter(masks)
        loss_d = softplus(-self.judged(masks, real)) + softplus(
            self.judged(masks, painted.detach())
        )
        self.critic_adam.zero_grad()
        loss_d.mean().backward()
        self.critic_adam.step()
        loss_g = softplus(-self.judged(masks, painted)).mean() + 20 * l1_loss(painted, real)
        self.painter_adam.zero_grad()
        loss_g.backward()
        self.painter_adam.step()
        return {"loss_d": loss_d.mean(), "loss_g": loss_g}

    def evaluate(self, batch):
        masks, real = batch
        return {"loss": l1_loss(self.painter(masks), real), "mask_alone": l1_loss(masks, real)}


if __name__ == "__main__":
    images, labels, _, _ = p2pgan.dataset("digits")
    masks = (images > 0) * 2.0 - 1
    sites = [TensorDataset(masks[labels % 3 == n], images[labels % 3 == n]) for n in range(3)]
    run = p2pgan.simulate(model=Translation, data=sites, iterations=100, exchange_every=10)
    print("mean error of a pixel:", run.scores[-1]["metrics"])
    print("painted:", tuple(run.task().painter(masks[:4]).shape))
