"""The GPU path, on a stand-in for a GPU."""

import json
import re
from contextlib import contextmanager

import pytest
import torch
from torch import nn
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.gan.hardware import has_bfloat16
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.images.joint.step import JointTask
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.node.work.gossip import CohortWork
from p2pgan.results.saved import Run
from tests.gpu import DeviceError, stand_in
from tests.sites import write_shaded

SMALL = {"nodes": 2, "iterations": 2, "batch_size": 4, "progress": False, "device": "cuda:0"}
SMALL |= {"score": {"samples": 8, "times": 1}, "exchange_every": 1}
UNTRAINED = SMALL["score"] | {"scorer": "random"}
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]


@pytest.fixture
def gpu():
    with stand_in() as own:
        yield own
    assert not own.faults, own.faults[0]


def images(side=16):
    return torch.rand(120, 1, side, side, generator=torch.Generator().manual_seed(0))


class Line(p2pgan.Task):
    def __init__(self):
        super().__init__()
        self.net = nn.Linear(4, 4)
        self.sgd = torch.optim.SGD(self.parameters(), 0.1, 0.9, foreach=False)

    def step(self, batch):
        self.sgd.zero_grad()
        self.evaluate(batch).backward()
        self.sgd.step()

    def evaluate(self, batch):
        return self.net(batch).square().mean()

    def sample(self, count):
        return self.net(torch.randn(count, 4, device=self.net.weight.device))


def with_dropout():
    return nn.Sequential(nn.Linear(8, 64), nn.Tanh()), nn.Sequential(nn.Dropout(), nn.Linear(64, 1))


def weighted():
    return p2pgan.Learner(nn.Linear(64, 10), loss=nn.CrossEntropyLoss(torch.arange(1.0, 11)))


FEATURES = {
    "default": {},
    "convolutions": {
        "model": "res-28-gray",
        "data": images(28),
        "score": UNTRAINED,
        "train": {"augment": True},
    },
    "DP-SGD": {"privacy": {"noise": 1.0}},
    "replay": {"replay": {"share": 0.5}},
    "md-gan": {"algorithm": "md-gan"},
    "feedback": {"algorithm": "gossip-feedback"},
    "task": {"model": Line, "data": torch.ones(99, 4)},
    "own modules": {"model": with_dropout},
    "own loss": {"model": weighted},
}

FAULTS = {
    "sum": lambda x: x + torch.ones(3),
    "product": lambda x: torch.eye(3) @ x,
    "concatenation": lambda x: torch.cat([x, torch.ones(1)]),
    "stacked scalar": lambda x: torch.stack([x.sum(), torch.zeros(())]),
    "NumPy": lambda x: x.numpy(),
    "generator": lambda x: torch.randn(3, device=x.device, generator=torch.Generator()),
    "index": lambda x: torch.arange(9)[x.long()],
    "accumulator": lambda x: torch.zeros(()).add_(x.sum()),
    "module": lambda x: nn.Linear(3, 1)(x),
    "assignment": lambda x: x.__setitem__(x.long(), torch.ones(3)),
}


@pytest.mark.always
@pytest.mark.parametrize("name", FAULTS)
def test_the_stand_in_finds_a_planted_fault(name):
    with stand_in():
        x = 2 * torch.ones(3).to("cuda")
        assert (x + torch.ones(()) + x.cpu().cuda()).device.type == "cuda"
        with pytest.raises(DeviceError):
            FAULTS[name](x)


@pytest.mark.parametrize(
    ("name", "clock"),
    [(name, "lockstep") for name in ALGORITHMS]
    + [(name, "virtual") for name in ALGORITHMS if name not in ("centralised", "gossip-feedback")],
)
@pytest.mark.thinned
def test_every_algorithm_trains(gpu, name, clock):
    run = p2pgan.simulate(algorithm=name, clock=clock, **SMALL)
    assert gpu.waits
    assert run.sample(2).isfinite().all()


@pytest.mark.always
@pytest.mark.parametrize(
    "fault",
    [
        torch.Tensor.double,
        lambda x: x.sum(dtype=torch.float64),
        lambda x: torch.zeros(1, dtype=torch.float64).to(x.device),
        lambda x: nn.functional.interpolate(x.requires_grad_(), 2, mode="bilinear", antialias=True),
    ],
)
def test_the_stand_in_for_apples_gpu_refuses_what_that_lacks(fault):
    with stand_in("mps"), pytest.raises(DeviceError):
        fault(torch.ones(1, 1, 4, 4).to("mps"))


ON_APPLE = {
    **FEATURES,
    **{
        rule: {"nodes": 5, "algorithm": "fl-gan", "robust": {"generator": rule}}
        for rule in ("krum:1", "geometric-median", "centred-clipping")
    },
    "quality": {"score": SMALL["score"] | {"final_samples": 16}, "final": "agree"},
    "virtual time": {"clock": "virtual", "codec": {"format": "int8"}, "final": "average"},
    "moments": {"codec": {"factored": True}, "exchange": {"moments": "travel"}},
    "joint": {"model": "joint-80-gray", "data": images(80), "score": UNTRAINED, "batch_size": 2},
}


