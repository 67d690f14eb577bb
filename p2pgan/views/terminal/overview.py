"""Words a run's results: the lines with which it ends, and `p2pgan logs summary`."""

import math
import statistics
import textwrap
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

from p2pgan.config.model_kind import model_kind
from p2pgan.config.scorers import (
    DINO,
    EFFICIENTNET,
    FEW_TESTS,
    OF_SINGLE,
    RANDOM,
    RESNET,
    TESTS_MIN,
    main_metric,
    networks_of,
    shown_metrics,
    titles_of,
)
from p2pgan.config.sites import names_by_node
from p2pgan.record.history import figure_in
from p2pgan.record.problems import (
    outcome_lines,
    time_text,
    told_once,
    traffic_text,
    warnings_of,
    with_names,
)
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RunOutcome
from p2pgan.record.scores import plus_minus, summary_lacks_tests
from p2pgan.stored.summaries import outcome_in
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, count_text, duration_text, figure_text, names_text
from p2pgan.views.algorithms import in_words
from p2pgan.views.diagnosis.diagnosis import apart_findings
from p2pgan.views.diagnosis.findings import NAMED_MAX, Diagnosis
from p2pgan.views.site_names import site_names
from p2pgan.views.summary import NodeSummary, RunState, RunSummary
from p2pgan.views.terminal.tables import quality_lines, table
from p2pgan.views.troubles import InjectedFault

Result = Mapping[str, Any]
"""The content of `summary.json`."""

LINES_MAX: Final = 8

_MORE_TESTS: Final = "mark more images for tests, or raise `site.test_share` if none are marked"
_SHARES: Final = {
    "due": "of the images",
    "share": "of the samples",
    "coverage": "covered",
    "real_coverage": "covered by real images",
}
COSTS: Final = {
    "train_s": "training",
    "exchange_s": "exchanges",
    "score_s": "scores",
    "log_s": "log and checkpoints",
}
"""The parts of a simulation's time."""


def ending_lines(directory: RunDirectory, result: Result, following: str) -> list[str]:
    """Returns at most `LINES_MAX` lines on what a run has given. `following` is a command."""
    outcome = with_names(outcome_in(result), site_names(directory))
    head = [f"score: {_score(result)}", f"cost: {_cost(directory, result)}"]
    head += [f"privacy: {text}" for text in _privacy(result)]
    head += [_judgment(outcome, result)]
    path, here = directory.path, Path.cwd()
    held = f" (fingerprint: {outcome.fingerprint})" if outcome.fingerprint else ""
    folder = path.relative_to(here) if path.is_relative_to(here) else path
    tail = [f"folder: {folder}{held}", f"next: {following}"]
    warnings, room = warnings_of(told_once(outcome.problems)), LINES_MAX - len(head) - len(tail)
    if len(warnings) > room:
        more = f" ({len(warnings) - room} more in `p2pgan logs summary`)"
        warnings = [*warnings[: room - 1], warnings[room - 1] + more]
    return [*head, *(f"warning: {line}" for line in warnings), *tail]


def _score(result: Result) -> str:
    scores, unsure = result["scores"], result.get("uncertainty") or {}
    if not scores:
        return "none, since the run ended before the first scores were due"
    if summary_lacks_tests(result):
        return f"none: {FEW_TESTS}; {_MORE_TESTS}"
    is_pooled = unsure.get("margin_all") is not None and unsure["margin"] is None
    suffix = "_all" if is_pooled and "fid_all" in scores else ""
    mean, margin = scores[f"fid{suffix}"]["mean"], unsure.get(f"margin{suffix}")
    if not figure_in(result, "real", "samples"):  # stand-ins for networks make no images
        return f"distance {figure_text(mean)} from the mean of all optima"
    shown = shown_metrics(result["scorer"], result.get("metrics"))
    text = f"{_title(result)} {figure_text(mean)}" + f" ± {figure_text(margin)}" * bool(margin)
    notes = ["on the test images of all nodes" if suffix else shown["fid"].better]
    if real := figure_in(result, "real", "fid") * (not suffix):
        notes.append(f"real images score {figure_text(real)}")
    if "ms" in shown and shown["ms"].title != "MS":  # such as an accuracy, which needs no words
        text += f", {shown['ms'].title} {figure_text(scores['ms']['mean'])}"
    return f"{text} ({'; '.join(notes)})"


