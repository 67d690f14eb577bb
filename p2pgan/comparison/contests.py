"""Decides which differences of a comparison are real and which method wins.

A *contest* is among the arms along one axis of the grid. Its *leader* has the lowest FID of those
that may win, and meets each other arm in a t-test on the seeds that both have. A seed fixes the
shards, the first weights and the latents of the scores, so pairing removes much of the chance.
"""

import math
import statistics
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from p2pgan.comparison.read import Arm, GridResults, RunResults
from p2pgan.data.datasets import DATASETS
from p2pgan.text.wording import figure_text

FALSE_ALARM: Final = 0.05
"""The chance that a contest of equal methods finds a difference. All pairs share it evenly."""

SEEDS_MAX: Final = 100
"""The most seeds that are suggested for deciding a difference."""

NEGLIGIBLE: Final = 0.1
"""Methods count as equal if `SEEDS_MAX` seeds would not decide, and their gap is below this."""

_SEEDS_MIN: Final = 3
"""What to suggest while a single seed gives no spread to estimate from."""

_POWER: Final = 0.84
"""The normal quantile of 80 %, the chance with which the suggested seeds decide."""

COPIES: Final = "quality.copies.mean"

Flaw = Literal["", "copies", "diverged"]


class FidGap(NamedTuple):
    """How much higher an arm's FID is than the leader's."""

    seeds: int
    """The number of seeds that both have."""
    is_relative: bool
    """Whether the figures are shares of the leader's FID, which needs positive scores."""
    mean: float
    low: float
    high: float
    """The ends of the confidence interval; infinite with one seed."""
    more_seeds: int | None
    """The further seeds that would probably decide; 0 if it is decided, `None` if too many."""

    @property
    def is_real(self) -> bool:
        return self.low > 0 or self.high < 0


class Contestant(NamedTuple):
    """An arm in a contest."""

    arm: Arm
    name: str
    flaw: Flaw
    """Why it cannot win, whatever its FID."""
    gap: FidGap | None
    """`None` for the leader, and for an arm that has no seed in common with it."""


class Contest(NamedTuple):
    """The arms along one axis of a grid, with the leader first and the flawed ones last."""

    among: Mapping[str, Any]
    """The values of the other axes."""
    entries: Sequence[Contestant]

    @property
    def winner(self) -> Contestant | None:
        """The leader, if it is better beyond chance than all rivals that may win, and has any."""
        leader, *others = self.entries
        is_ahead = all(one.flaw or (one.gap and one.gap.low > 0) for one in others)
        has_rivals = not all(one.flaw for one in others)
        return leader if is_ahead and has_rivals and not leader.flaw else None

    def to_dict(self) -> dict[str, Any]:
        entries = [
            {
                "name": one.name,
                "flaw": one.flaw or None,
                "gap": one.gap and {**one.gap._asdict(), "is_decided": one.gap.is_real},
            }
            for one in self.entries
        ]
        winner = self.winner and self.winner.name
        return {"among": {**self.among}, "winner": winner, "entries": entries}


def paired(
    leader: Mapping[int, float], other: Mapping[int, float], tests: int = 1
) -> FidGap | None:
    """Compares two methods' FIDs by seed, as one of so many `tests`; `None` without a common seed.

    FIDs vary in proportion to their size, so the test is on their logarithms.
    """
    from scipy.special import stdtrit  # slow to import

    def reach(seeds: int) -> float:
        return float(stdtrit(seeds - 1, 1 - FALSE_ALARM / (2 * tests)))

    if not (pairs := [(leader[seed], other[seed]) for seed in leader if seed in other]):
        return None
    is_relative, count = min(map(min, pairs)) > 0, len(pairs)
    scale = math.log if is_relative else float
    gaps = [scale(theirs) - scale(ours) for ours, theirs in pairs]
    mean, half = statistics.fmean(gaps), math.inf
    needed: int | None = _SEEDS_MIN - count
    if count > 1:
        deviation = statistics.stdev(gaps)
        half = reach(count) * deviation / math.sqrt(count)
        enough = (
            seeds - count
            for seeds in range(count + 1, SEEDS_MAX + 1)
            if abs(mean) * math.sqrt(seeds) > (reach(seeds) + _POWER) * deviation
        )
        needed = 0 if abs(mean) > half else next(enough, None)
    ends = [mean, mean - half, mean + half]
    mean, low, high = (_as_share(one) if is_relative else one for one in ends)
    if needed is None and (max(-low, high) > NEGLIGIBLE if is_relative else half > 0):
        needed = count  # the gap may only seem small, so the seeds are doubled
    return FidGap(count, is_relative, mean, low, high, needed)


def _as_share(logarithm: float) -> float:
    return math.expm1(logarithm) if logarithm < 700 else math.inf  # it would overflow


def lacks_tests(comparison: GridResults) -> bool:
    """Returns whether the runs have too few test images to judge their generators."""
    rows = [row.figures for row in comparison.rows if "uncertainty.margin" in row.figures]
    return bool(rows) and all(figures["uncertainty.margin"] is None for figures in rows)


