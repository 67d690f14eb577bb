"""The switches of a GPU's products: set while we train, and only then."""

import pytest
import torch

from p2pgan.gan.hardware import Precision, products_in


@pytest.fixture(autouse=True)
def gpu_in_use(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: True)


def switches() -> list[str]:
    conv = torch.backends.cudnn.conv  # type: ignore[attr-defined]
    return [torch.backends.cuda.matmul.fp32_precision, conv.fp32_precision]


@pytest.mark.parametrize(("precision", "value"), [("float32", "ieee"), ("tf32", "tf32")])
def test_switches_are_set_and_set_back(precision: Precision, value: str) -> None:
    """By default convolutions would be rounded too; and others in the process keep their own."""
    before = switches()
    with products_in(precision):
        assert switches() == [value, value]
    assert switches() == before


def test_switches_are_set_back_after_an_error() -> None:
    before = switches()
    with pytest.raises(RuntimeError), products_in("tf32"):
        raise RuntimeError
    assert switches() == before


def test_switches_are_set_back_when_the_last_thread_leaves():
    before, first, second = switches(), products_in("float32"), products_in("float32")
    first.__enter__()
    second.__enter__()
    first.__exit__(None, None, None)
    assert switches() == ["ieee", "ieee"]
    second.__exit__(None, None, None)
    assert switches() == before


def test_switches_are_left_alone_where_no_gpu_is_in_use(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_initialized", lambda: False)
    before = switches()
    with products_in("float32"):
        assert switches() == before
