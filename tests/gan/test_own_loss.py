"""A user's loss trains as the built-in one that it copies."""

import doctest

import pytest
import torch

import p2pgan
from p2pgan.gan import own_loss
from p2pgan.results.saved import Run

BRIEF = {"nodes": 3, "iterations": 3, "score": {"samples": 20}, "progress": False}


def penalty(discriminator, real, fake, uniform):
    between = uniform * real + (1 - uniform) * fake
    (slope,) = torch.autograd.grad(discriminator(between).sum(), between, create_graph=True)
    return (slope.flatten(1).norm(dim=1) - 1) ** 2


def test_the_examples():
    failed, tried = doctest.testmod(own_loss)
    assert tried > failed == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [{}, {"clock": "virtual"}, {"algorithm": "md-gan"}, {"algorithm": "gossip-feedback"}],
)
def test_wgan_gp_written_by_a_user_is_wgan_gp(settings):
    def trained(loss):
        run = p2pgan.simulate(train={"loss": loss}, **BRIEF, **settings)
        return Run.open(run.path).checkpoint(run.nodes[0]).generator

    mine = p2pgan.Loss(real=torch.neg, fake=lambda a: a, generator=torch.neg, penalty=penalty)
    torch.testing.assert_close(trained(mine), trained("wgan-gp"))


@pytest.mark.slow
def test_a_worker_process_tells_the_users_line(monkeypatch):
    monkeypatch.setattr("p2pgan.sim.parallel.workers.workers", lambda *_: 2)
    wrong = p2pgan.Loss(
        real=torch.neg, fake=torch.neg, generator=torch.neg, penalty=lambda *_: 1 / 0
    )
    with pytest.raises(p2pgan.ConfigError, match=r"ZeroDivisionError.*test_own_loss.py:\d+$"):
        p2pgan.simulate(train={"loss": wrong}, **BRIEF)
