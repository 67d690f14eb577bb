"""What a run does with the state of a user's task: keep it, refuse it by name, or warn of it."""

import copy
import itertools
import json
import random
import re
import tarfile
import types
import warnings
from pathlib import Path

import numpy as np
import pytest
import safetensors.torch
import torch
from torch import nn
from torch.utils.data import TensorDataset
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli import logs
from p2pgan.cli.ending import print_ending
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import worded
from p2pgan.config.toml import config_from
from p2pgan.errors import ConfigError, DataError
from p2pgan.plan.own_code.loading import admit
from p2pgan.plan.prepare import prepare
from tests.sites import write_sites

pytestmark = pytest.mark.slow

IMAGES = torch.rand(230, 1, 8, 8, generator=torch.Generator().manual_seed(0)) * 2 - 1
QUICK = {"nodes": 2, "iterations": 4, "exchange_every": 2, "progress": False}
SEEN = []


def trained(task, data=(IMAGES,), **more):
    return p2pgan.simulate(model=task, data=data, **QUICK | {"score": {"times": 1}} | more)


class Base(p2pgan.Task):
    batch_size, image_shape, gain = 8, (1, 8, 8), 1

    def __init__(self):
        super().__init__()
        self.net = nn.Linear(64, 64)
        self.build()
        self.adam = torch.optim.Adam(self.parameters(), 0.01)

    def build(self):
        pass

    def factor(self, batch):
        return 1

    def step(self, batch):
        loss = (self.net(batch[0].flatten(1)) - self.factor(batch)).square().mean()
        self.adam.zero_grad()
        loss.backward()
        self.adam.step()
        return loss


class Counts(Base):
    def build(self):
        self.culprit = iter(range(99))

    def factor(self, batch):
        return next(self.culprit)


class LateLayer(Base):
    def factor(self, batch):
        if not hasattr(self, "culprit"):
            self.culprit = nn.Linear(1, 1)
        return self.culprit(torch.ones(1))


class Grows(Base):
    def build(self):
        self.register_buffer("culprit", torch.zeros(1))

    def factor(self, batch):
        self.culprit = torch.zeros(len(self.culprit) + 1)
        return 1


class Stray(Base):
    def build(self):
        layer = nn.Linear(1, 1)
        self.apply_layer, self.culprit = lambda x: layer(x), torch.optim.SGD(layer.parameters())


class Misspelled(Base):
    local = ("net.culprit",)


class NeverRun(Base):
    def build(self):
        self.culprit = nn.LazyLinear(1)


@pytest.mark.sampled
@pytest.mark.parametrize("task", [Counts, LateLayer, Grows, Stray, Misspelled, NeverRun])
def test_state_that_would_be_lost_is_refused_by_name_before_training(task, tmp_path):
    with pytest.raises(ConfigError, match="culprit"):
        trained(task, out=tmp_path / "run")
    assert not (tmp_path / "run").exists()


@pytest.mark.always
def test_the_trial_leaves_no_trace_and_names_state_outside_the_task():
    class Outside(Base):
        calls = 0

        def factor(self, batch):
            self.scratch = types.SimpleNamespace(noise=np.random.rand() + random.random())  # noqa: NPY002
            Outside.calls += 1
            SEEN.append(batch[0])
            return 1

        def evaluate(self, batch):
            return 0

    def streams():
        return torch.get_rng_state().tolist(), np.random.get_state()[2], random.getstate()  # noqa: NPY002

    before = streams()
    with pytest.warns(UserWarning, match="task at") as warned:
        trained(Outside)
    said = " ".join(str(one.message) for one in warned)
    assert all(name in said for name in ("`scratch`", "`SEEN`", "`Outside.calls`"))
    assert (Outside.calls, len(SEEN), streams()) == (8, 8, before)
    SEEN.clear()


@pytest.mark.always
def test_the_trial_and_the_scores_do_not_advance_a_stream():
    class Numbers(torch.utils.data.IterableDataset):
        def __init__(self):
            self.numbers, self.rng = iter(range(999)), random.Random(0)

        def __iter__(self):
            return ([torch.full((64,), n + self.rng.random())] for n in self.numbers)

    class Notes(Base):
        def factor(self, batch):
            self.notes = [*getattr(self, "notes", ()), *batch[0][:, 0].tolist()]
            return 1

    run = trained(Notes, Numbers(), nodes=1, score={"times": 2, "samples": 8})
    assert run.task().notes == [float(one[0][0]) for one in itertools.islice(Numbers(), 32)]


