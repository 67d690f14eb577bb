"""Assembles the report: one HTML file without scripts or external resources.

Peers control parts of a log, so all text is escaped, and a content security policy allows only the
page's own style and embedded images.
"""

import base64
import hashlib
import math
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from importlib import resources
from pathlib import Path
from typing import Any, Final

import jinja2
import msgspec
from markupsafe import Markup
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import Metric, networks_of, shown_metrics, titles_of
from p2pgan.config.toml import RUN_TABLE, flat
from p2pgan.record.history import figure_in
from p2pgan.record.parts import is_there
from p2pgan.record.problems import outcome_lines
from p2pgan.record.rundir import Log, RunDirectory
from p2pgan.record.scores import FORGOTTEN, plus_minus
from p2pgan.record.traffic import kinds_table
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import bytes_text, count_text, duration_text, figure_text, like
from p2pgan.views.algorithms import in_words, setup_of, stored_tables
from p2pgan.views.report.figures import Figures, ReportData, last_pictures, svg_uri
from p2pgan.views.site_names import Disclosure, shared_settings, site_names
from p2pgan.views.summary import RunState, RunSummary, result_of
from p2pgan.views.terminal.overview import progress_text
from p2pgan.views.vectors.mixing import staleness_table

# --------------------------------------------------------------------------------------------------
# The settings table


class SettingRow(msgspec.Struct, frozen=True, kw_only=True):
    """A row of the settings table."""

    key: str
    value: str
    default: str | None
    """`None` if this version does not know the key."""
    is_chosen: bool
    """Whether the value differs from the default."""


def settings(tables: Mapping[str, Any]) -> list[SettingRow]:
    """Returns a row with the value and default of every setting, for the report's settings table.

    `tables` is the run's configuration as nested dictionaries. Missing keys show their defaults.
    """
    defaults = flat(shared_settings(msgspec.to_builtins(RunConfig())))
    given = flat(shared_settings({key: one for key, one in tables.items() if key != RUN_TABLE}))
    rows = []
    for key in [*defaults, *sorted(given.keys() - defaults.keys())]:
        default = _text(defaults[key]) if key in defaults else None
        value = _text(given[key]) if key in given else default or ""
        rows.append(SettingRow(key=key, value=value, default=default, is_chosen=value != default))
    return rows


def _text(value: object) -> str:
    match value:
        case None:
            return "not set"
        case bool():
            return "true" if value else "false"
        case float():
            return f"{value:g}"
        case list() | tuple():
            return ", ".join(map(_text, value)) or "none"
        case _:
            return str(value)


# --------------------------------------------------------------------------------------------------
# The headline figures


class Tile(msgspec.Struct, frozen=True, kw_only=True):
    """A box at the top of the report that shows one key number, such as the mean FID."""

    name: str
    value: str
    deviation: str = ""
    """The margin of the value, or in a run without margins its deviation over the nodes."""
    notes: list[str]
    """Lines of small print."""


def tiles(summary: RunSummary, result: Mapping[str, Any]) -> list[Tile]:
    """Returns the boxes with key numbers for the top of the report: scores, traffic and duration.

    `result` is the content of `summary.json`, or empty if the run has none.
    """
    headlines = []
    of_all = Metric("fid_all", "FID (all)", "lower")
    metrics = shown_metrics(summary.scorer, summary.metrics) | {"fid_all": of_all}
    for name, score in summary.scores.items():
        if not score["samples"]:  # stand-ins for networks make no images
            if name == "fid":
                notes = ["from the mean of all optima"]
                headlines.append(
                    Tile(name="Distance", value=figure_text(score["mean"]), notes=notes)
                )
            continue
        if name not in metrics or (summary.verdict.lacks_tests and name != "fid_all"):
            continue
        notes = [metrics[name].better, *([f"scorer: {summary.scorer}"] if summary.scorer else [])]
        notes.append(count_text(int(score["samples"]), "sample"))
        if name == "fid_all":
            notes.append(f"{score['images']:,} test images of {score['nodes']} nodes")
        if math.isnan(score["mean"]):
            notes.append(_diverged_note(summary))
        if score["std"] > 0:
            notes.append(f"nodes: {figure_text(score['min'])} to {figure_text(score['max'])}")
        if (real := figure_in(result, "real", name)) and figure_in(result, "real", "samples"):
            notes.append(f"real images: {figure_text(real)}")
        if name == "fid" and (copies := figure_in(result, "quality", "copies", "mean")):
            notes.append(f"copies of training images: {copies:.1%}")
        mean = figure_text(score["mean"])
        margin = plus_minus(summary.verdict.margin, name, score["std"])
        deviation = like(margin, mean) if margin > 0 else ""
        headlines.append(
            Tile(name=metrics[name].title, value=mean, deviation=deviation, notes=notes)
        )
    last = summary.curves.consensus[-1] if summary.curves.consensus else None
    g = last.g if last else figure_in(result, "consensus", "g") or None
    d = last.d if last else figure_in(result, "consensus", "d") or None
    if g is not None and len(summary.nodes) > 1:
        notes = ["of generators, 0: all are equal", f"discriminators: {figure_text(d)}"]
        notes = notes if "d" in networks_of(summary.scorer) else ["0: all are equal"]
        headlines.append(Tile(name="Consensus distance", value=figure_text(g), notes=notes))
    if summary.payload_bytes:
        notes = [summary.traffic.partition(" sent")[2].lstrip(", ")]
        whose = " by this log" * any(node.source == "account" for node in summary.nodes)
        notes.append(f"{summary.sent:,} vectors sent, {summary.dropped:,} dropped{whose}")
        if others := sum(one.payload_bytes for one in summary.unrecorded.values()):
            notes.append(f"{', '.join(summary.unrecorded)}: {bytes_text(others)}{whose}")
        headlines.append(Tile(name="Traffic", value=bytes_text(summary.payload_bytes), notes=notes))
    if summary.records:
        notes = [f"virtual: {duration_text(summary.virtual_s)}"] if summary.virtual_s else []
        notes.append(f"{summary.records:,} records")
        headlines.append(Tile(name="Time", value=duration_text(summary.spent_s), notes=notes))
    return headlines


