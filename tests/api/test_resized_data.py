"""Built-in data are resized for a user's GAN, as a folder of the same images is."""

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

import p2pgan
from p2pgan.config.toml import config_from
from p2pgan.data.datasets import load
from p2pgan.plan.images import shared_images
from tests.api.given import QUICK

pytestmark = pytest.mark.slow


def gan(channels, side):
    values = channels * side * side
    shaped = nn.Unflatten(1, (channels, side, side))
    generator = nn.Sequential(nn.Linear(6, values), nn.Tanh(), shaped)
    return generator, nn.Sequential(nn.Flatten(), nn.Linear(values, 1))


@pytest.mark.parametrize("shape", [(1, 12, 12), (3, 6, 6)])
def test_a_gan_of_another_shape_learns_the_images_that_a_folder_would_give(tmp_path, shape):
    run = p2pgan.simulate(model=gan(*shape[:2]), nodes=2, progress=False, **QUICK)
    assert run.sample(2).shape == (2, *shape)
    assert run.summary["scorer"] == "random"
    assert run.score(20)
    config = config_from(run.settings, at="run")
    ours = shared_images(config, shape, tmp_path).dataset.images[:40]
    for number, image in enumerate(load("digits", tmp_path).images[:40]):
        Image.fromarray(image[0]).save(tmp_path / f"{number}.png")
    of_folder = config_from(run.settings | {"dataset": f"folder:{tmp_path}"}, at="run")
    theirs = shared_images(of_folder, shape, tmp_path).dataset.images
    assert len(theirs) > 20
    assert {*map(np.ndarray.tobytes, theirs)} <= {*map(np.ndarray.tobytes, ours)}


class Painter(p2pgan.Task):
    def __init__(self):
        super().__init__()
        self.image = nn.Parameter(torch.zeros(1, 12, 12))
        self.register_buffer("ema", torch.zeros(1, 12, 12))
        self.sgd = torch.optim.SGD([self.image], 0.1)

    def step(self, batch):
        self.sgd.zero_grad()
        (loss := (self.image - batch[0]).square().sum()).backward()
        self.sgd.step()
        self.ema.lerp_(self.image.detach(), 0.5)
        return loss / 1000

    def sample(self, count):
        return (self.ema + 0.1 * torch.randn(count, 1, 12, 12)).clamp(-1, 1)


def test_a_task_gets_resized_data():
    run = p2pgan.simulate(model=Painter, nodes=2, progress=False, **QUICK)
    assert run.sample(2).shape == (2, 1, 12, 12)