class Averaged(Base):
    local = ("average", "critic")

    def build(self):
        self.average, self.critic = copy.deepcopy(self.net).requires_grad_(False), nn.Linear(1, 1)
        self.sources = torch.Generator().manual_seed(1), np.random.default_rng(1)

    def factor(self, batch):
        assert self.adam.state or self.average.weight.equal(self.net.weight)
        self.average.bias += 0.1
        return self.critic(torch.ones(1))

    def sample(self, count):
        own, numpy = self.sources
        noise = torch.rand(count, 1, generator=own) + torch.tensor(numpy.random((count, 1)))
        noise = noise + torch.tensor(np.random.rand(count, 64))  # noqa: NPY002
        return (self.average.bias + 0.01 * noise).view(-1, 1, 8, 8)


@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_samples_scores_and_exports_have_the_local_state_that_they_need(tmp_path, capsys, clock):
    run = trained(Averaged, score={"times": 1, "samples": 16}, clock=clock)
    for view in (run, run.at_checkpoint("best")) if run.summary["best"] else (run,):
        assert view.sample(8).mean() == pytest.approx(0.4, abs=0.05)
    samples = run.sample(1100, seed=3)
    assert len(samples.unique(dim=0)) == 1100
    assert samples.equal(run.sample(1100, seed=3))
    assert run.score()["nodes"]["0"]["fid"] == pytest.approx(
        [row["fid"] for row in run.scores if row["node"] == "0"][-1], rel=1e-4
    )
    exported = safetensors.torch.load_file(run.export(tmp_path / "task.safetensors", node="0"))
    assert exported["average.bias"].equal(run.task("0").average.bias)
    assert not exported["critic.bias"].equal(run.task("0").critic.bias)
    assert "`critic`" in capsys.readouterr().err


def test_a_new_run_from_a_checkpoint_has_its_local_state_and_new_optimizers():
    first = trained(Averaged, score={"times": 1, "samples": 16})
    more = trained(
        Continued, score={"times": 1, "samples": 16}, start_from=first._saved.file("0")
    ).task("1")
    assert more.average.bias.mean() == pytest.approx(0.8, abs=0.05)
    assert (more.node, more.adam.state[more.net.bias]["step"]) == ("1", 4)


class Continued(Averaged):
    def factor(self, batch):
        self.average.bias += 0.1
        return self.critic(torch.ones(1))


class OwnNoise(Base):
    def build(self):
        self.source = torch.Generator().manual_seed(1)

    def sample(self, count):
        return torch.rand(count, 1, 8, 8, generator=self.source)


def test_the_seed_of_a_sample_reaches_the_random_generators_of_the_task():
    run = trained(OwnNoise, score={"times": 1, "samples": 16})
    first, again, other = (run.sample(4, seed=seed) for seed in (1, 1, 2))
    assert first.equal(again)
    assert not first.equal(other)


@pytest.mark.parametrize("shape", [(16, 1, 8, 8), (1, 8, 8), ()])
def test_a_sample_of_another_size_than_was_asked_for_is_refused(shape):
    class Fixed(Base):
        def sample(self, count):
            return torch.rand(shape)

    with pytest.raises(ConfigError, match="`count` examples"):
        trained(Fixed)


class Tempered(Base):
    def __init__(self, temperature, steps):
        super().__init__()
        self.temperature, self.steps = temperature, steps

    def factor(self, batch):
        self.steps += 1
        return 1


@pytest.mark.always
def test_a_setting_follows_the_code_unless_the_training_has_changed_it():
    run = trained(Tempered(1.0, steps=0))
    task = p2pgan.open(run.path, model=Tempered(0.5, steps=100)).task("0")
    assert (task.temperature, task.steps) == (0.5, 4)


@pytest.mark.always
def test_a_coordinator_is_refused_if_samples_need_the_state_of_workers():
    with pytest.raises(ConfigError, match="needs `average`, "):
        trained(Averaged, algorithm="fl-gan", clock="virtual")


@pytest.mark.parametrize("is_strict", [False, True])
def test_evaluate_sees_every_held_out_example_and_its_metrics_keep_their_names(is_strict):
    class Means(Base):
        def evaluate(self, batch):
            assert len(batch[0]) == 8 or not is_strict
            return {"ms": batch[0].mean(), "fid": int(self.node)}

    row = trained(Means).scores[-1]
    held_out = torch.cat([IMAGES[::10], IMAGES[:1]])
    means = [part.mean() for part in held_out[: 24 if is_strict else 23].split(8)]
    wanted = (8 * means[0] + 8 * means[1] + 7 * means[2]) / 23
    assert row["samples"] == 23
    assert row["metrics"] == {"ms": pytest.approx(float(wanted), abs=1e-6), "fid": 1}


