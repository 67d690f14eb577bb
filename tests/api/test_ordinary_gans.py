"""The forms that published GANs have, given as two modules."""

import copy
import warnings

import pytest
import torch
from torch import nn
from torch.nn.functional import one_hot, softplus

import p2pgan
from p2pgan.errors import CheckpointError
from p2pgan.gan.modules.pair import _Reading
from p2pgan.plan.own_code.digest import code_text
from p2pgan.plan.prepare import prepare
from p2pgan.user_code import Brought

pytestmark = pytest.mark.slow

QUICK = {
    "nodes": 2,
    "iterations": 4,
    "batch_size": 10,
    "progress": False,
    "score": {"samples": 8, "times": 1},
}


def maker(*last):
    return nn.Sequential(
        nn.Linear(8, 16), nn.ReLU(), nn.Linear(16, 64), *last, nn.Unflatten(1, (1, 8, 8))
    )


def judge():
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 1))


class Wrapped(nn.Module):
    def __init__(self, body, around):
        super().__init__()
        self.body, self.around = body, around

    def forward(self, x):
        return self.around(self.body, x)


class Labelled(nn.Module):
    def __init__(self, inputs, outputs, *last, is_one_hot=False):
        super().__init__()
        self.code = nn.Identity() if is_one_hot else nn.Embedding(10, 10)
        self.body = nn.Sequential(
            nn.Linear(inputs + 10, 12), nn.BatchNorm1d(12), nn.ELU(), nn.Linear(12, outputs), *last
        )

    def forward(self, x, labels):
        return self.body(torch.cat([x.flatten(1), self.code(labels)], 1))


@pytest.mark.parametrize("is_one_hot", [False, True])
def test_the_plain_conditional_gan_trains_as_its_loop_does(is_one_hot):
    g, d = (
        Labelled(6, 64, nn.Tanh(), is_one_hot=is_one_hot),
        Labelled(64, 1, nn.Sigmoid(), is_one_hot=is_one_hot),
    )
    settings = QUICK | {
        "nodes": 1,
        "iterations": 20,
        "train": {"optimizer": "sgd", "learning_rate": 0.05},
    }
    run = p2pgan.simulate(
        model=p2pgan.Model(g, d, classes=10, latent=6), algorithm="standalone", **settings
    )
    plan = prepare(run._saved.config, run._saved.directory.path)
    real, latents = plan.batches(["0"])([0], 20), plan.latents(["0"]).draws([0], 40, 10)
    sgds = [torch.optim.SGD(one.parameters(), 0.05) for one in (d, g)]
    code = (lambda labels: one_hot(labels, 10).float()) if is_one_hot else torch.clone
    for batch in real:
        for sgd, drawn in zip(sgds, latents, strict=False):
            asked = code(drawn.labels_NB[0])
            fake = g(drawn.z_NBZ[0, :, :6].clone(), asked)
            if sgd is sgds[0]:
                loss = softplus(-d(batch.images[0], code(batch.labels_NB[0])).logit()).mean()
                loss = loss + softplus(d(fake.detach(), asked).logit()).mean()
            else:
                loss = softplus(-d(fake, asked).logit()).mean()
            sgd.zero_grad(), loss.backward(), sgd.step()
    for ours, theirs in ((run.generator(), g), (run.discriminator(), d)):
        for name, tensor in ours.state_dict().items():
            if "num_batches" not in name:
                torch.testing.assert_close(tensor, theirs.state_dict()[name], atol=1e-5, rtol=0)


def halved(body, x):
    with torch.autocast("cpu", torch.bfloat16):
        return body(x)


