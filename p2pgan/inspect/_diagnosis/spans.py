"""Arithmetic on periods of time."""

from collections.abc import Iterable

Span = tuple[float, float]
"""A start and an end in seconds."""


def united(spans: Iterable[Span]) -> list[Span]:
    """Returns the same time as sorted spans that do not overlap."""
    result: list[Span] = []
    for from_s, to_s in sorted(spans):
        if result and from_s <= result[-1][1]:
            result[-1] = result[-1][0], max(result[-1][1], to_s)
        elif from_s < to_s:
            result.append((from_s, to_s))
    return result


def length_s(spans: Iterable[Span]) -> float:
    return sum(to_s - from_s for from_s, to_s in united(spans))


def common(some: Iterable[Span], others: Iterable[Span]) -> list[Span]:
    """Returns the time that lies in both."""
    ours, theirs, shared = united(some), united(others), []
    while ours and theirs:
        one, other = ours[-1], theirs[-1]
        shared.append((max(one[0], other[0]), min(one[1], other[1])))
        (ours if one > other else theirs).pop()  # the later one overlaps nothing else
    return united(shared)


def without(spans: Iterable[Span], holes: Iterable[Span]) -> list[Span]:
    ends = [float("-inf"), *(end for hole in united(holes) for end in hole), float("inf")]
    return common(spans, zip(ends[::2], ends[1::2], strict=True))
