"""The lengths of the optimizer's steps."""

from types import SimpleNamespace

import pytest
import torch

from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.images.joint.descent import Decay, Descent
from p2pgan.images.joint.lanes import Lanes


@pytest.mark.parametrize(("steps", "haste"), [(32, 3), (64, 2), (128, 1), (1000, 1)])
def test_only_the_prior_hastens_and_only_at_the_start(steps, haste):
    slot = SimpleNamespace(size=6, shape=(2, 3))
    entries = [SimpleNamespace(slot=slot, names=[name]) for name in ("style", "prior_in")]
    descent, tensors = Descent(entries, torch.device("cpu")), [*torch.zeros(2, 2, 3)]
    descent.steps = steps - 1
    descent.step(tensors, [*torch.ones(2, 2, 3)], 0.01, Lanes(1, None))
    means = [float(one.mean()) for one in tensors]
    assert means == pytest.approx([-0.01, -0.01 * haste], rel=0.01)


def descent_of(*names):
    slot = SimpleNamespace(size=6, shape=(2, 3))
    entries = [SimpleNamespace(slot=slot, names=[f"weights.{name}"]) for name in names]
    return Descent(entries, torch.device("cpu")), torch.ones(len(names), 2, 3)


@pytest.mark.parametrize("width", [1, 2])
def test_each_kind_of_tensor_takes_the_first_step_of_its_own_optimizer(width):
    descent, tensors = descent_of("style", "style_bias", "prior_center", "sketch")
    descent.step([*tensors], [*torch.full((4, 2, 3), 3.0)], 0.16, Lanes(width, None))
    wanted = [-0.16 / 16, -0.16 / 2, -0.1 * 3, -0.1 * 0.1]
    assert (tensors - 1).mean((1, 2)).tolist() == pytest.approx(wanted, rel=1e-3)


def test_the_change_is_the_last_step_alone_times_the_factor_of_its_tensor():
    descent, tensors = descent_of("style_bias", "pose_bias")
    factor = {"style_bias": 1, "pose_bias": 0.25}.get
    for _ in range(2):
        descent.step([*tensors], [*torch.ones(2, 2, 3)], 0.2, Lanes(1, None), factor)
    assert descent.change_P.tolist() == pytest.approx([-0.1] * 6 + [-0.025] * 6)
    assert tensors.mean((1, 2)).tolist() == pytest.approx([0.8, 0.95])
    descent.add([*tensors], -2 * descent.change_P)
    torch.testing.assert_close(tensors, torch.ones(2, 2, 3))


def test_a_restored_optimizer_takes_the_same_next_steps():
    (one, tensors), (other, _) = (descent_of("style", "style_bias") for _ in range(2))
    gradients = torch.randn(4, 2, 2, 3, generator=torch.Generator().manual_seed(0))
    for gradient in gradients[:2]:
        one.step([*tensors], [*gradient], 0.1, Lanes(1, None))
    restored(other, unpacked(packed(one), torch.device("cpu")))
    for gradient in gradients[2:]:
        for descent in (one, other):
            descent.step([*tensors], [*gradient], 0.1, Lanes(1, None))
        assert one.change_P.equal(other.change_P)


@pytest.mark.parametrize(("is_warming_up", "left"), [(True, 0.9**20), (False, 1)])
def test_the_weights_of_the_noise_only_fade_and_only_in_the_warm_up(is_warming_up, left):
    slot = SimpleNamespace(size=140, shape=(70, 2))
    descent = Descent([SimpleNamespace(slot=slot, names=["style"])], torch.device("cpu"))
    style = torch.ones(slot.shape)
    for gradient in torch.randn(20, *slot.shape, generator=torch.Generator().manual_seed(0)):
        descent.step([style], [gradient], 0.002, Lanes(1, None), decay=Decay(0, is_warming_up))
    assert style[:64].flatten().tolist() == pytest.approx([left] * 128, rel=1e-5)
    assert 0.002 < (style[64:] - 1).abs().mean() < 0.1


@pytest.mark.parametrize(("rate", "softness", "lost"), [(0.002, 1, 0.01), (0.001, 0.2, 0.001)])
def test_the_biases_of_places_decay_with_the_rate_and_the_softness(rate, softness, lost):
    descent, tensors = descent_of("place0_bias", "up0_bias")
    descent.step([*tensors], [*0 * tensors], rate, Lanes(1, None), decay=Decay(softness, False))
    assert tensors.mean((1, 2)).tolist() == pytest.approx([1 - lost, 1])