def test_a_step_that_needs_its_node_and_ends_its_schedule_can_be_scored():
    class Scheduled(Base):
        def __init__(self):
            super().__init__()
            self.schedule = torch.optim.lr_scheduler.OneCycleLR(self.adam, 0.01, total_steps=4)

        def step(self, batch):
            loss = super().step(batch)
            self.schedule.step()
            return loss * 0 + int(self.node)

    assert [row["loss"] for row in trained(Scheduled).scores] == [0, 1]


class Labelled(Base):
    def factor(self, batch):
        return batch[1].to("cpu").float().mean()


@pytest.mark.parametrize(("task", "classes"), [(Base, 0), (Labelled, 2)])
def test_class_names_are_told_to_peers_only_if_the_task_reads_labels(tmp_path, task, classes):
    write_sites(tmp_path, count=40)
    images = sorted((tmp_path / "a").rglob("*.png"))
    for name, path in zip(itertools.cycle("xy"), images):
        (tmp_path / "own" / name).mkdir(parents=True, exist_ok=True)
        path.rename(tmp_path / "own" / name / f"{path.parent.name}-{path.name}")
    config = RunConfig(model=admit("model", task), data=str(tmp_path / "own"), nodes=2)
    plan = prepare(config, tmp_path)
    assert (len(plan.config.classes), bool(plan.classes_told)) == (classes, bool(classes))


@pytest.mark.parametrize("names", ["dog, fox", "dog, cat", "cat, dog, fox"])
def test_data_sets_that_number_their_classes_differently_are_refused(names):
    sites = [TensorDataset(IMAGES, torch.arange(230) % 2) for _ in "ab"]
    sites[0].classes, sites[1].classes = ["cat", "dog"], names.split(", ")
    with pytest.raises(DataError, match=names):
        trained(Labelled, sites)
    assert trained(Base, sites).nodes == ["0", "1"]


def test_a_task_that_an_earlier_version_trained_opens_and_resumes_as_it_did(tmp_path):
    folder = Path(__file__).parents[1] / "released"
    with tarfile.open(folder / "bf7adb4f-task.tar.xz") as archive:
        archive.extractall(tmp_path, filter="data")
    model = f"{folder / 'stored_task.py'}:Stored"
    with pytest.warns(UserWarning, match="`head`"):
        p2pgan.open(tmp_path / "run", model=model).task("0")
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "changed since the last start")
        run = p2pgan.simulate(resume=tmp_path / "run", model=model, iterations=8, progress=False)
    wanted = np.loadtxt(tmp_path / "losses-of-8-iterations.txt")
    assert run.task("0").losses["all"] == pytest.approx(wanted, rel=1e-4)


class Remembers(Base):
    def build(self):
        self.register_buffer("memory", torch.empty(0))
        self.register_buffer("mask", torch.tensor(-torch.inf))
        self.norm = nn.BatchNorm1d(64, affine=False)
        self.second_name = self.norm

    def factor(self, batch):
        self.memory = batch[0].clone()
        return self.norm(batch[0].flatten(1))


def test_an_export_with_unshared_buffers_is_refused_unless_that_is_accepted(tmp_path):
    run, out = trained(Remembers), tmp_path / "task.safetensors"
    with pytest.raises(ConfigError, match="hold `memory`, which nodes do not share"):
        run.export(out, node="0")
    assert run.export(out, node="0", accept_leak=True).is_file()


class OfBlanks(nn.Linear):
    """Treats a batch with blank pixels, which noise never has, in its own way."""

    def __init__(self, outputs, treat):
        super().__init__(64, outputs)
        self.treat = treat

    def forward(self, x):
        x = x.flatten(1)
        return super().forward(self.treat(x) if (x == -1).any() else x)


def prepared(kind, treat, tmp_path, **settings):
    if kind == "learner":
        code = p2pgan.Learner(OfBlanks(10, treat))
    else:
        code = (nn.Sequential(nn.Linear(8, 64), nn.Tanh()), OfBlanks(1, treat))
    name = admit("model", code)
    model = prepare(config_from({"model": name, "nodes": 2, **settings}, at="test"), tmp_path).model
    assert model.name == name
    return model.generator if kind == "learner" else model.discriminator


