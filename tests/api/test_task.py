"""A user's own training step, against the same step in a plain loop."""

import collections
import itertools
import random
import tempfile
import types

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.functional import cross_entropy, l1_loss, mse_loss, one_hot, softplus
from torch.utils.data import DataLoader, IterableDataset, TensorDataset

import p2pgan
from p2pgan.errors import ConfigError, DataError

pytestmark = pytest.mark.slow

QUICK = {"progress": False, "exchange_every": 5, "score": {"samples": 16, "times": 1}}
ALONE = {"progress": False, "score": QUICK["score"], "algorithm": "standalone", "nodes": 1}
X, Y = torch.randn(2, 64, 4, generator=torch.Generator().manual_seed(0))
LABELS = torch.arange(64) % 3


def net(inputs, outputs):
    return nn.Sequential(nn.Linear(inputs, 8), nn.BatchNorm1d(8), nn.ELU(), nn.Linear(8, outputs))


def fooled(logits, sign=-1):
    return softplus(sign * logits).mean()


def cgan(t, x, y, labels):
    code = one_hot(labels, 3).float()
    fake = t.g(torch.cat([t.noise(len(x), 4), code], 1))
    real, fake = (torch.cat([one, code], 1) for one in (x, fake))
    t.descend(1, fooled(t.d(real)) + fooled(t.d(fake.detach()), 1))
    return t.descend(0, fooled(t.d(fake)))


def infogan(t, x, y, labels):
    fake = t.g(torch.cat([t.noise(len(x), 4), one_hot(labels, 3)], 1))
    t.descend(1, fooled(t.d(x)[:, 0]) + fooled(t.d(fake.detach())[:, 0], 1))
    t.descend(0, fooled(t.d(fake)[:, 0]), retain=True)
    again = t.g(torch.cat([t.noise(len(x), 4), one_hot(labels, 3)], 1))
    return t.descend(2, cross_entropy(t.d(again)[:, 1:], labels))


def pix2pix(t, x, y, labels):
    d, fake = lambda v: t.d(torch.cat([x, v], 1)), t.g(x)
    t.descend(1, fooled(d(y)) + fooled(d(fake.detach()), 1))
    return t.descend(0, fooled(d(fake)) + 10 * l1_loss(fake, y))


def cyclegan(t, x, y, labels):
    there, back = t.g(x), t.more[0](y)
    t.pool = [*t.pool[-2:], there.detach()]
    judged = fooled(t.d(y)) + fooled(t.d(t.pool[0]), 1)
    t.descend(1, judged + fooled(t.more[1](x)) + fooled(t.more[1](back.detach()), 1))
    cycle = l1_loss(t.more[0](there), x) + l1_loss(t.g(back), y)
    return t.descend(0, fooled(t.d(there)) + fooled(t.more[1](back)) + cycle)


def lazy(t, x, y, labels):
    fake, t.count = t.g(t.noise(len(x), 4)), t.count + 1
    loss = fooled(t.d(x.requires_grad_())) + fooled(t.d(fake.detach()), 1)
    if t.count % 4 == 0:
        loss = loss + torch.autograd.grad(t.d(x).sum(), x, create_graph=True)[0].square().mean()
    t.descend(1, loss)
    return t.descend(0, fooled(t.d(fake)))


def vae(t, x, y, labels):
    centre, spread = t.d(x).chunk(2, 1)
    again = t.g(centre + spread.exp() * t.noise(len(x), 2))
    return t.descend(2, mse_loss(again, x) + (centre**2 + (2 * spread).exp() - 2 * spread).mean())


def ddpm(t, x, y, labels):
    kept, noise = t.noise(len(x), 1).sigmoid(), t.noise(len(x), 4)
    return t.descend(
        0, mse_loss(t.g(torch.cat([kept * x + (1 - kept**2).sqrt() * noise, kept], 1)), noise)
    )


