"""`p2pgan logs diff`: the settings and results of two runs, and where they first differ.

Runs with one seed should be equal in lockstep and in virtual time. If not, this finds the first
node to differ, and whether in training or in mixing.
"""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any, Final, Literal

import msgspec

from p2pgan.config.scorers import metrics_of, titles_of
from p2pgan.config.toml import RUN_TABLE, flat
from p2pgan.files import natural
from p2pgan.record.rundir import Log, RunDirectory
from p2pgan.record.schema import Record, RoundFinished, VectorMixed
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, count_text, figure_text
from p2pgan.views.site_names import beginning_of
from p2pgan.views.summary import RunSummary, summarise
from p2pgan.views.terminal.tables import table

Pair = tuple[Any, Any]

TOLERANCE: Final = 1e-5
"""Relative tolerance for losses: machines sum in different orders."""

MIXED_MAX: Final = 4
"""The most vectors to list."""


class Parting(msgspec.Struct, frozen=True, kw_only=True):
    """The first difference between two runs."""

    node: str
    round: int
    others: list[str]
    """Nodes that differ from the same round on."""
    what: Literal["training", "mixing", "end"]
    """The difference: the node's losses, its mixed vectors, or a round that one run lacks."""
    values: tuple[list[Any], list[Any]]
    """Per run: the node's losses, or the (peer, round, weight) mixed in that run only."""


class Difference(msgspec.Struct, frozen=True, kw_only=True):
    """The comparison of two runs."""

    names: tuple[str, str]
    settings: dict[str, Pair]
    """The differing settings by key; `None` where a run lacks the key."""
    results: dict[str, Pair]
    """The final results by name."""
    dropped: dict[str, tuple[int, int]]
    """Dropped vectors by reason."""
    rounds_equal: int
    """The number of leading rounds in which all nodes agree."""
    parting: Parting | None
    """`None` if the runs are equal."""


class _Rounds:
    """Collects each node's losses, and whose weights it averaged in, for every round.

    Two simulations with the same settings and seed should agree in both.
    """

    def __init__(self) -> None:
        self.losses: dict[tuple[int, str], list[Any]] = {}
        self.mixed: defaultdict[tuple[int, str], Counter[Any]] = defaultdict(Counter)
        self._finished: Counter[str] = Counter()

    def add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case RoundFinished():
                self._finished[node] = body.round
                self.losses[body.round, node] = [body.loss_d, body.loss_g]
            case VectorMixed():
                now = self._finished[node] + 1
                weight = None if body.weight is None else round(body.weight, 9)
                self.mixed[now, node][body.peer, body.round, weight] += 1


def compare(one: Log, other: Log) -> Difference:
    """Compares two runs.

    Raises:
        RecordError: if one of the logs cannot be read.
        ConfigError: if a `run.toml` cannot be read.
    """
    rounds = _Rounds(), _Rounds()
    a, b = summarise(one, rounds[0]), summarise(other, rounds[1])
    settings = [flat(_config(log)) for log in (one, other)]
    reasons = a.dropped_reasons.keys() | b.dropped_reasons.keys()
    parting = _parting(*rounds)
    return Difference(
        names=(a.run, b.run),
        settings={
            key: (settings[0].get(key), settings[1].get(key))
            for key in sorted(settings[0].keys() | settings[1].keys())
            if settings[0].get(key) != settings[1].get(key)
        },
        results=_paired_results(a, b),
        dropped={
            reason: (a.dropped_reasons.get(reason, 0), b.dropped_reasons.get(reason, 0))
            for reason in sorted(reasons)
        },
        rounds_equal=parting.round - 1 if parting else max(a.rounds, b.rounds),
        parting=parting,
    )


def _config(log: Log) -> dict[str, Any]:
    """Returns a run's settings from `run.toml`, or for a single log file those found in the log.

    `run.toml` is preferred, because logged settings include derived values, such as file paths,
    that differ between otherwise equal runs.
    """
    config = log.read_run_toml() if isinstance(log, RunDirectory) else beginning_of(log).config
    return {key: value for key, value in config.items() if key != RUN_TABLE}


def _paired_results(one: RunSummary, other: RunSummary) -> dict[str, Pair]:
    """Returns both runs' results by name. The scores of two scorers never share a name."""
    are_mixed = len({one.scorer, other.scorer} - {""}) > 1
    ours, theirs = (dict(_results(run, names_scorer=are_mixed)) for run in (one, other))
    names = itertools.chain(*zip(ours, theirs, strict=True))
    return {name: (ours.get(name), theirs.get(name)) for name in names}


