"""Rules of judging together, against the gradient of the joint loss as autograd has it."""

import numpy as np
import pytest
import torch
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.config.training import JudgesConfig
from p2pgan.gan.judges import Asking, AskingBlock, Opinion, Turns, rule_of, together
from p2pgan.gan.latents import Latents
from p2pgan.gan.losses import LOSSES, loss
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Batch, Feed, Game
from tests.gan.pairs import DIGITS

RULES = ("mean", "odds", "forgiver-first", "forgiving")
WEIGHTS_J = torch.tensor([1.0, 5.0, 2.0, 0.5], dtype=torch.float64)
LAMBDA = 3.0


def joint_D(rule, logits_JB, weights_J):
    """What all say together, as the papers write it: with probabilities, and no logarithm."""
    real_JB, shares_J1 = torch.sigmoid(logits_JB), (weights_J / weights_J.sum())[:, None]
    if rule == "odds":
        odds_B = (shares_J1 * real_JB / (1 - real_JB)).sum(0)
        return odds_B / (1 + odds_B)
    if rule == "forgiver-first":
        return real_JB.max(0).values
    powers_JB = weights_J[:, None] * torch.exp(LAMBDA * real_JB)
    return (powers_JB / powers_JB.sum(0) * real_JB).sum(0)


def joint_loss(rule, name, logits_JB, weights_J):
    """The sum over the images of the generator's loss."""
    curve = loss(name).fooling
    if rule == "mean":
        return (weights_J @ curve.value(logits_JB)).sum() / weights_J.sum()
    return curve.value(torch.logit(joint_D(rule, logits_JB, weights_J))).sum()


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("name", LOSSES)
@pytest.mark.thinned
def test_coefficients_are_the_joint_losss_derivative(rule, name):
    rng = torch.Generator().manual_seed(1)
    logits_JB = 2 * torch.randn(4, 7, generator=rng, dtype=torch.float64)
    logits_JB.requires_grad_()
    (wanted,) = torch.autograd.grad(joint_loss(rule, name, logits_JB, WEIGHTS_J), logits_JB)
    config = JudgesConfig(rule=rule, sharpness=LAMBDA)
    with torch.inference_mode():
        got = rule_of(config)(logits_JB.detach(), WEIGHTS_J[:, None], loss(name).fooling)
    torch.testing.assert_close(got, wanted, rtol=1e-9, atol=1e-12)


def test_the_gradient_in_the_images_is_that_of_the_joint_loss():
    """Of linear discriminators, whose answers are sent one by one."""
    rng = torch.Generator().manual_seed(2)
    weights = torch.randn(4, 1, 1, 2, 3, generator=rng, dtype=torch.float64)
    images = torch.randn(5, 1, 2, 3, generator=rng, dtype=torch.float64).requires_grad_()
    logits_JB = (weights * images).sum((2, 3, 4))
    total = joint_loss("odds", "nonsaturating", logits_JB, WEIGHTS_J) / 5
    (wanted,) = torch.autograd.grad(total, images, retain_graph=True)
    opinions = [
        Opinion(torch.autograd.grad(own_B.mean(), images, retain_graph=True)[0], own_B.detach())
        for own_B in logits_JB
    ]
    rule = rule_of(JudgesConfig(rule="odds"))
    got = together(opinions, WEIGHTS_J, rule, loss("nonsaturating").fooling)
    torch.testing.assert_close(got, wanted)


def everywhere(check):
    """The check of every rule, on any logits that float32 discriminators may give."""
    logits = st.lists(st.floats(-200, 200, width=32), min_size=1, max_size=6)
    return given(st.sampled_from(RULES), logits.map(torch.tensor))(check)


@everywhere
def test_equal_discriminators_are_one(rule, logits_B):
    """Their coefficients add up to the loss's own derivative, which is the centralised gradient."""
    fooling = loss("nonsaturating").fooling
    logits_JB = logits_B.expand(4, -1)
    got = rule_of(JudgesConfig(rule=rule))(logits_JB, WEIGHTS_J.float()[:, None], fooling)
    torch.testing.assert_close(got.sum(0), fooling.slope(logits_B), rtol=1e-4, atol=1e-6)


@everywhere
def test_extreme_logits_give_numbers(rule, logits_J):
    """One image, and a discriminator whose weight is 0, which nobody hears."""
    weights_J = torch.ones(len(logits_J) + 1)
    weights_J[0] = 0
    logits_J1 = torch.cat([torch.tensor([50.0]), logits_J])[:, None]
    config = JudgesConfig(rule=rule)
    got = rule_of(config)(logits_J1, weights_J[:, None], loss("nonsaturating").fooling)
    assert got.isfinite().all()
    assert got[0] == 0
    alone = rule_of(config)(logits_J1[1:], weights_J[1:, None], loss("nonsaturating").fooling)
    torch.testing.assert_close(got[1:], alone)