METHODS = {
    cgan: (7, 7, 1), infogan: (7, 4, 4), pix2pix: (4, 8, 1), cyclegan: (4, 4, 1),
    lazy: (4, 4, 1), vae: (2, 4, 4), ddpm: (5, 4, 1),
}  # fmt: skip


class Method(p2pgan.Task):
    def __init__(self, method):
        super().__init__()
        made_of, judged, logits = METHODS[method]
        self.g, self.d, self.more = (
            net(made_of, 4),
            net(judged, logits),
            nn.ModuleList([net(4, 4), net(4, 1)]),
        )
        sides = [
            [*one.parameters(), *more.parameters()]
            for one, more in zip((self.g, self.d), self.more, strict=True)
        ]
        self.adams = [
            torch.optim.AdamW(side, 0.01, eps=1e-3) for side in (*sides, sides[0] + sides[1])
        ]
        self.method, self.rng, self.count, self.pool = (
            method,
            torch.Generator().manual_seed(1),
            0,
            [],
        )

    def noise(self, *shape):
        return torch.randn(shape, generator=self.rng)

    def descend(self, which, loss, retain=False):
        self.zero_grad()
        loss.backward(retain_graph=retain)
        self.adams[which].step()
        return loss

    def step(self, batch):
        return self.method(self, *batch)


@pytest.mark.filterwarnings("ignore:.*got no gradient")
@pytest.mark.parametrize("method", METHODS, ids=lambda method: method.__name__)
def test_one_node_trains_as_the_plain_loop_does(method):
    task, loader = Method(method), DataLoader(TensorDataset(X, Y, LABELS), 16)
    run = p2pgan.simulate(model=task, data=loader, iterations=20, **ALONE)
    threads = torch.get_num_threads()
    torch.set_num_threads(1)  # as a node has, so that sums are taken in the same order
    for batch in [*loader] * 5:
        task.step([part.clone() for part in batch])
    torch.set_num_threads(threads)
    for name, tensor in run.task().state_dict().items():
        if "num_batches" not in name:
            torch.testing.assert_close(tensor, task.state_dict()[name], atol=1e-5, rtol=0)


class Jittered(torch.utils.data.Dataset):
    def __len__(self):
        return 50

    def __getitem__(self, place):
        return X[place] + 0.1 * (torch.randn(4) + random.random() + np.random.rand())  # noqa: NPY002


class Adversaries(p2pgan.Task):
    local, batch_size = ("d",), 8

    def __init__(self):
        super().__init__()
        self.g, self.d = net(4, 4), nn.Sequential(nn.Dropout(0.1), net(4, 1))
        self.adam_g, self.adam_d = (
            torch.optim.AdamW(one.parameters(), 0.01) for one in self.children()
        )
        self.pool = types.SimpleNamespace(seen=collections.deque(maxlen=3))
        self.schedule, self.rounds = torch.optim.lr_scheduler.CosineAnnealingLR(self.adam_g, 30), []

    def sample(self, count):
        return self.g(torch.randn(count, 4))

    def step(self, x):
        self.pool.seen.append(self.sample(8).detach().bfloat16())
        loss_d = fooled(self.d(x)) + fooled(self.d(self.pool.seen[0].float()), 1)
        self.adam_d.zero_grad(), loss_d.backward(), self.adam_d.step()
        loss_g = fooled(self.d(self.sample(8))) * (1 + len(self.rounds))
        self.adam_g.zero_grad(), loss_g.backward(), self.adam_g.step(), self.schedule.step()
        return {"loss_d": loss_d, "loss_g": loss_g}

    def evaluate(self, x):
        return {
            "loss": (self.sample(64).mean(0) - x.mean(0)).norm(),
            "spread": self.sample(64).std(),
        }

    def on_round(self, number, metrics):
        assert (number, [*metrics]) == (len(self.rounds) + 1, ["loss_d", "loss_g"])
        self.rounds.append(metrics["loss_g"])