@pytest.mark.parametrize("kind", ["learner", "pair"])
def test_modules_are_tried_on_real_examples_without_a_trace(kind, tmp_path):
    plain = prepared(kind, torch.tanh, tmp_path)
    assert (plain.is_random, plain.couples_samples) == (False, False)
    assert prepared(kind, lambda x: x - x.mean(0), tmp_path).couples_samples
    with pytest.raises(ConfigError, match="IndexError"):
        prepared(kind, lambda x: x[:, 99], tmp_path)
    code = p2pgan.Learner(OfBlanks(10, nn.functional.dropout))
    config = config_from({"model": admit("model", code)}, at="test")
    before = torch.get_rng_state()
    assert prepare(config, tmp_path).model.generator.is_random
    assert torch.get_rng_state().equal(before)


def test_privacy_is_refused_if_a_discriminator_mixes_only_real_images(tmp_path):
    pytest.importorskip("opacus")
    prepared("pair", torch.tanh, tmp_path, privacy={"noise": 1.0})
    with pytest.raises(ConfigError, match="mixes images"):
        prepared("pair", lambda x: x - x.mean(0), tmp_path, privacy={"noise": 1.0})


class Measured(Base):
    def step(self, batch):
        return {"fit": super().step(batch)}

    def evaluate(self, batch):
        return {"rmse[all]": self.net(batch[0].flatten(1)).abs().mean(), "ms": 3.0}


def test_results_and_logs_call_the_metrics_of_a_task_by_their_names(capsys):
    run = trained(Measured, progress=True, score={"times": 2})
    summary = worded(run.summary, back=True)
    assert summary["metrics"]["ms"]["mean"] == 3
    assert summary["metrics"]["rmse[all]"]["mean"] == pytest.approx(
        summary["scores"]["fid"]["mean"]
    )
    texts = [capsys.readouterr().err]
    written = worded(json.loads(run._saved.directory.summary.read_text()), back=True)
    print_ending(run._saved.directory, written, "simulate", as_json=False)
    texts.append(capsys.readouterr().out)
    for command in (["summary"], ["tail", "--last", "99"]):
        texts.append(CliRunner().invoke(logs.app, [*command, str(run.path)]).output)
    for text in texts:
        assert "rmse[all]" in text
        words = re.sub(r"scorer +loss|training loss|\S*/\S*", "", text)
        assert not re.search(r"loss|FID|G\+D|of D|real images", words), text
    assert all(re.search(r"\bms +3", text) for text in texts[2:])
    assert "iterations: fit " in texts[-1]
    assert "sent the model to" in texts[-1]


class Thaws(Base):
    def __init__(self):
        super().__init__()
        self.late, self.steps = nn.Parameter(torch.ones(64), requires_grad=False), 0
        self.average = torch.optim.swa_utils.AveragedModel(self.net)

    def factor(self, batch):
        self.steps += 1
        if self.steps == 4:
            self.adam.add_param_group({"params": [self.late.requires_grad_()], "lr": 0.1})
        self.average.update_parameters(self.net)
        return self.late


@pytest.mark.filterwarnings("error:.*(cannot hold|no gradient)", "ignore:changed since")
def test_a_parameter_group_that_a_step_adds_is_resumed_and_an_average_is_not_idle():
    whole, half = (trained(Thaws, iterations=count) for count in (8, 4))
    again = {"model": Thaws, "data": (IMAGES,), "iterations": 8, "progress": False}
    task = p2pgan.simulate(resume=half.path, **again).task("0")
    assert task.late.equal(whole.task("0").late)
    assert task.adam.state[task.late]["step"] == 5
    with pytest.raises(ConfigError, match="directory"):
        p2pgan.simulate(resume=True, **again)


class Aliased(Base):
    local = ("critic",)

    def build(self):
        self.both = nn.Sequential(nn.Tanh(), nn.Linear(1, 1))
        self.critic = self.both[1]

    def factor(self, batch):
        return self.critic(batch[0].mean()[None])


def test_a_local_module_with_a_second_name_is_neither_exchanged_nor_exported(tmp_path, capsys):
    run = trained(Aliased)
    assert run._saved.model.generator.size == 64 * 64 + 64
    assert not run.task("0").critic.weight.equal(run.task("1").critic.weight)
    exported = safetensors.torch.load_file(run.export(tmp_path / "task.safetensors", node="0"))
    assert not any(one.equal(run.task("0").critic.bias) for one in exported.values())
    assert "warning" not in capsys.readouterr().err