@pytest.mark.usefixtures("pretrained", "rough_site_models")
@pytest.mark.parametrize("name", ON_APPLE)
def test_apples_gpu_trains(monkeypatch, name):
    monkeypatch.setattr("p2pgan.images.joint.step.WARM_UP", 1)
    with stand_in("mps") as gpu:
        run = p2pgan.simulate(**SMALL | {"device": "mps"} | ON_APPLE[name])
    assert not gpu.faults, gpu.faults[0]
    assert gpu.waits
    assert run.scores


def test_apples_gpu_evaluates_a_run(tmp_path):
    p2pgan.simulate(**SMALL | {"device": "cpu"}, out=tmp_path)
    words = ["score", str(tmp_path), "--device", "mps", "--samples", "20", "--copies"]
    with stand_in("mps") as gpu:
        result = CliRunner().invoke(app, words)
    assert (result.exit_code, gpu.faults) == (0, []), result.output
    assert gpu.waits


@pytest.mark.parametrize("name", FEATURES)
def test_an_iteration_never_waits_for_the_gpu(gpu, name):
    waits = []
    for every in (1, 1, 4):
        before = gpu.waits
        # After a last step, the best networks are saved again only if their score has improved.
        length = {"iterations": every, "exchange_every": every, "final": "none"}
        p2pgan.simulate(**SMALL | length | FEATURES[name])
        waits.append(gpu.waits - before)
    assert waits[1] >= waits[2] > 0


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(
    ("algorithm", "clock"),
    [("gossip", "virtual"), ("fl-gan", "lockstep"), ("md-gan", "lockstep")],
)
def test_the_default_model_for_own_images_trains(gpu, monkeypatch, algorithm, clock):
    monkeypatch.setattr("p2pgan.images.joint.step.WARM_UP", 2)
    monkeypatch.setattr("p2pgan.images.joint.md_gan_step.WARM_UP", 2)
    data = torch.utils.data.TensorDataset(images(), torch.arange(120) % 2)
    given = {"model": "joint-16-gray", "data": data, "score": UNTRAINED, "iterations": 4}
    run = p2pgan.simulate(**SMALL | given, algorithm=algorithm, clock=clock)
    assert gpu.waits
    assert run.sample(2, label=1).isfinite().all()


@pytest.mark.usefixtures("pretrained")
def test_the_default_model_waits_in_a_round_but_never_in_an_iteration(gpu, monkeypatch):
    starts, waits, train = [], [], JointTask.train

    def counted(*arguments):
        starts.append(gpu.waits)
        losses = train(*arguments)
        waits.append(gpu.waits - starts[-1])
        return losses

    monkeypatch.setattr(JointTask, "train", counted)
    monkeypatch.setattr("p2pgan.images.joint.shampoo._refresh", lambda *_: None)
    # The second round has unpaired images, and images that are not described yet.
    for name, value in {
        "step.WARM_UP": 3,
        "step._UNPAIRED_FROM": 0,
        "step._UNPAIRED_BY": 1,
        "critic.START": 0,
        "critic._VIEWS": 16,
        "transport._power": lambda matrix, _: matrix,
    }.items():
        monkeypatch.setattr(f"p2pgan.images.joint.{name}", value)
    for name in ("_CLUSTERED_MAX", "_CLUSTERED_OF_CLASS_MIN"):
        monkeypatch.setattr(f"p2pgan.images.joint.examples.{name}", 1)
    given = {"model": "joint-16-gray", "data": images(), "score": UNTRAINED, "batch_size": 2}
    run = p2pgan.simulate(**SMALL | given | {"iterations": 16, "exchange_every": 4})
    assert 0 < max(waits[2:]) <= 5  # one of them reads the shared profile
    assert starts[4] - starts[2] <= 2 * (5 + 2) + 2  # a round of both nodes and their guards
    saved = Run.open(run.path)
    assert SiteTable.of(saved.checkpoint("0").generator, saved.model.sites).iterations() == 16


