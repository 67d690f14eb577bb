"""Early stopping: ends training when the FID has stopped improving."""

import math
from typing import ClassVar


class Patience:
    """Early stopping: ends training after `limit` scores in a row without a new lowest FID.

    A limit of 0 turns it off.
    """

    STATE: ClassVar = {"lowest": "lowest", "waited": "waited"}

    def __init__(self, limit: int) -> None:
        self.limit, self.lowest, self.waited = limit, math.inf, 0

    def note(self, fid: float | None) -> None:
        """Records an FID score. `None` means a diverged generator, and counts as no improvement."""
        self.waited += 1
        if fid is not None and fid < self.lowest:
            self.lowest, self.waited = fid, 0

    @property
    def is_over(self) -> bool:
        """Whether the FID has not improved for `limit` scores in a row, so that training should
        end."""
        return 0 < self.limit <= self.waited
