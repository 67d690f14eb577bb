"""Reads what a finished simulation of `mlp-digits` has stored."""

from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.record.reader import read
from p2pgan.types import COORDINATOR, NETS

PAIR = model("mlp-digits")


def files(folder):
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}


def log(finished):
    return list(read(finished.directory.events))


def bodies(finished, kind):
    """Node and body of every record of a kind."""
    records = read(finished.directory.events)
    return [(record.node, record.body) for record in records if type(record.body) is kind]


def saved(finished, node):
    return load(finished.directory.checkpoint(node), PAIR)


def vectors(finished, node):
    saved = load(finished.directory.checkpoint(str(node)), PAIR).vectors
    return {str(net): saved[net] for net in NETS}


def saved_workers(finished):
    """Workers with a discriminator at the end."""
    folders = (finished.directory.path / "nodes").iterdir()
    return sorted(folder.name for folder in folders if folder.name != COORDINATOR)


def assert_near(got_P, wanted_P):
    """Float32 against float64: to 1e-5, but for a few values with hardly a gradient."""
    difference_P = (got_P.double() - wanted_P).abs()
    assert (difference_P > 1e-5).double().mean() < 1e-3
    assert difference_P.max() < 1e-3