def test_one_expert_is_enough():
    """Of ten that know a class each, one finds it real; the mean hears the other nine."""
    logits_J1 = torch.tensor([4.0] + 9 * [-6.0])[:, None]
    weights = torch.ones(10, 1)
    fooling = loss("nonsaturating").fooling
    slopes = {rule: rule_of(JudgesConfig(rule=rule))(logits_J1, weights, fooling) for rule in RULES}
    assert slopes["mean"][1:].sum() < -0.8
    for rule in ("odds", "forgiver-first"):
        assert slopes[rule][0] / slopes[rule].sum() > 0.99


N, B = 3, 6
JUDGES_TN = torch.tensor([[0, 1, 2], [1, 2, 0]])
WEIGHTS_TN = torch.tensor([[1.0, 2.0, 3.0], [0.5, 4.0, 0.0]], dtype=torch.float64)


def rows(seed, net):
    """Networks of all nodes, and room for Adam's moments."""
    network = DIGITS.networks[net]  # type: ignore[index]
    rng = np.random.default_rng(seed)
    vectors_NP = torch.stack([network.initial_vector(rng, "he").double() for _ in range(N)])
    return torch.cat([vectors_NP, torch.zeros(N, 2 * network.size, dtype=torch.float64)], 1)


def feed(z_NBZ, real):
    labels_NB = torch.zeros(N, B, dtype=torch.int64)
    looks = iter(())
    return Feed(iter([Batch(real, labels_NB)]), iter([Latents(z_NBZ, labels_NB)]), looks)


@pytest.mark.parametrize("rule", ["mean", "odds"])
def test_each_generator_learns_from_those_that_it_asks(rule):
    """Without a decay, Adam's first moment is the gradient itself."""
    rng = torch.Generator().manual_seed(0)
    z_NBZ = torch.randn(N, B, DIGITS.latent, generator=rng, dtype=torch.float64)
    real = torch.randn(N, B, *DIGITS.image_shape, generator=rng, dtype=torch.float64)
    matrices = {net: rows(seed, net) for seed, net in enumerate("GD")}
    before = {net: matrix.clone() for net, matrix in matrices.items()}
    players = [
        Player(DIGITS.networks[net], matrices[net], Adam(1e-3, 0.0, 0.999)) for net in ("G", "D")
    ]
    asking = Asking(lambda: Turns(JUDGES_TN, WEIGHTS_TN), rule_of(JudgesConfig(rule=rule)))
    block = AskingBlock(asking, Game(loss("nonsaturating"), 10.0, 1, False), *players)
    with torch.inference_mode(), block.loaded():
        (step,), own = block.iterate(feed(z_NBZ, real))

    generator, critic = DIGITS.generator, DIGITS.discriminator
    size, fooling = generator.size, loss("nonsaturating").fooling
    images = []
    for node in range(N):
        vector_1P = before["G"][node : node + 1, :size].clone().requires_grad_()
        made = generator.apply(generator.views(vector_1P), z_NBZ[node : node + 1], training=True)
        images.append(made[0].detach())
        logits_TB = torch.stack(
            [
                critic.apply(
                    critic.views(before["D"][judge : judge + 1, : critic.size]), made, training=True
                )[0, :, 0]
                for judge in JUDGES_TN[:, node].tolist()
            ]
        )
        torch.testing.assert_close(own.logits[node, :, 0], logits_TB[0].detach())
        shares_T1 = (WEIGHTS_TN[:, node] / WEIGHTS_TN[:, node].sum())[:, None]
        if rule == "mean":
            joint = (shares_T1 * fooling.value(logits_TB)).sum(0).mean()
        else:
            joint = fooling.value((shares_T1 * logits_TB.exp()).sum(0).log()).mean()
        (wanted_1P,) = torch.autograd.grad(joint, vector_1P)
        torch.testing.assert_close(matrices["G"][node, size : 2 * size], wanted_1P[0])

    # Node 0 asks 1, 1 asks 2 and 2 asks 0: half of what each learns from is the asker's.
    for judge, asker in enumerate([2, 0, 1]):
        shown = torch.stack([images[judge], images[asker]])[torch.arange(B) % 2, torch.arange(B)]
        views = critic.views(before["D"][judge : judge + 1, : critic.size])
        wanted = critic.apply(views, shown[None], training=True)
        torch.testing.assert_close(step.fake.logits[judge], wanted[0])
