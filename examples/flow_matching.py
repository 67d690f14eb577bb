"""Two nodes train a small flow-matching model of digits (Lipman et al. 2023).

The network predicts the clean image, from which the velocity follows; a small network learns that
faster than the velocity itself. Its samples are images, so the run has an FID and sample sheets.
"""

import torch
from torch import nn

import p2pgan

STEPS = 16


class Flow(p2pgan.Task):
    batch_size = 128

    def __init__(self):
        super().__init__()
        self.net = nn.Sequential(
            nn.Linear(65, 128), nn.ReLU(), nn.Linear(128, 128), nn.ReLU(), nn.Linear(128, 64)
        )
        self.adam = torch.optim.AdamW(self.net.parameters(), 4e-3)
        self.schedule = torch.optim.lr_scheduler.ExponentialLR(self.adam, 0.997)

    def clean(self, points, times):
        return self.net(torch.cat([points, times], 1))

    def step(self, batch):
        images, _ = batch
        ends = images.flatten(1)
        starts, times = torch.randn_like(ends), torch.rand_like(ends[:, :1])
        loss = (self.clean(starts.lerp(ends, times), times) - ends).square().mean()
        self.adam.zero_grad()
        loss.backward()
        self.adam.step()
        self.schedule.step()
        return loss

    def sample(self, count):
        points = torch.randn(count, 64, device=self.net[0].weight.device)
        for step in range(STEPS):
            times = torch.full_like(points[:, :1], step / STEPS)
            points = points + (self.clean(points, times) - points) / (STEPS - step)
        return points.view(count, 1, 8, 8)


if __name__ == "__main__":
    run = p2pgan.simulate(model=Flow, dataset="digits", nodes=2, iterations=600, exchange_every=10)
    print(f"FID {run.scores[-1]['fid']:.0f}; samples of {tuple(run.sample(16).shape)}")
