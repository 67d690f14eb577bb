"""Names a site of a study whose changes are far larger than those of the others.

A study's networks are the sum of all contributions, which every site must agree on. So no site can
leave one out by itself, and the members have to remove the site that is named.
"""

from collections.abc import Iterator, Mapping

from p2pgan.mixing._guard import step_between
from p2pgan.protocol._suspicions import Steps
from p2pgan.record.schema import PeerOutOfLine
from p2pgan.run.plan import RunPlan
from p2pgan.study.contributions import Contribution


class Watch:
    """Compares what each site has added to its contribution since the last look."""

    def __init__(self, plan: RunPlan, us: str) -> None:
        kind, self._us = plan.model.kind, us
        self._is_on = plan.is_watchful and kind.merging != "newest" and not kind.traits.is_private
        self._trained = plan.model.generator.parameters
        self._seen: dict[str, Contribution] = {}
        self._steps = Steps()

    def look(self, contributions: Mapping[str, Contribution]) -> Iterator[PeerOutOfLine]:
        """Yields the news about any site, even this one. Call it after each of its rounds."""
        if not self._is_on:
            return
        before, self._seen, steps = self._seen, dict(contributions), {}
        for site in before.keys() & contributions.keys():
            old, new = before[site], contributions[site]
            if (iterations := new.share.iterations - old.share.iterations) > 0:
                change = step_between(old.sum_P[: self._trained], new.sum_P[: self._trained])
                steps[site] = change, iterations
        round_ = contributions[self._us].share.round
        yield from self._steps.note(steps, round_)


def warning_of(news: PeerOutOfLine) -> str:
    return (
        f"warning: the changes of `{news.peer}` are many times as large as the other sites', and "
        "may spoil the generator; have that site checked, or remove it from the study"
    )
