"""The discriminators of the `joint-` and `parts-` models."""

from collections.abc import Sequence
from typing import Final

from torch import Tensor, nn

from p2pgan.gan.sites._heads import STAGE_HEADS, Head
from p2pgan.gan.sites.networks import SiteGenerator

_NARROW_HEADS: Final = {64: (32, 32, 32), 128: (64, 64), 256: (256,)}
"""The widths of the head on each stage of the frozen network, by that stage's width."""

_CODE_GAIN: Final = 4.0
"""The factor on an image's code. It makes the heads learn their conditioning faster."""


class JointDiscriminator(nn.Module):
    """The discriminator of the `joint-` models: narrow heads, which are cheap to send.

    Its heads are conditioned on `code` values: an image's description and its class.
    """

    def __init__(self, views: int, code: int) -> None:
        super().__init__()
        of_view = [*_NARROW_HEADS.items()]
        self.heads = nn.ModuleList(Head(widths, code, inputs) for inputs, widths in of_view * views)

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        code = _CODE_GAIN * code
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]


class PartsDiscriminator(nn.Module):
    """The discriminator of the `parts-` models: heads on two stages, or on three if `is_deep`."""

    def __init__(
        self, views: int, parcel: nn.Module | None = None, *, is_deep: bool = False
    ) -> None:
        super().__init__()
        of_view = STAGE_HEADS if is_deep else STAGE_HEADS[:2]
        self.heads = nn.ModuleList(Head(widths, SiteGenerator.CODE) for widths in of_view * views)
        self.parcel = parcel
        """What travels with the heads when neighbors swap them."""

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]
