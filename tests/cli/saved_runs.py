"""Run directories with networks that nobody has trained."""

import networkx as nx
import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.config.training import TrainConfig
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.plan import model_of
from p2pgan.record.rundir import RunDirectory


def save_run(path, config, networks, ema=None):
    """A run whose nodes have these networks, and no log.

    Args:
        path: the directory.
        config: with a model.
        networks: of each node, by its id.
        ema: running mean of every generator.
    """
    directory = RunDirectory.create(path, name="")
    directory.run_toml.write_text(to_toml(config))
    files.write(Overlay("trial", nx.path_graph(config.nodes or 1)), directory.overlay_json)
    for node, vectors in networks.items():
        checkpoint = Checkpoint(vectors=vectors, run="trial", node=node, iterations=7, ema=ema)
        save(directory.checkpoint(node), checkpoint, model_of(config))
    return path


def initial(config, net="G", seed=0):
    """A network before its training."""
    return model_of(config).networks[net].initial_vector(np.random.default_rng(seed), "he")


CLASSES = RunConfig(
    model="mlp-mnist-small",
    dataset="own",
    classes=("a", "b", "c"),
    train=TrainConfig(conditional=True),
)
"""Generators that know three classes."""
