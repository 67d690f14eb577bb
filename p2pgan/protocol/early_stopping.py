"""Early stopping: ends training when the FID has stopped improving."""

import math


class Patience:
    """Counts the scores since the lowest FID; `limit` is `score.patience`."""

    STATE = ("lowest", "waited")

    def __init__(self, limit: int) -> None:
        self.limit, self.lowest, self.waited = limit, math.inf, 0

    def note(self, fid: float | None) -> None:
        """Counts a score. `None` means a diverged generator and counts as no improvement."""
        self.waited += 1
        if fid is not None and fid < self.lowest:
            self.lowest, self.waited = fid, 0

    @property
    def is_over(self) -> bool:
        """Whether the patience is used up, so that training should end."""
        return 0 < self.limit <= self.waited
