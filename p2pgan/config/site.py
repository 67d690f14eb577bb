"""What is configured of images that only one node has."""

import msgspec

from p2pgan.config.values import check

TOGETHER = ("none", "folder", "name:SEPARATOR")
"""Which images can be kept together."""


class SiteConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How a node divides its own images (`data`, or a subfolder of `sites:PATH`), and what it tells
    of them."""

    together: str = "none"
    """Images that go into one part, for training or for tests, such as those of a patient:
    `folder`: of one subfolder of a class; `name:SEPARATOR`: with the same beginning of the file
    name, up to the separator, such as `name:_`; `none`: each for itself."""
    test_share: float = 0.1
    """Share of the images that are kept for scores, and never trained on."""
    share_classes: bool = False
    """Whether a node with private images (`data`, or differential privacy) writes into its log how
    many it has of each class, and the names of the classes. Readers of the log see them."""

    def __post_init__(self) -> None:
        kind, _, separator = self.together.partition(":")
        is_known = self.together in ("none", "folder") or (kind == "name" and bool(separator))
        expected = "`none`, `folder` or `name:SEPARATOR`, such as `name:_`"
        check(is_known, "site.together", expected, self.together)
        check(0 < self.test_share < 1, "site.test_share", "a share in (0, 1)", self.test_share)