@pytest.mark.usefixtures("pretrained", "rough_site_models")
def test_replayed_kernels_train_the_default_model_as_started_ones_do(gpu, monkeypatch):
    """The stand-in replays a function as it was recorded, on the tensors that it had then."""
    for name, value in {
        "step.WARM_UP": 2,
        "critic.START": 8,
        "critic._VIEWS": 16,
        "critic._RAMP": 6,
        "critic._REFRESH": 4,
        "critic.LONG_MEMORY": 2,
        "shampoo._EARLY_STEPS": 2,
        "shampoo.SETTLED": 3,
        "descent.SETTLED": 3,
        "descent._HASTY_STEPS": 3,
    }.items():
        monkeypatch.setattr(f"p2pgan.images.joint.{name}", value)
    given = {"model": "joint-16-gray", "data": images(), "score": UNTRAINED, "batch_size": 2}
    given |= {"iterations": 24, "exchange_every": 4, "algorithm": "centralised", "nodes": 1}
    samples = []
    for calls in (10**6, 2):
        monkeypatch.setattr("p2pgan.gan.graphs._CALLS_MIN", calls)
        samples.append(p2pgan.simulate(**SMALL | given).sample(2, seed=0))
    assert gpu.replays > 30
    assert samples[0].equal(samples[1])


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_masks_are_learned_on_a_gpu(gpu, monkeypatch):
    monkeypatch.setattr("p2pgan.images.joint.step.WARM_UP", 1)
    given = {"masks": True, "model": "joint-16", "iterations": 3, "batch_size": 2}
    pairs, score = drawn_shapes(0, 60, (1, 2), side=16), {"scorer": "random", "samples": 8}
    run = p2pgan.simulate(data=pairs, algorithm="centralised", device="cuda", score=score, **given)
    weights = run.generator().state_dict()
    assert next(one for name, one in weights.items() if name.endswith("mask_out")).any()


@pytest.mark.usefixtures("pretrained")
def test_a_daemon_waits_only_for_decisions_in_a_merge_of_the_default_model(gpu, monkeypatch):
    """It reads which row of the site table is newer, and the guard reads the node's own step and
    the partner's distance. Received networks go up without a wait."""
    waits, mix = [], CohortWork.mix

    def counted(*arguments):
        before = gpu.waits
        weights = mix(*arguments)
        waits.append(gpu.waits - before)
        return weights

    monkeypatch.setattr(CohortWork, "mix", counted)
    given = {"model": "joint-16-gray", "data": images(), "score": UNTRAINED, "batch_size": 2}
    p2pgan.simulate(**SMALL | given | {"iterations": 3}, clock="virtual")
    assert set(waits[2:]) == {2, 3}  # the first merge of each node also uploads constants


@pytest.mark.always
def test_bfloat16_is_asked_of_the_gpu_in_use(monkeypatch):
    current = [0]

    @contextmanager
    def selected(device):
        current.append(device.index)
        yield
        current.pop()

    monkeypatch.setattr(torch.cuda, "device", selected)
    monkeypatch.setattr(torch.cuda, "current_device", lambda: current[-1])
    monkeypatch.setattr(torch.cuda, "is_bf16_supported", lambda **_: current[-1] == 1)
    assert [has_bfloat16(torch.device("cuda", n)) for n in range(3)] == [False, True, False]


@pytest.mark.usefixtures("gpu", "pretrained")
@pytest.mark.parametrize(("device", "batch"), [("auto", 24), ("cuda:0", 24), ("cpu", 6)])
def test_the_default_model_gets_a_larger_batch_on_the_gpu(tmp_path, device, batch):
    write_shaded(tmp_path / "a", "dark", 20, side=32)
    words = [
        "config",
        "--data",
        str(tmp_path / "a"),
        "--set",
        f"device={device}",
        "--set",
        "iterations=9",
    ]
    assert re.search(rf"^batch_size +{batch} ", CliRunner().invoke(app, words).stdout, re.MULTILINE)


@pytest.mark.parametrize("name", ["default", "task"])
def test_a_run_resumes_exports_and_opens_without_the_gpu(tmp_path, name):
    given = FEATURES[name]
    with stand_in() as gpu:
        p2pgan.simulate(out=tmp_path / "run", **SMALL | given)
        run = p2pgan.simulate(resume=tmp_path / "run", iterations=3, progress=False, **given)
        run.export(tmp_path / "g.safetensors")
        there = run.sample(2)
    assert not gpu.faults, gpu.faults[0]
    model = given.get("model") if name == "task" else None
    torch.testing.assert_close(p2pgan.open(tmp_path / "run", model=model).sample(2), there)


def test_a_private_mixture_is_released_and_scored(gpu):
    run = p2pgan.simulate(nodes=2, privacy={"epsilon": 8}, score=SMALL["score"], progress=False)
    assert run.scores[-1]["fid"] > 0


@pytest.mark.always
def test_a_gpu_that_is_not_there_is_refused(gpu):
    with pytest.raises(p2pgan.ConfigError) as caught:
        p2pgan.simulate(**SMALL | {"device": "cuda:1"})
    assert caught.value.at == "--device cuda:1"


@pytest.mark.usefixtures("pretrained")
def test_the_doctor_compares_the_gpu_with_the_cpu(gpu, tmp_path):
    result = CliRunner().invoke(
        app, ["doctor", "--device", "cuda", "--json", "--out", str(tmp_path)]
    )
    trials = [one for one in json.loads(result.stdout)["findings"] if "agreement" in one["found"]]
    assert [one["verdict"] for one in trials] == ["ok"] * 4
