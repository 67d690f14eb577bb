"""A run says where it computes, and trusts a GPU only if that gives the results of the CPU."""

import re
import tomllib
from pathlib import Path

import pytest
import torch

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.daemon.directory import Local, keep_local, resumed_config, share_directory, unshared
from p2pgan.daemon.up import supervisor
from p2pgan.daemon.up.supervisor import UpOptions, gathered
from p2pgan.errors import ConfigError
from p2pgan.gan.cohort import Cohort
from p2pgan.gan.hardware import products_in
from p2pgan.gan.optimizers import Adam
from p2pgan.images.joint.critic import Critic
from p2pgan.plan import device_check, gpus
from p2pgan.plan.placement import placement_of, spread_lines
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory, records_of
from tests.gpu import stand_in
from tests.images.plans import plan_of
from tests.sites import write_shaded

SMALL = {"nodes": 2, "iterations": 2, "score": {"samples": 8, "times": 1}}
PRODUCTS = ("baddbmm", "bmm", "addmm", "mm", "matmul", "__matmul__", "linear", "conv2d")


def config(device="auto", **more):
    return RunConfig(**{"model": "mlp-digits", "nodes": 2, "device": device, **more})


def raising(error, names=None):
    def defect(name, result):
        if names is None or name in names:
            raise error
        return result

    return defect


def changing(change, names):
    def defect(name, result):
        if name in names:
            change(result.data)
        return result

    return defect


DEFECTS = {
    "no kernels": raising(RuntimeError("CUDA error: no kernel image is available")),
    "one kernel missing": raising(NotImplementedError("not for this device"), ["embedding_bag"]),
    "full": raising(torch.OutOfMemoryError("CUDA out of memory")),
    "products off by 2 %": changing(lambda values: values.mul_(1.02), PRODUCTS),
    "products of zero": changing(torch.Tensor.zero_, PRODUCTS),
    "products that are NaN": changing(lambda values: values.fill_(torch.nan), PRODUCTS),
    "wrong beyond the first node": changing(lambda values: values[1:].zero_(), ["baddbmm", "bmm"]),
    "wrong merge": changing(lambda values: values.mul_(0.99), ["embedding_bag"]),
    "no kernel for Adam": raising(NotImplementedError("not for this device"), ["_fused_adam_"]),
}


@pytest.mark.parametrize("kind", ["cuda", "mps"])
@pytest.mark.parametrize("name", DEFECTS)
def test_a_faulty_gpu_is_left_by_auto_and_refused_by_name(kind, name):
    with stand_in(kind, defect=DEFECTS[name], is_checked=True):
        plan = prepare(config(), Path())
        with pytest.raises(ConfigError, match="failed its check") as caught:
            prepare(config(kind), Path())
    assert plan.device.type == "cpu"
    assert plan.placement.lines()[0].startswith(f"warning: the GPU {kind}:0 has failed")
    assert caught.value.at == f"--device {kind}"


def test_the_rounding_of_bfloat16_is_well_within_its_limit():
    cpu = torch.device("cpu")
    rounded, exact = (device_check._products(cpu, one) for one in (torch.bfloat16, torch.float32))
    assert 0 < device_check._error(rounded, exact) < device_check._ROUNDED_ERROR_MAX / 3


def test_a_gpu_whose_adam_takes_wrong_steps_is_left(monkeypatch):
    step = Adam.step

    def wrong(adam, parameters, *rest):
        step(adam, parameters, *rest)
        parameters[0].mul_(1.1 if parameters[0].is_cuda else 1)

    monkeypatch.setattr(Adam, "step", wrong)
    with stand_in(is_checked=True):
        assert "a step of Adam differs" in placement_of(config()).warning


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("model", ["cnn-mnist-small", "joint-32-gray"])
def test_other_rounding_passes_the_check_and_wrong_steps_do_not(model):
    rng = torch.Generator().manual_seed(0)

    def rounded(values):
        values.mul_(1 + 1e-6 * torch.randn(values.shape, generator=rng))

    with stand_in(defect=changing(rounded, PRODUCTS), is_checked=True):
        assert placement_of(config(model=model)).device.type == "cuda"
    with stand_in(defect=changing(torch.Tensor.neg_, PRODUCTS), is_checked=True):
        assert "a training step" in placement_of(config(model=model)).warning


@pytest.mark.parametrize("room", [0, 1, 5, 63])
def test_a_lack_of_memory_names_a_batch_that_fits(monkeypatch, room):
    train = Cohort.train

    def limited(cohort, *arguments):
        if cohort.scored.is_cuda and cohort._inputs.batch > room:
            with products_in("float32"):
                raise torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 1 GiB.")
        return train(cohort, *arguments)

    monkeypatch.setattr(Cohort, "train", limited)
    monkeypatch.setattr(device_check, "fault_of", lambda *_: "")
    with stand_in(is_checked=True):
        automatic = prepare(config(batch_size=64), Path())
        with pytest.raises(ConfigError, match="too little free memory") as caught:
            prepare(config("cuda", batch_size=64), Path())
        assert automatic.device.type == "cpu"
        assert caught.value.hint.partition(";")[0] in automatic.placement.warning
        if room:
            batch = int(caught.value.hint.split()[1].rstrip("`"))
            assert prepare(config("cuda", batch_size=batch), Path()).device.type == "cuda"
        else:
            assert "no batch fits" in caught.value.hint


