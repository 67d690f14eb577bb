"""The task that `bf7adb4f` trained for 4 iterations, to write the run in `bf7adb4f-task.tar.xz`."""

import torch
from torch import nn

import p2pgan


class Stored(p2pgan.Task):
    local, batch_size = ("head",), 8

    def __init__(self):
        super().__init__()
        self.net, self.layers, self.head = nn.Linear(64, 2), [nn.Linear(2, 2)], nn.Linear(2, 1)
        self.adam = torch.optim.Adam([*self.parameters(), *self.layers[0].parameters()], 0.01)
        self.losses, self.rng = {"all": []}, torch.Generator().manual_seed(1)

    def step(self, batch):
        noise = torch.randn(8, 2, generator=self.rng)
        loss = self.head(self.layers[0](self.net(batch[0].flatten(1)) + noise)).square().mean()
        self.adam.zero_grad()
        loss.backward()
        self.adam.step()
        self.losses["all"].append(loss.item())
        return loss
