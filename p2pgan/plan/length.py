"""The length of a run, and the rounds after which it is scored."""

from typing import NamedTuple


class Length(NamedTuple):
    """So many iterations, in rounds. A time limit in lockstep corrects it as the run goes on."""

    iterations: int
    exchange_every: int
    given_every: int | None
    """The rounds between scores, unless they follow from `score_times`."""
    score_times: int

    @property
    def rounds(self) -> int:
        """The number of rounds. The last one may be shorter, and also ends with an exchange."""
        return -(-self.iterations // self.exchange_every)

    @property
    def score_every(self) -> int:
        """The rounds between scores; 0 if no round but the last is scored by its number."""
        if self.given_every is not None:
            return self.given_every
        return max(1, round(self.rounds / self.score_times))

    def is_scored(self, round_: int) -> bool:
        """Whether generators are scored after `round_` (counted from 1). The last always is."""
        every = self.score_every
        return round_ >= self.rounds or (every > 0 and round_ % every == 0)
