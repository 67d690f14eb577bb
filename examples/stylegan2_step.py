"""StyleGAN2's step (Karras et al., 2020) as a `Task`, compared by gossip and FL-GAN.

python examples/stylegan2_step.py
"""

from copy import deepcopy

import torch
from torch import Tensor, autograd, nn
from torch.nn.functional import softplus

import p2pgan


def mlp(inputs: int, outputs: int, *last: nn.Module) -> nn.Module:
    return nn.Sequential(nn.Linear(inputs, 128), nn.LeakyReLU(0.2), nn.Linear(128, outputs), *last)


class Style(p2pgan.Task):
    def __init__(self) -> None:
        super().__init__()
        self.g = nn.Sequential(mlp(32, 32), mlp(32, 144, nn.Tanh(), nn.Unflatten(1, (1, 12, 12))))
        self.d, self.steps, self.length = nn.Sequential(nn.Flatten(), mlp(144, 1)), 0, 0.0
        self.ema = deepcopy(self.g)  # not in `local`, since FL-GAN's coordinator needs it too
        self.adams = [torch.optim.Adam(x.parameters(), 2e-3, (0.0, 0.99)) for x in (self.d, self.g)]

    def step(self, batch: tuple[Tensor, Tensor]) -> dict[str, Tensor]:
        real, self.steps = batch[0].requires_grad_(), self.steps + 1
        fake = self.g[1](styles := self.g[0](torch.randn(len(real), 32)))
        loss_d = (softplus(-self.d(real)) + softplus(self.d(fake.detach()))).mean()
        if self.steps % 16 == 0:  # lazy R1
            (slope,) = autograd.grad(self.d(real).sum(), real, create_graph=True)
            loss_d += 16 * 0.05 * slope.square().sum() / len(real)
        self.descend(0, loss_d)
        loss_g = softplus(-self.d(fake)).mean()
        if self.steps % 4 == 0:  # lazy path length
            (slope,) = autograd.grad(fake, styles, torch.randn_like(fake) / 12, create_graph=True)
            self.length += 0.01 * (slope.norm(dim=1).mean().item() - self.length)
            loss_g += 4 * 2 * (slope.norm(dim=1) - self.length).square().mean()
        self.descend(1, loss_g)
        for mean, now in zip(self.ema.parameters(), self.g.parameters(), strict=True):
            mean.data.lerp_(now.data, 0.02)
        return {"g": loss_g, "d": loss_d}

    def descend(self, which: int, loss: Tensor) -> None:
        self.adams[which].zero_grad()
        torch.autograd.backward(loss)
        self.adams[which].step()

    def sample(self, count: int) -> Tensor:
        return torch.as_tensor(self.ema(torch.randn(count, 32)))


if __name__ == "__main__":
    print(p2pgan.compare(model=Style, algorithms=["gossip", "fl-gan"], nodes=4, out="runs/style"))