@pytest.mark.usefixtures("pretrained")
def test_the_room_is_tried_with_the_second_critic_although_it_begins_late(monkeypatch, tmp_path):
    attached = Critic.attached

    def limited(critic, images, glance):
        if len(images) > 2:
            raise torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 1 GiB.")
        return attached(critic, images, glance)

    monkeypatch.setattr(Critic, "attached", limited)
    monkeypatch.setattr(device_check, "fault_of", lambda *_: "")
    write_shaded(tmp_path / "north", "dark", 24, side=16)
    with stand_in(is_checked=True), pytest.raises(ConfigError, match="too little") as caught:
        plan_of(f"sites:{tmp_path}", model="joint-16-gray", device="cuda", batch_size=4)
    assert "`--batch-size 2` fits" in caught.value.hint


@pytest.mark.parametrize("kind", ["cuda", "mps"])
def test_a_stored_run_keeps_auto_and_moves_to_a_machine_without_a_gpu(tmp_path, capsys, kind):
    with stand_in(kind, is_checked=True):
        p2pgan.simulate(out=tmp_path, **SMALL)
    assert re.search(f"computing on .*{kind}", capsys.readouterr().err)
    assert tomllib.loads((tmp_path / "run.toml").read_text())["device"] == "auto"
    assert next(records_of(RunDirectory(tmp_path))).body.config["device"] == kind
    p2pgan.simulate(resume=tmp_path, iterations=3)
    assert "computing on the CPU" in capsys.readouterr().err


def test_a_run_without_progress_still_warns_of_a_faulty_gpu():
    with (
        stand_in(defect=DEFECTS["no kernels"], is_checked=True),
        pytest.warns(UserWarning, match="no kernel image"),
    ):
        p2pgan.simulate(progress=False, **SMALL)


@pytest.mark.parametrize(("has_cuda", "words"), [(False, "without CUDA"), (True, "driver")])
def test_an_unused_nvidia_card_is_explained(monkeypatch, has_cuda, words):
    monkeypatch.setattr(gpus.shutil, "which", lambda name: name)
    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    monkeypatch.setattr("torch.backends.cuda.is_built", lambda: has_cuda)
    assert words in placement_of(config()).lines()[0]
    with pytest.raises(ConfigError, match=words):
        placement_of(config("cuda"))


@pytest.mark.parametrize(
    ("device", "broken", "cards"),
    [
        ("auto", None, "01201"),
        ("auto", 0, "12121"),
        ("cuda", 1, "02020"),
        ("cuda:1", None, "11111"),
    ],
)
def test_up_spreads_its_nodes_over_the_sound_cards(tmp_path, monkeypatch, device, broken, cards):
    with stand_in(cards=3), monkeypatch.context() as patch:
        patch.setattr(device_check, "fault_of", lambda card, _: "bad" * (card.index == broken))
        with gathered(config(device, nodes=5), Path(), tmp_path, UpOptions()) as family:
            taken = [family._launch(node, resume=False).config.device for node in "01234"]
            lines = spread_lines(family._placements)
    assert taken == [f"cuda:{number}" for number in cards]
    assert len(lines) == 1 + (broken is not None)


def test_up_gives_back_the_memory_of_its_trials_before_its_nodes_start(tmp_path, monkeypatch):
    events = []

    def start(family):
        events.append("start")
        raise InterruptedError

    monkeypatch.setattr(supervisor, "warm_up", lambda: None)
    monkeypatch.setattr(supervisor.NodeProcesses, "start", start)
    monkeypatch.setattr(torch.cuda, "empty_cache", lambda: events.append("freed"))
    with stand_in(cards=2), monkeypatch.context() as patch:
        patch.setattr(device_check, "fault_of", lambda *_: events.append("trial"))
        with pytest.raises(InterruptedError):
            supervisor.up(config(), Path(), tmp_path, on_progress=print, say=print)
    assert events[-3:] == ["trial", "freed", "start"]


def test_nodes_with_and_without_a_gpu_share_a_folder_and_keep_their_batches(tmp_path):
    batches = {"0": 24, "1": 6}
    for node, batch in batches.items():
        plan = prepare(config(batch_size=batch), Path())
        directory = share_directory(plan, tmp_path, "run", node)
        keep_local(directory, node, Local(unshared(plan.config, directory)), print)
    assert {n: resumed_config(directory, {}, node=n).batch_size for n in batches} == batches