FORMS = {
    "a dictionary": lambda: (
        maker(nn.Tanh()),
        Wrapped(judge(), lambda f, x: {"logit": f(x), "more": None, "all": [x]}),
    ),
    "features first": lambda: (
        maker(nn.Tanh()),
        Wrapped(judge(), lambda f, x: (x.flatten(1), f(x))),
    ),
    "scales with features": lambda: (
        maker(nn.Tanh()),
        Wrapped(nn.Conv2d(1, 1, 3), lambda f, x: [[x, f(x)], [x, f(x[..., ::2, ::2])]]),
    ),
    "patches": lambda: (maker(nn.Tanh()), nn.Conv2d(1, 1, 3)),
    "scales": lambda: (
        maker(nn.Tanh()),
        Wrapped(nn.Conv2d(1, 1, 3), lambda f, x: [f(x), f(x[..., ::2, ::2])]),
    ),
    "features": lambda: (maker(nn.Tanh()), Wrapped(judge(), lambda f, x: (f(x), x.flatten(1)))),
    "extra output": lambda: (Wrapped(maker(nn.Tanh()), lambda f, z: (f(z), z)), judge()),
    "autocast": lambda: (Wrapped(maker(nn.Tanh()), halved), Wrapped(judge(), halved)),
    "no bounds": lambda: (Wrapped(maker(), lambda f, z: 9 * f(z)), judge()),
    "range": lambda: p2pgan.Model(
        Wrapped(maker(nn.Tanh()), lambda f, z: 2 + 2 * f(z)), judge(), range=(0, 4)
    ),
    "packs": lambda: p2pgan.Model(
        maker(nn.Tanh()),
        Wrapped(
            nn.Linear(320, 1), lambda f, x: f(x.reshape(len(x) // 5, 320)).repeat_interleave(5, 0)
        ),
        batch_size=10,
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_an_ordinary_form_trains_and_its_samples_keep_their_range(form):
    made = FORMS[form]()
    run, first = p2pgan.simulate(model=made, **QUICK), getattr(made, "generator", None) or made[0]
    assert not next(run.generator().parameters()).equal(next(first.parameters()))
    assert -1 <= run.sample(20).min() < 0 < run.sample(20).max() <= 1


def test_series_are_trained_on_as_they_are_and_their_run_opens_again(tmp_path):
    pair = nn.Sequential(nn.Linear(8, 64), nn.Unflatten(1, (2, 32))), judge()
    with pytest.warns(UserWarning, match="trained on as they are"):
        p2pgan.simulate(model=pair, data=5 * torch.randn(99, 2, 32), out=tmp_path / "run", **QUICK)
    run = p2pgan.open(tmp_path / "run", model=pair)
    assert run.sample(3).shape == (3, 2, 32)
    assert run.discriminator()(run.generator()(torch.randn(3, 8))).shape == (3, 1)
    rows = p2pgan.simulate(
        model=p2pgan.Model(nn.Linear(3, 7), nn.Linear(7, 1), images=False),
        data=torch.randn(99, 7),
        **QUICK,
    )
    assert rows.sample(2).shape == (2, 7)


def test_frozen_weights_do_not_travel_and_a_run_that_sent_them_still_opens(tmp_path):
    def learner():
        frozen = nn.Linear(64, 1000).requires_grad_(False)
        return p2pgan.Learner(nn.Sequential(frozen, nn.AdaptiveAvgPool1d(4), nn.Linear(4, 10)))

    own = learner()
    old = _Reading(Brought(own, "", "test"), code_text, (8, -1.0), sends_frozen=True).register()
    sizes = []
    for out, model in (("new", own), ("old", old)):
        sizes.append(
            p2pgan.simulate(model=model, out=tmp_path / out, **QUICK)._saved.model.generator.size
        )
        assert (
            p2pgan.open(tmp_path / out, model=own).network()[0].weight.equal(own.module[0].weight)
        )
    assert sizes == [50, 65_050]
    with pytest.raises(CheckpointError, match="frozen weights"):
        p2pgan.open(tmp_path / "new", model=learner())


def test_hooks_and_an_overridden_train_hold():
    class Resting(Wrapped):
        def train(self, mode=True):
            return super().train(False) if mode else super().train(mode)

    g, d = maker(nn.Tanh()), nn.Sequential(Resting(nn.BatchNorm2d(1), lambda f, x: f(x)), judge())
    g[0].weight.register_hook(torch.zeros_like)
    run = p2pgan.simulate(model=(g, d), **QUICK)
    torch.testing.assert_close(run.generator()[0].weight, g[0].weight)
    assert not run.generator()[2].weight.equal(g[2].weight)
    assert not run.discriminator()[0].body.running_mean.any()


def test_what_would_differ_from_the_authors_loop_is_warned_of():
    class Shaken(torch.utils.data.Dataset):
        def __len__(self):
            return 40

        def __getitem__(self, place):
            return torch.rand(1, 8, 8)

    g = Wrapped(maker(nn.Tanh()), lambda f, z: f(z))
    g.unused = nn.Embedding(10, 8)
    with warnings.catch_warnings(record=True, action="always") as heard:
        p2pgan.simulate(model=(copy.deepcopy(g), judge()), data=Shaken(), **QUICK)
    told = " ".join(str(one.message) for one in heard)
    assert "`unused.weight` of the generator" in told
    assert "random transforms of data are drawn once" in told


def test_a_built_in_discriminator_is_a_module():
    run = p2pgan.simulate(**QUICK)
    assert run.discriminator()(run.sample(3)).shape == (3, 11)
