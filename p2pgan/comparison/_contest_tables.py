"""Says in Markdown which differences of a comparison are real."""

from collections.abc import Iterator, Sequence

from p2pgan.comparison._cells import aligned_table, metric_text, value_text
from p2pgan.comparison._contests import COPIES, FALSE_ALARM, NEGLIGIBLE, Contest, Entry, Gap
from p2pgan.comparison.read import GridResults
from p2pgan.text.escaping import markdown_code, markdown_text
from p2pgan.text.wording import count_text, number_text

_FLAWS = {"copies": "cannot win: it copies", "diverged": "cannot win: it diverged"}


def contests_text(comparison: GridResults, contests: Sequence[Contest]) -> str:
    """Returns a sentence and a table for each contest; empty if there is none."""
    if not contests:
        return ""
    parts = ["## Which differences are beyond chance"]
    if not any(_has_spread(one) or any(e.flaw for e in one.entries) for one in contests):
        contests = contests[:1]  # with one seed, all would say the same
    for contest in contests:
        if contests[1:] and contest.among:
            parts.append(_heading(contest))
        parts.append(_sentence(contest))
        if _has_spread(contest):
            parts.append(_table(comparison, contest))
    return "\n\n".join(filter(None, [*parts, " ".join(_notes(comparison, contests))]))


def _has_spread(contest: Contest) -> bool:
    return any(one.gap and one.gap.seeds > 1 for one in contest.entries)


def _heading(contest: Contest) -> str:
    return "### " + ", ".join(f"{key} {value_text(value)}" for key, value in contest.among.items())


def _sentence(contest: Contest) -> str:
    leader, *others = contest.entries
    name = markdown_code(leader.name)
    undecided = [one for one in others if not (one.flaw or (one.gap and one.gap.low > 0))]
    if leader.flaw:
        return "There is no winner, because each one copies its training images or has diverged."
    if all(one.flaw for one in others):
        words = f"Only {name} neither copies its training images nor has diverged."
    elif contest.winner:
        words = f"**{name} wins.**"
    elif all(one.gap and one.gap.seeds == 1 for one in undecided):
        words = (
            "There is no winner: one seed cannot tell a difference from chance. Try `--seeds 3`."
        )
    else:
        words = f"There is no winner: the seeds cannot tell {name} from {_names(undecided, 'or')}."
    copying = [one for one in others if one.flaw == "copies"]
    return words + (f" Training images are copied by {_names(copying, 'and')}." if copying else "")


def _names(entries: Sequence[Entry], word: str) -> str:
    *first, last = (markdown_code(one.name) for one in entries)
    return f"{', '.join(first)} {word} {last}" if first else last


def _table(comparison: GridResults, contest: Contest) -> str:
    has_copies = COPIES in comparison.figures
    rows = [
        [
            markdown_text(one.name),
            metric_text(one.group, f"{comparison.judged}.fid.mean"),
            *[metric_text(one.group, COPIES)] * has_copies,
            _gap_text(one.gap) if one.gap else "",
            _verdict(one) if place else _FLAWS.get(one.flaw, ""),
        ]
        for place, one in enumerate(contest.entries)
    ]
    return aligned_table(
        ["", "FID", *["copies"] * has_copies, "above the first, by seed", "verdict"], rows
    )


def _gap_text(gap: Gap) -> str:
    decimals = 1 if abs(gap.mean) < 0.01 else 0
    mean, low, high = (
        f"{one:+,.{decimals}%}" if gap.is_relative else number_text(one)
        for one in (gap.mean, gap.low, gap.high)
    )
    return f"{mean} ({low} to {high})" if gap.seeds > 1 else mean


def _verdict(entry: Entry) -> str:
    gap = entry.gap
    if entry.flaw or gap is None:
        return _FLAWS.get(entry.flaw, "no seed in common")
    if gap.is_real:
        return "worse" if gap.mean > 0 else "better on the common seeds"
    if gap.more_seeds is None:
        return f"equal within {NEGLIGIBLE:.0%}"
    return f"undecided; try {count_text(gap.more_seeds, 'more seed')}"


def _notes(comparison: GridResults, contests: Sequence[Contest]) -> Iterator[str]:
    if any(map(_has_spread, contests)):
        yield (
            f"Runs are paired by seed. The intervals of a table hold together with "
            f"{1 - FALSE_ALARM:.0%} confidence, for these test images."
        )
    if COPIES in comparison.figures:
        yield "A copy is a sample nearer to a training image than 99% of the test images are."
    elif not comparison.scorer:
        yield "Copies of training images were not measured; `score.final_samples` does that."
