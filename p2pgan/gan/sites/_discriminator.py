"""The discriminator of the `parts-` models."""

from collections.abc import Sequence

from torch import Tensor, nn

from p2pgan.gan.sites._heads import STAGE_HEADS, Head
from p2pgan.gan.sites.networks import SiteGenerator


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