def _title(result: Result) -> str:
    return shown_metrics(result["scorer"], result.get("metrics"))["fid"].title


def _cost(directory: RunDirectory, result: Result) -> str:
    took, sent_bytes = time_text(result["speed"]["wall_s"], None), result["traffic"]["bytes_total"]
    if directory.event_files():
        state = RunState.read(directory)
        took = time_text(state.history.spent_s, state.history.virtual_s)
        sent_bytes = state.payload_bytes
    return f"{took}, {traffic_text(sent_bytes, result['nodes'])}"


def _judgment(outcome: RunOutcome, result: Result) -> str:
    """Returns how the run has ended and, if it has come to its end, what it has learned."""
    line, verdict = outcome_lines(outcome)[0], result.get("verdict") or {}
    if outcome.state != "finished" or verdict.get("trend", "unknown") == "unknown":
        return line
    is_warned = any(problem.code == "young" for problem in outcome.problems)  # with that remedy
    remedy = f": {verdict['remedy']}" if verdict.get("remedy") and not is_warned else ""
    label = "verdict: " * (verdict["trend"] == "failed")  # or it would read as the outcome
    return f"{line}; {label}{verdict['title'].lower()}{remedy}"


def _privacy(result: Result) -> Iterator[str]:
    if (privacy := result.get("privacy")) is None:
        return
    how = f"noise {privacy['noise']:.3g}, clip {privacy['clip']:g}"
    how = "statistics released once" if model_kind(result.get("model")).traits.is_private else how
    record = result.get("guarantee") or {"unit": "image", **privacy}
    bound, spent = (
        "-" if one["epsilon"] is None else f"{one['epsilon']:.3g}" for one in (record, privacy)
    )
    how = how if spent == bound else f"{spent} spent; {how}"
    yield f"ε {bound} at δ {record['delta']:g} for every {record['unit']} ({how})"


def details(result: Result) -> Iterator[tuple[str, str]]:
    """Yields the label and text of each thing that a run's log does not tell."""
    yield from (("privacy", text) for text in _privacy(result))
    if note := result.get("data_note"):
        yield "data", note
    if names := result.get("unheld_names") or result.get("unheld"):
        yield "classes", f"no node trains on {names_text(map(str, names))}"
    if result["scores"] and not summary_lacks_tests(result):
        yield from _of_scores(result)
    if virtual := result.get("virtual"):
        yield "network", f"{count_text(virtual['messages_lost'], 'message')} lost"
    if "train_s" in result["speed"]:
        yield "time", costs_text(result["speed"])


def _of_scores(result: Result) -> Iterator[tuple[str, str]]:
    title, unsure = _title(result), result.get("uncertainty") or {}
    if unsure.get("margin") is not None:
        tests, samples = (figure_text(unsure[key]) for key in ("of_tests", "of_samples"))
        yield "margin", f"± {tests} from the test images and ± {samples} from the samples, at 95 %"
    if (together := result["together"]) and figure_in(result, "consensus", "g"):
        yield "together", f"{title} {figure_text(together['fid'])} of all nodes' images mixed"
        yield from (("apart", str(finding)) for finding in apart_findings(result))
    # Scores are not private, so a private run does not recommend the networks that they choose.
    if (best := result.get("best")) and best.get("is_better", True) and not result["privacy"]:
        when = count_text(best["iterations"], "iteration")
        yield "best", f"{title} {figure_text(best['fid'])} after {when}, in {best['path']}"
    if (final := result["final"]) and final["rounds"] and final["before"]["scores"]:
        text = f"`{final['step']}` took {count_text(final['rounds'], 'round')}"
        text += f"; {title} {figure_text(final['before']['scores']['fid']['mean'])} before it"
        if final["agreed"] is not None:
            text += f"; {final['agreed']} nodes hold the networks of node `{final['origin']}`"
        yield "last step", text


def costs_text(costs: Mapping[str, float]) -> str:
    """Formats the seconds spent on training, exchanges, scores and logging."""
    return ", ".join(f"{name} {costs[key]:.1f} s" for key, name in COSTS.items())


