"""Measures how unlike the classes of the nodes' training images are, and whom that harms."""

import numpy as np

from p2pgan.config._model_kind import model_kind


def minds_skew(model: str | None) -> bool:
    """Returns whether a model is a plain network, which does not keep unlike sites apart."""
    return model_kind(model).family in ("dense", "convolutional")


def class_skew(counts_NC: np.ndarray) -> float:
    """Returns the share of all images that must change their class to make the nodes alike.

    `counts_NC` has each node's images by class. The result is the total variation between each
    node's class mix and the overall mix. As in Cohen's kappa, it is scaled so that a random split
    gives 0, however small the shards. One class at each of ten nodes gives 0.9.
    """
    if not (total := counts_NC.sum()):
        return 0.0
    even_NC = np.outer(counts_NC.sum(1), counts_NC.sum(0)) / total
    chance_NC = np.sqrt(2 / np.pi * even_NC)  # about the mean deviation of a Poisson count
    seen, chance = (one.sum() / (2 * total) for one in (abs(counts_NC - even_NC), chance_NC))
    return float((seen - chance) / max(1 - chance, 0.5))  # tiny shards leave no room to measure
