"""What is configured of images that only one node has."""

import msgspec

from p2pgan.config.values import check

TOGETHER = ("none", "folder", "name:SEPARATOR")
"""Which images can be kept together."""


class SiteConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A node's own images (`data`, or a subfolder of `sites:PATH`)."""

    together: str = "none"
    """Images, such as a patient's, never split between training and tests. `folder`: a subfolder of
    a class; `name:SEPARATOR`: file names equal up to the separator."""
    test_share: float = 0.1
    """Share of images held out for scores."""
    share_classes: bool = False
    """Log class names and counts, for the log's readers to see, even of private images (`data`, or
    differential privacy)."""

    def __post_init__(self) -> None:
        kind, _, separator = self.together.partition(":")
        is_known = self.together in ("none", "folder") or (kind == "name" and bool(separator))
        expected = "`none`, `folder` or `name:SEPARATOR`, such as `name:_`"
        check(is_known, "site.together", expected, self.together)
        check(0 < self.test_share < 1, "site.test_share", "a share in (0, 1)", self.test_share)