def coverage_text(result: Result) -> str:
    """Formats how well the generator covers each site's test images, if that was measured."""
    sites = [] if summary_lacks_tests(result) else result.get("sites") or []
    small = [row["name"] for row in sites if row.get("tests", TESTS_MIN) < TESTS_MIN]
    # A sample counts for the site of its nearest test image, which is rarely a small one's.
    keys = [key for key in _SHARES if not (small and key == "share")]
    rows = [
        [row["name"], *(f"{row[key]:.0%}" for key in keys)]
        for row in sites
        if row["name"] not in small
    ]
    lines = [table(["site", *(_SHARES[key] for key in keys)], rows)] if rows else []
    if small:
        lines.append(
            f"too few test images to say how well the generator covers {names_text(small)}"
        )
    return "\n".join(lines)


NODES_MAX: Final = 20
"""With more nodes, only the extremes are shown by default."""

OUTAGES_MAX: Final = 12

WARNING: Final = "warning: "
_INDENT: Final = " " * 10

_SCORERS: Final = {
    RANDOM: ", an untrained network: FID shows large differences only; a new run with "
    f"`--set score.scorer={EFFICIENTNET}` sees more",
    EFFICIENTNET: ", a pretrained network that training never sees",
    DINO: ", which flatters a generator that has trained with the second critic",
    RESNET: ", a network trained on photographs",
}
"""What a reader must know of each scorer that was not trained on the run's own data set."""


class Column(NamedTuple):
    """A column of the per-node table that `p2pgan logs summary` prints."""

    title: str
    field: str
    of_traffic: bool = False

    def of(self, node: NodeSummary) -> float | None:
        if node.source != "log" and self.field not in ("rounds", "iterations", "sent", "received"):
            return None
        value: float | None = getattr(node.traffic if self.of_traffic else node, self.field)
        return value


COLUMNS: Final = (
    Column("round", "rounds"),
    Column("FID", "fid"),
    Column("FID (all)", "fid_all"),
    Column("MS", "ms"),
    Column("loss_D", "loss_d"),
    Column("loss_G", "loss_g"),
    Column("sent", "sent", of_traffic=True),
    Column("received", "received", of_traffic=True),
    Column("mixed", "mixed", of_traffic=True),
)


def summary_text(
    summary: RunSummary,
    *,
    every_node: bool = False,
    reasons: Mapping[str, str] | None = None,
    result: Result | None = None,
) -> str:
    """Formats a run's summary for the terminal.

    `every_node` lists all nodes even if there are many. `reasons` maps each logged reason for
    dropping a weight transfer to its explanation. `result` adds what only `summary.json` has.
    """
    further, coverage = [], ""
    with suppress(LookupError, TypeError, ValueError, AttributeError):  # it may have been edited
        if result:
            further = [line for row in details(result) for line in _labeled(*map(printable, row))]
            coverage = coverage_text(result)
    times = summary.diagnosis.table(None if every_node else NODES_MAX)
    parts = [
        "\n".join([*_head(summary), *(outcome_lines(summary.outcome) if summary.outcome else ())]),
        "\n".join(_outages(summary.outages, None if every_node else OUTAGES_MAX)),
        "\n".join(_diagnosis(summary.diagnosis)),
        "\n".join(f"{WARNING}{printable(warning)}" for warning in summary.warnings),
        "\n".join((*_scores(summary), *further)),
        coverage,
        "\n".join((*_traffic(summary), *_vectors(summary, reasons or {}), *_others(summary))),
        table(times[0], times[1:]) if times else "",
        _nodes(summary, every_node=every_node),
    ]
    return "\n\n".join(part for part in parts if part)


def progress_text(summary: RunSummary) -> str:
    """Returns how many nodes have trained for how long, and how they have ended."""
    nodes = summary.workers
    trained = sum(node.iterations > 0 for node in nodes)
    part = "" if trained in (0, len(nodes)) else f" ({trained} trained)"
    if unlogged := sum(node.source == "peers" for node in nodes):
        part = f" ({unlogged} without a log)"
    elif told := sum(node.source == "account" for node in nodes):
        part = f" ({told} by their own account)"
    part += " and a coordinator" if len(nodes) < len(summary.nodes) else ""
    rounds = "up to " if summary.is_timed else f"{count_text(summary.rounds, 'round')}, "
    work = f"{rounds}{count_text(summary.iterations, 'iteration')}"
    took = time_text(summary.spent_s, summary.virtual_s)
    if summary.diagnosis.findings and not summary.virtual_s and summary.end_s > summary.spent_s + 1:
        took += f" ({duration_text(summary.end_s)} with the time before its resume)"
    return f"{count_text(len(nodes), 'node')}{part}, {work} in {took}: {_standing(nodes)}"