def _diverged_note(summary: RunSummary) -> str:
    fids = [node.fid for node in summary.counted]
    diverged, scored = sum(fid is None or not math.isfinite(fid) for fid in fids), len(fids)
    if diverged < 2:
        return "a node has diverged"
    return f"{'all' if diverged == scored else f'{diverged:,} of'} {scored:,} nodes have diverged"


SIGNATURE: Final = '<meta name="generator" content="p2pgan">'
"""What tells a report from any other page."""

SHEETS: Final = ("static/theme.css", "report/templates/report.css")
"""The page's style sheets, within `p2pgan/views`."""


def report(log: Log, now: datetime, meanings: Mapping[str, str]) -> str:
    """Renders the HTML report of a run.

    Args:
        log: a run directory, or a single log file, whose report has no sample images.
        now: the current time, which the page states.
        meanings: maps each logged reason for dropping a weight transfer to its explanation.

    Raises:
        RecordError: if the log cannot be read.
        ConfigError: if neither the log nor `run.toml` holds the configuration.
    """
    sharing = Disclosure(log, is_named=True)
    log = sharing.log
    state = RunState.read(log, data := ReportData())
    outcome = state.outcome()
    summary = state.summary(outcome and sharing.fields(outcome))
    tables, figures = stored_tables(log) or state.history.settings, Figures(state, summary, data)
    folder = log.path if isinstance(log, RunDirectory) else None
    samples = data.samples(folder) if folder else {}
    main = shown_metrics(summary.scorer, summary.metrics)["fid"]
    return filled(
        "report.html",
        name=summary.run or Path(str(log)).resolve().name,
        now=now,
        summary=summary,
        title=summary.title,
        has_pace=state.course.is_known,
        leads=[
            progress_text(summary),
            *(outcome_lines(summary.outcome) if summary.outcome else ()),
        ],
        last=state.walls[-1] if state.walls and not outcome else None,
        advice=[
            replace(one, what=sharing.text(one.what), remedy=sharing.text(one.remedy))
            for one in summary.advice
        ],
        titles=titles_of(summary.scorer) | {"fid": summary.curves.metric or main.title},
        facts=in_words(shared_settings(summary.settings)) | setup_of(log, state.history),
        sites=site_names(log).values(),
        tiles=tiles(summary, result_of(log)),
        figures=figures,
        distances=data.distances,
        samples=samples,
        pictures=last_pictures(folder) if folder and not samples else [],
        kinds=kinds_table(state.kinds()),
        counted_bytes=+state.messages.other_bytes_by,
        staleness=staleness_table(ages) if any(ages := state.tally.ages()) else None,
        meanings=meanings,
        settings=settings(tables),
        forgotten=FORGOTTEN,
        start=state.history.starts[-1] if state.history.starts else None,
        again=_again(log, tables),
    )


def _again(log: Log, tables: Mapping[str, Any]) -> str | None:
    """Returns the command that repeats the run, or `None` for a single log.

    It names no folder above the run but the usual one, and that of its comparison.
    """
    if not isinstance(log, RunDirectory):
        return None
    place = log.path.resolve()
    top = place.parents[1] if (place.parent.parent / "compare.toml").is_file() else place
    top = top.parent if top.parent.name == "runs" else top
    path = place.relative_to(top.parent).as_posix()
    if tables.get(RUN_TABLE, {}).get("clock") == "virtual":
        return f"p2pgan simulate --replay {shell_word(path)}"
    command = "simulate" if is_there(log.events) else "up"
    return f"p2pgan {command} --config {shell_word(f'{path}/run.toml')}"


def _style() -> dict[str, str]:
    """Returns the page's style sheet and the security policy that allows only this sheet."""
    inspect = resources.files("p2pgan.views")
    sheet = "\n".join(inspect.joinpath(name).read_text(encoding="utf-8") for name in SHEETS)
    digest = base64.b64encode(hashlib.sha256(sheet.encode()).digest()).decode()
    policy = f"default-src 'none'; style-src 'sha256-{digest}'; img-src data:; base-uri 'none'; "
    return {"style": sheet, "policy": policy + "form-action 'none'"}


def filled(name: str, /, **values: Any) -> str:
    """Renders the template `name` in the report's style."""
    return _template(name).render(**values, **_style())


@cache
def _template(name: str) -> jinja2.Template:
    environment = jinja2.Environment(
        loader=jinja2.PackageLoader("p2pgan.views.report"),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=lambda value: printable(value) if type(value) is str else value,
    )
    environment.filters |= {
        "bytes": bytes_text,
        "count": count_text,
        "duration": duration_text,
        "figure": figure_text,
        "marked": marked,
        "svg_uri": svg_uri,
    }
    return environment.get_template(name)


def marked(text: str) -> Markup:
    """Escapes a sentence and turns its backtick spans into `<code>`."""
    parts = printable(text).split("`")
    return Markup("").join(
        Markup("<code>{}</code>").format(part) if number % 2 else part
        for number, part in enumerate(parts)
    )
