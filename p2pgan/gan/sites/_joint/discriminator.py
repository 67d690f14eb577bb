"""The discriminator of the `joint-` models, which all sites train together and average."""

from collections.abc import Sequence
from typing import Final

from torch import Tensor, nn

from p2pgan.gan.sites._joint.segmenter import Segmenter
from p2pgan.gan.sites._shared.layers import Head

_NARROW_HEADS: Final = {64: (32, 32, 32), 128: (64, 64), 256: (256,)}
"""The widths of the head on each stage of the frozen network, by that stage's width."""

_CODE_GAIN: Final = 4.0
"""The factor on an image's code. It makes the heads learn their conditioning faster."""


class JointDiscriminator(nn.Module):
    """The discriminator of the `joint-` models: narrow heads, which are cheap to send.

    Its heads are conditioned on `code` values: an image's description and its class. For a
    model with masks, a segmenter for each view tells which mask fits an image.
    """

    def __init__(self, views: int, code: int, channels: int = 0, mask_labels: int = 0) -> None:
        super().__init__()
        of_view = [*_NARROW_HEADS.items()]
        self.heads = nn.ModuleList(Head(widths, code, inputs) for inputs, widths in of_view * views)
        if mask_labels:
            segmenters = (Segmenter(channels, [*_NARROW_HEADS], mask_labels) for _ in range(views))
            self.segmenters = nn.ModuleList(segmenters)

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        code = _CODE_GAIN * code
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]
