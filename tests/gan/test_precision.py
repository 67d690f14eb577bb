"""Precision, the switches of a GPU, and the cores that a node takes."""

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import common_settings, told_settings, with_settings
from p2pgan.gan import hardware
from p2pgan.gan.hardware import cores, products_in
from p2pgan.plan import device_check
from tools.studies.precision import Bfloat16ByRounding


@pytest.fixture(autouse=True)
def gpu_in_use(monkeypatch, request):
    if "switches" in request.node.name:
        monkeypatch.setattr(torch.cuda, "is_initialized", lambda: True)


def switches():
    return [torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32]


@pytest.mark.parametrize(("precision", "value"), [("float32", False), ("tf32", True)])
def test_switches_are_set_and_set_back(precision, value):
    """By default convolutions would be rounded too; and others in the process keep their own."""
    before = switches()
    with products_in(precision):
        assert switches() == [value, value]
    assert switches() == before


def precisions():
    kinds = torch.backends.cuda.matmul, torch.backends.cudnn.conv, torch.backends.cudnn.rnn
    return {kind.fp32_precision for kind in kinds}


@pytest.mark.parametrize(("precision", "inside"), [("float32", "ieee"), ("tf32", "tf32")])
@pytest.mark.parametrize("chosen", ["ieee", "tf32"])
def test_a_run_and_the_switches_of_its_script_do_not_override_each_other(precision, inside, chosen):
    before = torch.backends._get_fp32_precision_state()
    try:
        torch.backends.fp32_precision = chosen
        with products_in(precision):
            assert precisions() == {inside}
            assert switches() == [inside == "tf32"] * 2
        assert precisions() == {chosen}
        torch.backends.fp32_precision = other = "ieee" if chosen == "tf32" else "tf32"
        assert precisions() == {other}
    finally:
        torch.backends._set_fp32_precision_state(before)


def test_switches_are_set_back_after_an_error():
    before = switches()
    with pytest.raises(RuntimeError), products_in("tf32"):
        raise RuntimeError
    assert switches() == before


def test_switches_are_set_back_when_the_last_thread_leaves():
    before, first, second = switches(), products_in("float32"), products_in("float32")
    first.__enter__()
    second.__enter__()
    first.__exit__(None, None, None)
    assert switches() == [False, False]
    second.__exit__(None, None, None)
    assert switches() == before


def test_switches_are_left_alone_where_no_gpu_is_in_use(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: False)
    before = switches()
    with products_in("float32"):
        assert switches() == before


def test_a_gpu_without_room_is_one_clear_error():
    with pytest.raises(p2pgan.ConfigError, match="allocate 2 GiB"), products_in("float32"):
        raise torch.OutOfMemoryError("CUDA out of memory. Tried to allocate 2 GiB. GPU 0 has")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "loss"),
    [
        ("mlp-digits", "wgan-gp"),
        ("cnn-mnist-small", "nonsaturating"),
        ("cnn-cifar10-small", "hinge"),
        ("res-28-gray", "relativistic"),
    ],
)
def test_bfloat16_takes_nearly_the_steps_of_float32(monkeypatch, name, loss):
    def change(precision):
        settings = {"train.loss": loss, "batch_size": 4, "train.learning_rate": 1e-4}
        return device_check._trained(name, "cpu", settings | {"train.precision": precision})[0]

    exact = change("float32")
    for has_it in (False, True):
        monkeypatch.setattr(hardware, "has_bfloat16", lambda _, has_it=has_it: has_it)
        with Bfloat16ByRounding():
            rounded = change("bfloat16")
        assert torch.cosine_similarity(rounded, exact, dim=0) > 0.97
        assert rounded.equal(exact) != has_it


def test_nodes_of_different_precision_have_the_same_common_settings():
    rounded = with_settings(RunConfig(), {"train.precision": "bfloat16"})
    assert common_settings(rounded) == common_settings(RunConfig())
    assert told_settings(rounded) == told_settings(RunConfig())


@pytest.mark.parametrize(
    ("files", "count"),
    [
        ({}, 8),
        ({"cpu.max": "max 100000"}, 8),
        ({"cpu.max": "250000 100000"}, 2),
        ({"cpu.max": "50000 100000"}, 1),
        ({"cpu/cpu.cfs_quota_us": "300000\n", "cpu/cpu.cfs_period_us": "100000\n"}, 3),
        ({"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, 8),
    ],
)
def test_cores_follow_a_containers_quota(tmp_path, monkeypatch, files, count):
    monkeypatch.setattr(torch, "get_num_threads", lambda: 8)
    (tmp_path / "cpu").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert cores(tmp_path) == count


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("version", [1, 2])
def test_the_lowest_quota_among_the_parents_counts(tmp_path, monkeypatch, version, seed):
    monkeypatch.setattr(torch, "get_num_threads", lambda: 8)
    monkeypatch.setattr("p2pgan.system.limits._MEMBERSHIP", tmp_path / "own")
    (tmp_path / "own").write_text("0::/a/b/c\n" if version == 2 else "3:cpu,cpuacct:/a/b/c\n0::/\n")
    quotas = np.random.default_rng(seed).choice([0, 0, 2, 3, 5, 12], 4).tolist()
    for cgroup, quota in zip(["", "a", "a/b", "a/b/c", "a/other"], [*quotas, 1], strict=True):
        folder = tmp_path / ("" if version == 2 else "cpu") / cgroup
        folder.mkdir(parents=True, exist_ok=True)
        if version == 2:
            (folder / "cpu.max").write_text(f"{quota * 1000 or 'max'} 1000\n")
        else:
            (folder / "cpu.cfs_quota_us").write_text(f"{quota * 1000 or -1}\n")
            (folder / "cpu.cfs_period_us").write_text("1000\n")
    assert cores(tmp_path) == min([8, *filter(None, quotas)])