def _head(summary: RunSummary) -> Iterator[str]:
    run = f"run {summary.run}: " if summary.run else ""
    yield printable(f"{run}{_settings(summary.settings) or 'nothing on record'}")
    if summary.edition:
        yield f"edition {printable(summary.edition)}"
    yield progress_text(summary)


def _outages(outages: Sequence[InjectedFault], most: int | None) -> Iterator[str]:
    for number, outage in enumerate(shown := outages[:most]):
        yield from _labeled("" if number else "simulated", str(outage))
        if outage.nodes[NAMED_MAX + 1 :]:
            names = ", ".join(map(printable, outage.nodes))
            yield from _labeled("", "(`--nodes` lists them)" if most else f"({names})")
    if more := len(outages) - len(shown):
        yield from _labeled("", f"and {more:,} more, which `--nodes` lists")


def _diagnosis(diagnosis: Diagnosis) -> Iterator[str]:
    for finding in diagnosis.findings:
        yield from _labeled("held back", finding.what)
        yield from _labeled("  cost", finding.cost)
        yield from _labeled("  remedy", finding.remedy)
    yield from _labeled("diagnosis", diagnosis.note)


def _labeled(label: str, text: str) -> list[str]:
    """Wraps a text beside its label, and keeps names and options whole."""
    return textwrap.wrap(
        text,
        80,
        initial_indent=f"{label:<10}",
        subsequent_indent=_INDENT,
        break_long_words=False,
        break_on_hyphens=False,
    )


def _settings(settings: Mapping[str, Any]) -> str:
    """Formats the known settings, such as `gossip on digits (iid), seed 0`."""
    forms = {"algorithm": "{}", "dataset": " on {}", "partition": " ({})", "seed": ", seed {}"}
    settings = in_words(settings)
    parts = [form.format(settings[name]) for name, form in forms.items() if name in settings]
    return "".join(parts).lstrip(" ,")


def _standing(nodes: Sequence[NodeSummary]) -> str:
    """Returns how the nodes ended: `finished`, or `3 finished, 1 died`."""
    ends = Counter(node.ending for node in nodes)
    if len(ends) < 2:
        return printable("".join(ends)) or "nothing on record"
    return printable(", ".join(f"{count} {end}" for end, count in ends.most_common()))


def _scores(summary: RunSummary) -> Iterator[str]:
    samples = next((spread["samples"] for spread in summary.scores.values()), 0)
    if summary.verdict.fid and samples:
        whose = "" if _is_whole(summary) else f", by the scores of {_scored(summary)}"
        yield f"{'verdict':<10}{summary.verdict.title}{whose}"
        yield from _labeled("", summary.diagnosis.advice(summary.verdict.remedy))
    shown = shown_metrics(summary.scorer, summary.metrics)
    labels = {key: (one.title, one.better) for key, one in shown.items()}
    if not samples:  # stand-ins for networks generate no images
        labels = {"fid": ("distance", "from the mean of all optima")}
    for name, (title, meaning) in labels.items():
        if name in summary.scores and not summary.verdict.lacks_tests:
            about = f"{meaning}, {samples} samples" if samples else meaning
            yield f"{title:<9} {_spread(summary, name)} ({about})"
    for name, row in summary.metrics.items():
        if summary.scorer not in OF_SINGLE or name != main_metric(summary.metrics):
            mean, deviation = figure_text(row["mean"]), figure_text(row["std"])
            yield f"{printable(name):<9} {mean} ± {deviation} over nodes"
    if (real := summary.verdict.real_fid) and samples and not summary.verdict.lacks_tests:
        yield f"{'real data':<10}FID {figure_text(real)}, which a perfect generator would get"
    if (of_all := summary.scores.get("fid_all")) is not None:
        whose = f"{of_all['images']:,} test images of {of_all['nodes']} nodes"
        yield f"{'FID (all)':<10}{_spread(summary, 'fid_all')} (against {whose})"
    if summary.verdict.unranked and samples:
        yield from _labeled("unranked", summary.verdict.unranked)
    if summary.scores and summary.hostile:
        yield f"{'hostile':<10}{names_text(summary.hostile)}, left out of the means"
    if summary.scores and samples and summary.scorer:
        yield from _labeled("scorer", printable(summary.scorer) + _SCORERS.get(summary.scorer, ""))
    if summary.curves.consensus:
        last = summary.curves.consensus[-1]
        both = f"of G {figure_text(last.g)}, of D {figure_text(last.d)}"
        distances = both if "d" in networks_of(summary.scorer) else figure_text(last.g)
        yield f"{'consensus':<10}distance {distances}"
    is_judged = of_all is not None or not summary.verdict.lacks_tests
    if summary.quality is not None and is_judged:
        yield from quality_lines(summary.quality)