def loaders():
    own = torch.Generator().manual_seed(5)
    return [Jittered(), DataLoader(Jittered(), 8, shuffle=True, drop_last=True, generator=own)]


def test_a_resumed_task_ends_as_one_that_was_not_stopped(tmp_path):
    whole = p2pgan.simulate(model=Adversaries, data=loaders(), iterations=30, **QUICK)
    p2pgan.simulate(model=Adversaries, data=loaders(), iterations=10, out=tmp_path / "run", **QUICK)
    again = p2pgan.simulate(
        resume=tmp_path / "run", model=Adversaries, data=loaders(), iterations=30, progress=False
    )
    for node in "01":
        torch.testing.assert_close(
            again.task(node).state_dict(), whole.task(node).state_dict(), atol=0, rtol=0
        )


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"algorithm": "fl-gan"},
        {"final": "agree"},
        {"clock": "virtual"},
        {"algorithm": "fl-gan", "clock": "virtual"},
    ],
    ids=str,
)
def test_only_shared_networks_travel_and_own_metrics_are_logged(more):
    run = p2pgan.simulate(
        model=Adversaries, data=Jittered(), nodes=2, iterations=10, **QUICK | more
    )
    assert run._saved.model.generator.size == 4 * 8 + 8 + 4 * 8 + 8 * 4 + 4
    assert run.scores[-1]["metrics"].keys() == {"loss", "spread"}
    assert run.scores[-1]["loss"] == pytest.approx(run.scores[-1]["metrics"]["loss"])
    assert run.sample(3).shape == (3, 4)
    assert run.sample(3, seed=1).equal(run.sample(3, seed=1))


def test_a_daemon_resumes_a_task_to_the_bit(tmp_path):
    def trained(out, iterations, **more):
        settings = ALONE | {"model": Adversaries, "data": loaders()[1], "iterations": iterations}
        settings = {key: settings[key] for key in settings if key not in ("progress", "nodes")}
        overlay = tmp_path / "one.json"
        overlay.write_text(
            f'{{"nodes": [{{"id": "0", "address": "ipc://{short}/s"}}], "edges": []}}'
        )
        with p2pgan.Node(id="0", overlay=overlay, out=tmp_path / out, **settings, **more) as node:
            return node.wait()

    with tempfile.TemporaryDirectory() as short:
        whole, _, again = trained("whole", 30), trained("cut", 10), trained("cut", 30, resume=True)
    torch.testing.assert_close(again.task().state_dict(), whole.task().state_dict(), atol=0, rtol=0)
    assert whole.scores[-1]["metrics"].keys() == {"loss", "spread"}


def test_an_endless_stream_is_read_only_as_far_as_it_is_needed():
    class Endless(IterableDataset):
        reads = 0

        def __iter__(self):
            for Endless.reads in itertools.count(Endless.reads + 1):  # noqa: B020
                yield torch.randn(4)

    p2pgan.simulate(model=Adversaries, data=Endless(), iterations=10, **ALONE)
    assert 80 <= Endless.reads <= 80 + 3 * 16
    with pytest.raises(DataError, match="cannot be shared by 2 nodes"):
        p2pgan.simulate(model=Adversaries, data=Endless(), nodes=2, iterations=10, **QUICK)


class Painter(p2pgan.Task):
    range = (0, 1)

    def __init__(self):
        super().__init__()
        self.mean = nn.Parameter(torch.zeros(1, 8, 8))
        self.sgd = torch.optim.SGD(self.parameters(), 0.4)

    def step(self, batch):
        self.sgd.zero_grad()
        (loss := (self.mean - batch[0].mean(0)).square().sum()).backward()
        self.sgd.step()
        return loss

    def sample(self, count):
        return self.mean + 0.2 * torch.randn(count, 1, 8, 8)


