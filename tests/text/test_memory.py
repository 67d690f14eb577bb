"""Running out of memory gives one sentence, whichever library notices it."""

import mmap
import sys

import numpy as np
import pytest
import torch

from p2pgan.cli import app
from p2pgan.errors import out_of_memory

TOO_MUCH = 2**60


@pytest.mark.parametrize(
    "allocate",
    [bytearray, lambda n: np.empty(n, np.uint8), torch.empty, lambda n: mmap.mmap(-1, n)],
    ids=["python", "numpy", "torch", "mmap"],
)
def test_the_command_says_it_in_one_line(monkeypatch, capsys, allocate):
    monkeypatch.setattr(app, "app", lambda prog_name: allocate(TOO_MUCH))
    monkeypatch.setattr(sys, "argv", ["p2pgan"])
    with pytest.raises(SystemExit, match="1"):
        app.main()
    (line,) = capsys.readouterr().err.splitlines()
    assert "out of memory" in line


@pytest.mark.parametrize("error", [RuntimeError("shapes differ"), OSError(2, "no"), KeyError()])
def test_other_errors_stay_what_they_are(error):
    assert out_of_memory(error) is None
