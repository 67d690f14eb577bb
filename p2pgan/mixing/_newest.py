"""The mixer of a generator that has a part for each site: of two copies, the newer one wins.

Shape letters: P values of the generator.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from torch import Tensor

from p2pgan.mixing.averaging import Incoming
from p2pgan.mixing.mixers import Forgetful


class Versions(NamedTuple):
    """How new the pieces of a generator are. Each is named by the id of a site's node."""

    parts: Mapping[str, int] = {}
    """The iterations that each part has trained."""
    groups: Mapping[str, int] = {}
    """How often each site has written the description of its groups of images."""

    def since(self, before: "Versions") -> "Versions":
        """Returns the pieces that have changed since `before`."""
        return Versions(*map(_changed, self, before))

    def kept_in(self, after: "Versions") -> "Versions":
        """Returns the pieces that are still the same in `after`."""
        return self.since(self.since(after))


def _changed(now: Mapping[str, int], before: Mapping[str, int]) -> dict[str, int]:
    return {site: version for site, version in now.items() if version != before.get(site)}


class NewestWins(Forgetful):
    """Keeps the newest copy of each part of a generator, and averages nothing.

    Args:
        take_newer: copies into the first flat weights whatever is newer in the second.
        versions: reads the versions from flat weights.
    """

    def __init__(
        self, take_newer: Callable[[Tensor, Tensor], None], versions: Callable[[Tensor], Versions]
    ) -> None:
        self._take_newer, self._versions = take_newer, versions
        self.taken: list[Versions] = []
        """For each generator received in the last call, the pieces that the node has kept."""

    def __call__(
        self, own_P: Tensor, incoming: Sequence[Incoming], own_weight: float = 1.0
    ) -> list[float]:
        """Takes the newer pieces of `incoming` into `own_P`, in place.

        Returns NaN for each received generator, because none has a share in a mean.
        """
        del own_weight
        held, taken = self._versions(own_P), []
        for arrival in incoming:
            self._take_newer(own_P, arrival.vector_P)
            before, held = held, self._versions(own_P)
            taken.append(held.since(before))
        self.taken = [pieces.kept_in(held) for pieces in taken]
        return [math.nan] * len(incoming)


@contextmanager
def keeping_newest(
    own_P: Tensor, arrivals: Iterable[Tensor], take_newer: Callable[[Tensor, Tensor], None]
) -> Iterator[None]:
    """Lets its body replace only those pieces of `own_P` of which `arrivals` has a newer copy."""
    newest_P = own_P.clone()
    for vector_P in arrivals:
        take_newer(newest_P, vector_P)
    yield
    own_P.copy_(newest_P)
