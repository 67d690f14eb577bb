"""The classifiers of revision 4 or less, which see pixels in [-1, 1]."""

from dataclasses import replace

import torch

from p2pgan.gan.models import CLASSIFIERS, Model
from p2pgan.gan.networks import Network


def before_revision_5(current: Model) -> Model:
    """Returns a model as stored runs of revision 4 or less have it.

    Their classifiers keep pixels in [-1, 1], and all other models are the same.
    """
    if current.name not in CLASSIFIERS:
        return current
    return replace(current, generator=Network(current.generator.layers[1:]))


def for_unit_range(classifier: Model, vector_P: torch.Tensor) -> torch.Tensor:
    """Converts the weights of a classifier of revision 4 or less to pixels in [0, 1].

    An MLP then computes the same outputs. The CNN's differ through the image's border, because
    its first convolution now pads with black instead of gray.
    """
    converted_P = vector_P.clone()
    weight, bias, *_ = classifier.generator.views(converted_P[None])
    is_kernel = weight.dim() == 5
    sums = weight.sum((2, 3, 4)) if is_kernel else weight.sum(1)
    bias -= sums.view_as(bias)
    weight *= 2
    return converted_P