def _is_whole(summary: RunSummary) -> bool:
    """Returns whether the logs of all nodes are there, and each is whole."""
    is_cut = any(one.kind == "outrun" for one in summary.advice)
    return not is_cut and all(node.source == "log" for node in summary.nodes)


def _scored(summary: RunSummary) -> str:
    return names_text(node.node for node in summary.counted)


def _spread(summary: RunSummary, name: str) -> str:
    """Formats the mean and any margin of the score `name`, and its lowest and highest node."""
    spread, column = summary.scores[name], Column(name, name)
    if not math.isfinite(spread["mean"]):
        return "not finite"
    margin = plus_minus(summary.verdict.margin, name, spread["std"])
    mean = figure_text(spread["mean"]) + (f" ± {figure_text(margin)}" if margin else "")
    if not spread["std"]:
        return f"{mean} of {'each node' if _is_whole(summary) else _scored(summary)}"
    if not _is_ranked(summary, name):
        return mean
    (least, one), (most, other) = _ends(summary.counted, column)
    one, other = (_site_names(summary).get(node, node) for node in (one, other))
    return (
        f"{mean}, "
        f"{figure_text(least)} (`{printable(one)}`) to {figure_text(most)} (`{printable(other)}`)"
    )


def _is_ranked(summary: RunSummary, field: str) -> bool:
    """Returns whether the nodes with the lowest and highest value of a column may be named."""
    if field == "fid_all":
        return summary.ranks_by_all
    return field not in ("fid", "ms") or not summary.verdict.unranked


def _site_names(summary: RunSummary) -> dict[str, str]:
    """Returns the name of each node's site, if the sites have names."""
    return names_by_node(summary.settings.get("dataset"), [one.node for one in summary.nodes])


def _ends(
    nodes: Sequence[NodeSummary], column: Column
) -> tuple[tuple[float, str], tuple[float, str]]:
    """Returns (value, node id) for the smallest and for the largest value in a table column."""
    known = [(value, node.node) for node in nodes if (value := column.of(node)) is not None]
    return min(known, key=itemgetter(0)), max(known, key=itemgetter(0))


def _traffic(summary: RunSummary) -> Iterator[str]:
    if summary.payload_bytes:
        yield f"{'traffic':<10}{printable(summary.traffic)}"
    own = [node for node in summary.nodes if node.source == "log"]
    if len(own) == 1 and any(node.source == "account" for node in summary.nodes):
        sent_bytes = summary.bytes_sent + sum(
            one.payload_bytes for one in summary.unrecorded.values()
        )
        yield f"{'':<10}{bytes_text(sent_bytes)} by {names_text([own[0].node])}, whose log follows"


