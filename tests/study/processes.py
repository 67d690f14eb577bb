"""Two sites of a study as real processes."""

import socket
from pathlib import Path

import torch

from p2pgan.gan.sites._parts import Parts
from p2pgan.run.results.saved import Run
from tests.daemon.forked import Forked
from tests.docs.terminal import wait_until


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"127.0.0.1:{probe.getsockname()[1]}"


def run_both(founder, other):
    with Forked("-m", "p2pgan", "study", *founder.split()) as a:
        wait_until(lambda: "listens at" in a.output, a)  # a site with a result waits only briefly
        with Forked("-m", "p2pgan", "study", *other.split()) as b:
            assert (a.wait(), b.wait()) == (0, 0), (a.output, b.output)
    saved = [Run.open(Path(command.split()[1])) for command in (founder, other)]
    one, other = (run.checkpoint(run.saved_nodes[0]).generator for run in saved)
    assert torch.equal(one, other)
    return Parts.of(one, saved[0].model.sites)
