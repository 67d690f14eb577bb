"""The sites' verdicts on the last generator, which travel with their votes.

A site that has passed the generator counts only for those that hold the same one. A leak counts
for all, since their generators have learned from the same images.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.messages import MAX_LEAKS, Confirm
from p2pgan.record.schema import CheckOutcome, SiteChecked

_PASSES: Final[tuple[CheckOutcome | None, ...]] = (None, "inconclusive", "no leak found")
"""The outcomes by their byte in `Confirm.passes`."""


class SiteVerdicts:
    """What one node knows of all sites' verdicts. It logs each, and the daemon stores it."""

    def __init__(self, core: Core) -> None:
        self._core, self._fingerprint = core, ""
        self._outcomes: dict[str, CheckOutcome] = {}

    def __bool__(self) -> bool:
        return bool(self._outcomes)

    def begin(self, fingerprint: str, own: Sequence[SiteChecked]) -> None:
        """Takes what the node knows of a generator that it has just saved."""
        if fingerprint != self._fingerprint:
            self._fingerprint = fingerprint
            self._outcomes = dict.fromkeys(self._leaks(), "leak")
        for one in own:
            self._note(one.site, one.outcome)

    def hear(self, message: Confirm, members: Sequence[str]) -> None:
        """Takes a vote. `members` are empty unless it is for the same generator and roster."""
        for site in message.leaks if self else ():
            self._note(site, "leak")
        for site, number in zip(members if self else (), message.passes, strict=False):
            if number < len(_PASSES) and (outcome := _PASSES[number]):
                self._note(site, outcome)

    def told(self, message: Confirm, members: Sequence[str]) -> Confirm:
        """Returns a vote with the verdicts."""
        if not self:
            return message
        outcomes = (self._outcomes.get(site) for site in members)
        passes = bytes(_PASSES.index(one) if one in _PASSES else 0 for one in outcomes)
        return replace(message, passes=passes, leaks=tuple(self._leaks()[:MAX_LEAKS]))

    def _leaks(self) -> list[str]:
        return sorted(site for site, outcome in self._outcomes.items() if outcome == "leak")

    def _note(self, site: str, outcome: CheckOutcome) -> None:
        known = self._outcomes.get(site)
        # A few names suffice to stop a release, and a neighbor could invent any number.
        is_leak = outcome == "leak" and known != "leak" and len(self._leaks()) < MAX_LEAKS
        if is_leak or (known is None and outcome != "leak"):
            self._outcomes[site] = outcome
            self._core.log(SiteChecked(site=site, outcome=outcome))