def _vectors(summary: RunSummary, reasons: Mapping[str, str]) -> Iterator[str]:
    """Yields summary lines on how many weight transfers were sent, received, dropped or in flight.

    `reasons` maps each logged reason for dropping a transfer to its explanation.
    """
    if not summary.sent and not summary.received:
        return
    lost = sum(not one.is_received for one in summary.unaccounted)
    ends = {
        "received": summary.received,
        "dropped": summary.dropped,
        "in flight": len(summary.on_way),
        "to nodes without a log": sum(not one.is_received for one in summary.elsewhere),
        "with no recorded outcome": lost,
    }
    # A single node's log records what it received, but not what others sent.
    sign, plus = (" = ", " + ") if summary.sent == sum(ends.values()) else (", ", ", ")
    counts = plus.join(f"{count} {end}" for end, count in ends.items() if count)
    yield f"{'vectors':<10}{summary.sent} sent ({bytes_text(summary.bytes_sent)}){sign}{counts}"
    if summary.received:
        fates = {
            "mixed": summary.mixed,
            "judged": summary.judged,
            "discarded": summary.discarded,
            "not yet mixed when the log ends": len(summary.held),
        }
        counts = ", ".join(f"{count} {fate}" for fate, count in fates.items() if count)
        yield f"{'received':<10}{counts}"
        yield from _reasons(summary.discarded_reasons, reasons)
    if summary.dropped:
        yield f"{'dropped':<10}{summary.dropped}"
        yield from _reasons(summary.dropped_reasons, reasons)
    if summary.on_way:
        ways = names_text({f"{one.sender}→{one.receiver}" for one in summary.on_way})
        yield f"{'in flight':<10}{len(summary.on_way)} when a log ends: {ways}"
    if summary.copies:
        yield f"{'repeated':<10}{summary.copies} arrived twice; the duplicates were refused"


def _reasons(counts: Mapping[str, int], reasons: Mapping[str, str]) -> Iterator[str]:
    for reason, times in counts.items():
        meaning = f": {reasons[reason]}" if reason in reasons else ""
        yield f"{'':<10}{times:>5} {printable(reason)}{meaning}"


def _others(summary: RunSummary) -> Iterator[str]:
    """Yields the remaining lines of a run's summary.

    They cover messages that are logged only as totals, suspected nodes and broken connections.
    """
    for kind, tally in summary.unrecorded.items():
        yield f"{kind:<10}{tally.messages} sent ({bytes_text(tally.payload_bytes)})"
    living = [one for one in summary.troubled if not one.is_gone]  # the dead have their warning
    suspected = [one for one in living if one.suspected_by]
    if suspected:
        recovered = sum(one.recovered > 0 for one in suspected)
        names = names_text([one.node for one in suspected])
        yield f"{'suspected':<10}{names}; {recovered} of them answered again"
    missed = [one for one in living if one.lost_by]
    if missed:
        yield f"{'missed':<10}{names_text([one.node for one in missed])}: connections broke"


def _logged(summary: RunSummary) -> list[NodeSummary]:
    """Returns the nodes with a log or an account. The counts of the others are unknown, not 0."""
    return [node for node in summary.nodes if node.source != "peers"]


def _nodes(summary: RunSummary, *, every_node: bool) -> str:
    nodes = _logged(summary)
    if not nodes:
        return ""
    titles = titles_of(summary.scorer)
    titles["fid"] = summary.curves.metric or shown_metrics(summary.scorer, {})["fid"].title
    if "d" not in networks_of(summary.scorer):
        titles["loss_g"] = "training loss"
    columns = [
        column._replace(title=titles.get(column.field, column.title))
        for column in COLUMNS
        if any(column.of(node) is not None for node in nodes)
        and (summary.has_ms or column.field != "ms")
        and not (summary.verdict.lacks_tests and column.field in ("fid", "ms"))
    ]
    if summary.is_timed:
        columns[0] = Column("iterations", "iterations")
    if len(nodes) > NODES_MAX and not every_node:
        return _spreads(summary, columns)
    sites = _site_names(summary)
    rows = [
        [
            sites.get(node.node, node.node),
            *(_cell(column.of(node)) for column in columns),
            node.ending,
        ]
        for node in nodes
    ]
    return table(["node", *(column.title for column in columns), "end"], rows)


def _spreads(summary: RunSummary, columns: Sequence[Column]) -> str:
    """Returns a table with each metric's minimum, median and maximum over the nodes."""
    nodes, rows = _logged(summary), []
    for column in columns:
        (least, one), (most, other) = _ends(nodes, column)
        known = [value for node in nodes if (value := column.of(node)) is not None]
        is_named = least != most and _is_ranked(summary, column.field)
        whose = (f"`{one}`", f"`{other}`") if is_named else ("", "")
        middle = _cell(statistics.median_low(known))
        rows.append([column.title, _cell(least), whose[0], middle, _cell(most), whose[1]])
    return table(["each node", "least", "", "median", "most", ""], rows)


def _cell(value: float | None) -> str:
    return str(value) if isinstance(value, int) else figure_text(value)
