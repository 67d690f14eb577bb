"""The comparison of a device with the processor."""

import pytest
import torch

from p2pgan.plan import device_check


def test_a_trial_compares_the_device_with_the_processor_in_full_precision(monkeypatch):
    def trained(name, device, more):
        if device == "cpu":
            assert not more
            return torch.tensor([1.0, 0.0]), 2.0
        return torch.tensor([3.0, 4.0]), {"float32": 5.0, "bfloat16": 7.0}[more["train.precision"]]

    monkeypatch.setattr(device_check, "_trained", trained)
    monkeypatch.setattr(device_check, "found", torch.device)
    monkeypatch.setattr(device_check, "fault_of", lambda *_: "")
    monkeypatch.setattr(
        device_check, "_TRIALS", [("mlp-digits", "float32"), ("joint-64", "bfloat16")]
    )
    assert list(device_check.trials("cuda")) == [
        ("mlp-digits, float32", pytest.approx(0.6), 5, 2, ""),
        ("joint-64, bfloat16", pytest.approx(0.6), 7, 2, ""),
    ]
    assert [one.per_s for one in device_check.trials("cuda", has_pretrained=False)] == [5]