def flaw_of(arm: Arm) -> Flaw:
    """Returns whether any run of an arm has diverged, or copies its training images."""
    if arm.diverged:
        return "diverged"
    shares = (
        (row.figures.get(COPIES), row.figures.get("quality.copies_limit.mean")) for row in arm.whole
    )
    return "copies" if any(one and limit and one > limit for one, limit in shares) else ""


def contests(comparison: GridResults) -> list[Contest]:
    """Returns the contests among the methods, and among the values of each varied setting.

    Numbers of nodes compete only if nothing else varies. Arms whose scores do not compare, such
    as those of different scorers, never meet.
    """
    if lacks_tests(comparison):
        return []
    found, figure = [], comparison.ranked
    for axes in (["method", *comparison.manifest.vary], ["nodes"]):
        for axis in axes:
            for among, named in _lines(comparison, axis):
                names = {arm.key: name for name, arm in named.items()}
                found += [
                    _contest(among, {names[one.key]: one for one in arms}, figure)
                    for arms in scored_alike(named.values(), comparison)
                    if len(arms) > 1
                ]
        if found:
            break
    return found


def winners(decided: Iterable[Contest]) -> set[object]:
    """Returns the keys of the arms that win every contest in which they take part."""
    won: dict[object, bool] = {}
    for contest in decided:
        for entry in contest.entries:
            won[entry.arm.key] = won.get(entry.arm.key, True) and entry is contest.winner
    return {key for key, has_won in won.items() if has_won}


def _lines(comparison: GridResults, axis: str) -> Iterator[tuple[dict[str, Any], dict[str, Arm]]]:
    """Yields each line of the grid along `axis`: what is fixed, and its finished arms by name.

    An arm that lacks an axis, as one node with all images lacks `nodes`, lies on all its lines.
    """
    places = [
        ({"method": one.name, **({"nodes": one.nodes} if one.nodes > 1 else {}), **one.vary}, one)
        for one in comparison.arms
        if one.whole
    ]
    places = [(place, arm) for place, arm in places if axis in place]
    rests = [{key: value for key, value in place.items() if key != axis} for place, _ in places]
    lines = [rest for rest in rests if not any(_is_part(rest, o) and rest != o for o in rests)]
    for among in {repr(line): line for line in lines}.values():
        on_it = (one for one, rest in zip(places, rests, strict=True) if _is_part(rest, among))
        label = "{}" if axis == "method" else f"{axis}={{}}"
        yield among, {label.format(place[axis]): arm for place, arm in on_it}


def _is_part(some: Mapping[str, Any], whole: Mapping[str, Any]) -> bool:
    return all(key in whole and whole[key] == value for key, value in some.items())


def scored_alike(arms: Iterable[Arm], comparison: GridResults) -> list[list[Arm]]:
    """Divides finished arms into those whose FIDs compare.

    A seed chooses a user's test images, so only runs with the same seed can tell arms apart.
    """
    classes: list[tuple[dict[int, object], list[Arm]]] = []
    for arm in arms:
        scored = (row for row in arm.whole if row.state != "diverged")
        own = {row.cell.seed: _yardstick(row, comparison) for row in scored}
        for known, members in classes:
            if all(own[seed] == known[seed] for seed in own.keys() & known.keys()):
                known.update(own)
                members.append(arm)
                break
        else:
            classes.append((own, [arm]))
    return [members for _, members in classes]


def _yardstick(row: RunResults, comparison: GridResults) -> object:
    """Returns what two runs must share for their FIDs to compare."""
    is_thorough = comparison.judged == "quality"
    dataset, scorer = row.settings.get("dataset"), row.settings.get("scorer")
    samples = row.figures.get("quality.samples" if is_thorough else "scores.fid.samples")
    # Models of other sizes see a user's test images differently, which shows in their own FID.
    real = row.figures.get(f"{comparison.real_prefix}fid")
    return dataset, scorer, samples, None if dataset in DATASETS else figure_text(real)


def _contest(among: Mapping[str, Any], arms: Mapping[str, Arm], figure: str) -> Contest:
    fids = {
        name: {
            row.cell.seed: fid for row in arm.whole if (fid := row.figures.get(figure)) is not None
        }
        for name, arm in arms.items()
    }
    is_positive = all(fid > 0 for one in fids.values() for fid in one.values())
    mean = statistics.geometric_mean if is_positive else statistics.fmean

    def place(name: str) -> tuple[bool, float]:
        return bool(flaw_of(arms[name])), mean(fids[name].values()) if fids[name] else math.inf

    leader, *others = sorted(arms, key=place)
    pairs = math.comb(len(arms), 2)  # chance has picked the leader, so any pair could have met
    gaps = {name: paired(fids[leader], fids[name], pairs) for name in others}
    names = (leader, *others)
    return Contest(among, [Contestant(arms[n], n, flaw_of(arms[n]), gaps.get(n)) for n in names])