@pytest.mark.parametrize("is_streamed", [False, True])
def test_a_task_that_makes_images_has_an_fid_and_exports(tmp_path, is_streamed):
    images = p2pgan.dataset("digits")[0]
    data = TensorDataset((images + 1) / 2) if is_streamed else "digits"
    run = p2pgan.simulate(model=Painter, data=data, nodes=2, iterations=10, **QUICK)
    assert run.scores[-1]["fid"] > 0
    assert (run.task().mean * 2 - 1 - images.mean(0)).abs().mean() < 0.1
    made = torch.export.load(run.export(tmp_path / "g.pt2")).module()(torch.randn(500, 1))
    for samples in (made, run.sample(500)):
        assert samples.abs().max() <= 1
        assert (samples.mean(0) - images.mean(0)).abs().mean() < 0.2


@pytest.mark.parametrize(
    ("more", "at"),
    [
        ({"privacy": {"epsilon": 3}}, "privacy.epsilon"),
        ({"train": {"learning_rate": 0.1}}, "train.learning_rate"),
        ({"algorithm": "md-gan"}, "--algorithm"),
        ({"partition": "quantity:1"}, "partition"),
    ],
)
def test_what_a_task_would_ignore_is_refused(more, at):
    with pytest.raises(ConfigError) as caught:
        p2pgan.simulate(
            model=Adversaries, data=torch.randn(900, 4), nodes=2, iterations=5, **QUICK | more
        )
    assert at in caught.value.at


def test_an_error_in_a_step_names_the_users_line():
    with pytest.raises(ConfigError, match=r"test_task\.py:\d+"):
        p2pgan.simulate(model=Adversaries, data=torch.randn(99, 5), iterations=5, **ALONE)


class Intricate(p2pgan.Task):
    """Hooks, closures, a resting part, and state that lies in submodules and gradients."""

    def __init__(self):
        super().__init__()
        self.net, self.features = net(4, 4), net(4, 4).requires_grad_(False).eval()
        self.net.gain, self.rng, self.count = 1.0, np.random.RandomState(0), 0
        self.sgd = torch.optim.SGD(self.net.parameters(), 0.05)
        self.schedule = torch.optim.lr_scheduler.LambdaLR(self.sgd, lambda _: 1 / (1 + self.count))
        self.sgd.register_step_post_hook(lambda *_: self.net[3].bias.data.mul_(0.5))
        self.net[0].weight.register_hook(lambda gradient: gradient * self.count)
        self.made = lambda x: self.net(x) * self.net.gain

    def step(self, x):
        self.count, self.net.gain = self.count + 1, self.net.gain * 0.95
        (loss := mse_loss(self.made(x), self.features(x) + self.rng.rand())).backward()
        if self.count % 3 == 0:
            self.sgd.step(), self.sgd.zero_grad(), self.schedule.step()
        if self.count == 4:
            self.net[1].eval(), self.net[3].weight.requires_grad_(False)
        return loss


def test_hooks_closures_and_modes_hold_in_a_node_and_after_resuming(tmp_path):
    task, loader = Intricate(), DataLoader(X, 16)
    both = {"model": task, "data": [loader, loader], "progress": False}
    p2pgan.simulate(iterations=10, out=tmp_path / "run", **QUICK | both)
    run = p2pgan.simulate(resume=tmp_path / "run", iterations=20, **both)
    for batch in [*loader] * 5:
        task.step(batch)
    for found, wanted in zip(run.task().net.parameters(), task.net.parameters(), strict=True):
        torch.testing.assert_close(found, wanted, atol=1e-5, rtol=0)


def test_an_idle_parameter_is_named_and_a_task_without_samples_exports_no_program(tmp_path):
    task = Method(vae)
    with pytest.warns(UserWarning, match="`more.0.0.weight`"):
        run = p2pgan.simulate(model=task, data=(X, Y, LABELS), iterations=2, **ALONE)
    with pytest.raises(ConfigError, match="without a `sample`"):
        run.export(tmp_path / "g.pt2")
