"""Words a run's `summary.json`: the lines with which the run ends, and the rest on request."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from p2pgan.config.model_kind import model_kind
from p2pgan.config.scorers import FEW_TESTS, TESTS_MIN, shown_metrics
from p2pgan.record.comparable import summary_lacks_tests
from p2pgan.record.history import figure_in
from p2pgan.record.problems import outcome_lines, time_text, traffic_text, warnings_of, with_names
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RunOutcome
from p2pgan.stored.summaries import outcome_in
from p2pgan.text.wording import count_text, figure_text, names_text
from p2pgan.views.diagnosis.diagnosis import apart_findings
from p2pgan.views.site_names import site_names
from p2pgan.views.summary import RunState
from p2pgan.views.terminal.tables import table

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
    warnings, room = warnings_of(outcome.problems), LINES_MAX - len(head) - len(tail)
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
    title = "the images are very poor" if verdict["trend"] == "failed" else verdict["title"].lower()
    is_warned = any(problem.code == "young" for problem in outcome.problems)  # with that remedy
    remedy = f": {verdict['remedy']}" if verdict.get("remedy") and not is_warned else ""
    return f"{line}; {title}{remedy}"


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