def _results(summary: RunSummary, *, names_scorer: bool) -> Iterator[tuple[str, Any]]:
    last = summary.curves.consensus[-1] if summary.curves.consensus else None
    yield "nodes", len(summary.nodes)
    yield "rounds", summary.rounds
    yield "iterations", summary.iterations
    yield "seconds", summary.wall_s
    for name in ("fid", "ms"):
        mean = summary.scores.get(name, {}).get("mean", math.nan)
        title = titles_of(summary.scorer)[name].lower()
        title += f"_by_{printable(summary.scorer)}" if names_scorer else ""
        yield title, mean if math.isfinite(mean) and name in metrics_of(summary.scorer) else None
    yield "consensus_g", last.g if last else None
    yield "consensus_d", last.d if last else None
    for name in ("sent", "received", "mixed", "discarded", "dropped", "bytes_sent"):
        yield name, getattr(summary, name)
    yield "deaths", sum(node.deaths for node in summary.troubled)
    yield "warnings", len(summary.warnings)


def _parting(one: _Rounds, other: _Rounds) -> Parting | None:
    """Returns the first round and node at which two runs differ, or `None` if they never do."""
    keys = one.losses.keys() | other.losses.keys() | one.mixed.keys() | other.mixed.keys()
    first: list[tuple[str, Literal["training", "mixing", "end"]]] = []
    last = 0
    for round_, node in sorted(keys, key=lambda key: (key[0], natural(key[1]))):
        if first and round_ > last:
            break
        key = round_, node
        if (key in one.losses) != (key in other.losses):
            first.append((node, "end"))
        elif not _are_close(one.losses.get(key, []), other.losses.get(key, [])):
            first.append((node, "training"))
        elif one.mixed.get(key) != other.mixed.get(key):
            first.append((node, "mixing"))
        last = round_
    if not first:
        return None
    # Within a round, training comes before mixing, so a difference in training comes first.
    order = ("training", "mixing", "end")
    node, what = min(first, key=lambda found: order.index(found[1]))
    key = last, node
    values: tuple[list[Any], list[Any]]
    if what == "mixing":
        values = (
            sorted((one.mixed[key] - other.mixed[key]).elements(), key=repr),
            sorted((other.mixed[key] - one.mixed[key]).elements(), key=repr),
        )
    else:
        values = one.losses.get(key, []), other.losses.get(key, [])
    others = [name for name, _ in first if name != node]
    return Parting(node=node, round=last, others=others, what=what, values=values)


def _are_close(one: list[float | None], other: list[float | None]) -> bool:
    return all(
        a == b if a is None or b is None else math.isclose(a, b, rel_tol=TOLERANCE)
        for a, b in zip(one, other, strict=True)
    )


def difference_text(difference: Difference) -> str:
    """Formats the differing settings, both results, and the point where the runs first differ."""
    heads = [printable(name) or "?" for name in difference.names]
    if heads[0] == heads[1]:
        heads = ["first", "second"]
    settings = [[key, *map(_setting, pair)] for key, pair in difference.settings.items()]
    results = [
        [name.replace("_", " "), *(_result(name, value) for value in pair)]
        for name, pair in difference.results.items()
        if pair != (None, None) and pair != (0, 0)
    ]
    dropped = [[f"  {why}", *map(str, pair)] for why, pair in difference.dropped.items()]
    parts = [
        table(["settings", *heads], settings) if settings else "the same settings",
        table(["", *heads], results + dropped),
        _parting_text(difference, heads),
    ]
    return "\n\n".join(parts)


def _parting_text(difference: Difference, heads: list[str]) -> str:
    parting = difference.parting
    if parting is None:
        rounds = count_text(difference.rounds_equal, "round")
        return f"the losses and mixed vectors are equal in {rounds}"
    node = f"`{printable(parting.node)}`"
    more = f" (and {count_text(len(parting.others), 'other node')})" if parting.others else ""
    head = {
        "training": f"first difference in round {parting.round}: the losses of {node}",
        "mixing": f"first difference in round {parting.round}: the vectors mixed by {node}",
        "end": f"first difference in round {parting.round}: only one run has it for {node}",
    }[parting.what]
    if parting.what == "end":
        return head + more
    descriptions = [_told(parting, values) for values in parting.values]
    width = max(map(len, heads))
    return "\n".join(
        [
            head + more,
            *(f"  {name:<{width}}  {text}" for name, text in zip(heads, descriptions, strict=True)),
        ]
    )


def _told(parting: Parting, values: list[Any]) -> str:
    if parting.what == "training":
        return "loss D {}, G {}".format(*(_full(value) for value in values))
    mixed = [
        f"`{printable(peer)}` of round {round_}{'' if weight is None else f' by {weight:.3g}'}"
        for peer, round_, weight in values[:MIXED_MAX]
    ]
    more = f" and {len(values) - len(mixed)} more" if len(values) > len(mixed) else ""
    return f"mixed {', '.join(mixed)}{more}" if mixed else "mixed nothing else"


def _full(value: float | None) -> str:
    return "-" if value is None else f"{value:.8g}"


def _setting(value: Any) -> str:
    return "-" if value is None else str(value)


def _result(name: str, value: float | None) -> str:
    if name == "bytes_sent" and value is not None:
        return bytes_text(value)
    return str(value) if isinstance(value, int) else figure_text(value)
