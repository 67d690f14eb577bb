"""Two sites of a study as real processes."""

import json
import socket
from pathlib import Path

import torch

from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.run.results.saved import Run
from tests.daemon.forked import Forked
from tests.docs.terminal import done, wait_until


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
    return one, saved[0].model


def parts_of_both(founder, other):
    generator, model = run_both(founder, other)
    return Parts.of(generator, model.sites)


def status(folder):
    return json.loads(done(f"study status {folder} --json"))


def run_stored(founder, other):
    """Runs two stored sites to the end, with their images and the founder's port in new places."""
    address = free_address()
    done(f"study address {other} a {address}")
    run = "-m", "p2pgan", "study", "run"
    with Forked(*run, founder, "--data", "images/a", "--address", address) as a:
        wait_until(lambda: "listens at" in a.output, a)  # a site with a result waits only briefly
        with Forked(*run, other, "--data", "images/b") as b:
            for site in (a, b):
                site.wait()
                assert "p2pgan sample" in site.output, site.output
    assert status(founder)["digest"] == status(other)["digest"] is not None
    return [row["iterations"] for row in status(other)["members"]]
