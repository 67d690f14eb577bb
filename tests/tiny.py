"""Makes site models cheap, for tests of everything but what they learn.

The generator and the discriminator keep their sizes, so messages and stored networks do too.
"""

from contextlib import contextmanager
from functools import cache
from pkgutil import resolve_name

import pytest

from p2pgan.gan.scoring import resnet
from p2pgan.images.joint import critic

_WIDTH = 4
_read_weights = resnet.read_weights


@cache
def narrow_weights(path):
    """Returns the pretrained ResNet with only a few maps between each block's two convolutions."""

    def narrowed(name, tensor):
        if tensor.dim() and (".conv1." in name or ".bn1." in name):
            return tensor[:_WIDTH]
        return tensor[:, :_WIDTH] if ".conv2." in name else tensor

    return {name: narrowed(name, one).clone() for name, one in _read_weights(path).items()}


ROUGH = {
    "p2pgan.images.joint.features._WHITENING_BATCHES": 1,
    "p2pgan.images.joint.networks.JointGenerator.PRIOR_STEPS": 1,
}

TINY = ROUGH | {
    "p2pgan.gan.scoring.resnet.read_weights": narrow_weights,
    "p2pgan.gan.scoring.dino._SCORED_BLOCK": 0,
    "p2pgan.gan.scoring.efficientnet.SIDE": 32,
    "p2pgan.images.joint.critic.SIDE": 28,
    "p2pgan.images.joint.critic.TAPS": (0,),
    "p2pgan.images.joint.features.SIDE_MAX": 0,  # Winograd's form pays only for wide layers
    "p2pgan.images.joint.shampoo._SIDE_MAX": 16,
}

FULL_SIZE = {name: resolve_name(name) for name in TINY}


@contextmanager
def patched(values):
    with pytest.MonkeyPatch.context() as patch:
        for name, value in values.items():
            patch.setattr(name, value)
        # The critic's network is loaded for one size.
        patch.setattr(critic, "frozen_dino", cache(critic.frozen_dino.__wrapped__))
        yield


def are_models_tiny():
    return resnet.read_weights is narrow_weights
