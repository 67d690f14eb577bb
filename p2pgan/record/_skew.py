"""Measures how unlike the classes of the nodes' training images are, and whom that harms."""

import numpy as np

from p2pgan.config._model_kind import model_kind


def minds_skew(model: str | None) -> bool:
    """Returns whether a model is a plain network, which does not keep unlike sites apart."""
    return model_kind(model).family in ("dense", "convolutional")


def class_skew(counts_NC: np.ndarray) -> float:
    """Returns the share of all images that must change their class to make the nodes alike.

    `counts_NC` has each node's images by class. The result is the total variation between each
    node's class mix and the overall mix, less that of a random split. One class at each of ten
    nodes gives 0.8.
    """
    if not (total := counts_NC.sum()):
        return 0.0
    even_NC = np.outer(counts_NC.sum(1), counts_NC.sum(0)) / total
    chance_NC = np.sqrt(2 / np.pi * even_NC)  # about the mean deviation of a Poisson count
    return float((abs(counts_NC - even_NC) - chance_NC).sum() / (2 * total))
