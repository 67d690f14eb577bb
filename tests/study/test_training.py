"""In a study with the default model, each site contributes its own part and nothing else."""

import socket
from pathlib import Path

import pytest
import torch

import p2pgan
from p2pgan.gan.sites._parts import Parts
from p2pgan.run.results.saved import Run
from tests.daemon.forked import Forked
from tests.docs.terminal import done
from tests.sites import write_shaded


def run_both(founder, other):
    sites = [Forked("-m", "p2pgan", "study", *command.split()) for command in (founder, other)]
    assert [site.wait(140) for site in sites] == [0, 0]
    saved = [Run.open(Path(name)) for name in "ab"]
    one, other = (run.checkpoint(run.saved_nodes[0]).generator for run in saved)
    assert torch.equal(one, other)
    return Parts.of(one, saved[0].model.sites)


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_default_study_of_64_pixels_ends_with_both_parts_and_goes_on(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("images/a"), "dark", 40, side=64)
    write_shaded(Path("images/b"), "light", 40, side=64)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    small = "-i 24 --set exchange_every=8 --set score.scorer=random --set score.samples=32"
    done(f"study new a --data images/a --name a --address {address} {small} --set score.times=1")
    ticket = done("study invite a b").strip()
    parts = run_both("run a", f"join b {ticket} --data images/b --address none --yes")
    assert sorted(parts.iterations()) == [0] * 6 + [24, 24]
    brightness = p2pgan.open("b").sample(60).mean((1, 2, 3))
    assert 0.25 < float((brightness > 0.2).float().mean()) < 0.75
    assert float((brightness.abs() > 0.2).float().mean()) > 0.9
    assert sorted(run_both("extend a --iterations 8", "run b").iterations())[-2:] == [32, 32]
