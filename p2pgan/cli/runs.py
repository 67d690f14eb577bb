"""`p2pgan runs`, and the RUN argument of other commands, which defaults to the latest run."""

import os
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer
from typer.core import TyperCommand

from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_columns, print_json, say
from p2pgan.config.scorers import metrics_of
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.text.escaping import printable, shell_word

if TYPE_CHECKING:
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.record.schema import RunOutcome

LATEST: Final = Path("latest")
"""Stands for the latest run, unless a file or folder has that name."""


def runs(
    folder: Annotated[
        Path | None, typer.Argument(metavar="FOLDER", help="Where to search.  [default: runs]")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """List runs and their scores, oldest first.

    A simulation with "no summary" is still training or was killed. Daemons are described by the
    logs that are in the run's directory.

    Example: p2pgan runs
    """
    from p2pgan.record.rundir import waiting_in

    if folder is not None and not folder.is_dir():
        problem = "this is a file, not a folder" if folder.exists() else "no such folder"
        raise RecordError(message=f"cannot list runs: {problem}", at=str(folder))
    rows = [_row(run) for run in _by_age(folder)]
    for note in (notes := waiting_in(folder or Path("runs"))):
        say(printable(note))
    if as_json:
        print_json(rows)
    elif rows:
        title = "FID or loss" if any(row.loss for row in rows) else "FID"
        heads = ("run", "algorithm", "nodes", "iterations", title, "state", "written", "verdict")
        are_mixed = len({row.scorer for row in rows if row.fid is not None}) > 1
        print_columns([heads, *(_cells(row, names_scorer=are_mixed) for row in rows)])
    elif not notes:
        say(printable(f"no runs in {folder or 'runs'}; `p2pgan simulate` makes one"))


class _RunRow(msgspec.Struct):
    path: str
    written: datetime
    state: str = "damaged"
    algorithm: str | None = None
    dataset: str | None = None
    nodes: int | None = None
    iterations: int | None = None
    verdict: str | None = None
    fid: float | None = None
    scorer: str | None = None
    fingerprint: str | None = None
    loss: float | msgspec.UnsetType | None = msgspec.UNSET


def _row(run: RunDirectory) -> _RunRow:
    """Returns a run's row for the `p2pgan runs` table.

    If the run's files cannot be read, the row has the state `damaged`.
    """
    from p2pgan.stored.summaries import outcome_in
    from p2pgan.views.summary import outcome_of

    path = str(run)
    written = datetime.fromtimestamp(int(_written_s(run)), UTC).astimezone()
    with suppress(P2PGanError, LookupError, TypeError, msgspec.ValidationError):
        if _has_only_logs(run):
            facts = _logged_facts(run, run.read_run_toml())
        elif run.summary.is_file():
            facts = run.read_summary()
            facts |= _outcome_facts(outcome_of(run) or outcome_in(facts))
            facts["verdict"] = facts.get("verdict", {}).get("title")
            key = metrics_of(facts.get("scorer", ""))["fid"].title.lower()
            facts[key] = facts["scores"]["fid"]["mean"] if facts["scores"] else None
        else:
            facts = run.read_run_toml() | {"state": "no summary", "iterations": None}
        return msgspec.convert(facts | {"path": path, "written": written}, _RunRow)
    return _RunRow(path, written)


def _has_only_logs(run: RunDirectory) -> bool:
    """Returns whether a run has logs of daemons, and no summary that is as recent as they are."""
    if not set(run.event_files()) - {run.events}:
        return False
    from p2pgan.record.rundir import is_summed_up

    return not is_summed_up(run)


def _logged_facts(run: RunDirectory, settings: dict[str, Any]) -> dict[str, Any]:
    """Returns the state, progress and score of daemons, as `logs summary` finds them."""
    from p2pgan.views.summary import RunState

    state = RunState.read(run)
    summary = state.summary()
    verdict = summary.verdict
    outcome = None if verdict.standing == "running" else state.outcome()
    score = metrics_of(summary.scorer)["fid"].title.lower()
    is_paused = {node.state for node in summary.nodes if node.source == "log"} == {"paused"}
    standing = "paused" if is_paused else verdict.standing
    return {
        **summary.settings,  # the `run.toml` of a fetched copy may have none
        "nodes": len(summary.workers),
        **settings,
        **(_outcome_facts(outcome) if outcome else {"state": standing}),
        "iterations": summary.iterations,
        "verdict": verdict.title,
        "scorer": summary.scorer or None,
        score: verdict.fid and verdict.fid.mean,
    }


def _outcome_facts(outcome: RunOutcome) -> dict[str, Any]:
    return {"state": outcome.state, "fingerprint": outcome.fingerprint}


def _cells(row: _RunRow, *, names_scorer: bool) -> tuple[object, ...]:
    fid, written = None if row.fid is None else f"{row.fid:.2f}", f"{row.written:%Y-%m-%d %H:%M}"
    fid = f"{fid} by {row.scorer}" if fid and row.scorer and names_scorer else fid
    fid = f"loss {row.loss:#.3g}" if row.loss else fid
    return row.path, row.algorithm, row.nodes, row.iterations, fid, row.state, written, row.verdict


def _by_age(folder: Path | None = None) -> list[RunDirectory]:
    from p2pgan.comparison.directory import default_path, search
    from p2pgan.record.rundir import RunDirectory

    entries = (entry for _, _, entry in search(folder or default_path()))
    return sorted((run for run in entries if isinstance(run, RunDirectory)), key=_written_s)


def _written_s(run: RunDirectory) -> float:
    """Returns when the run last wrote to a log. Reports and pictures made later do not count."""
    latest_s = 0.0
    for file in (run.run_toml, run.events, *run.path.glob("nodes/*/events.jsonl")):
        with suppress(OSError):
            latest_s = max(latest_s, file.stat().st_mtime)
    return latest_s


def latest_run(*, besides: Path | None = None, of_daemons: bool = False) -> Path:
    """Returns the directory of the most recently written run, and prints its name on stderr.

    Args:
        besides: a run to skip.
        of_daemons: whether to skip simulations, leaving runs whose nodes are separate processes.

    Raises:
        RecordError: if there is no such run.
    """
    what = "run of daemons" if of_daemons else "run" if besides is None else "run to compare with"
    for run in reversed(_by_age()):
        is_taken = besides is not None and besides.resolve() == run.path.resolve()
        if not is_taken and (not of_daemons or set(run.event_files()) - {run.events}):
            say(printable(f"{what}: {run}"))
            return run.path
    hint = (
        f"give a run directory, or start a run with `p2pgan {'up' if of_daemons else 'simulate'}`"
    )
    raise RecordError(message=f"found no {what}", at="runs/", hint=hint)


def run_argument(help: str, *, is_filled: bool = True) -> Any:
    """Returns the Typer argument `RUN`, which names a run directory.

    If the user omits it, its value is the latest run, or `None` if `is_filled` is false.
    """
    return typer.Argument(
        metavar="RUN",
        help=f"{help}  [default: the latest]" if is_filled else help,
        default_factory=lambda: None,
        show_default=False,
        callback=_named_or_latest if is_filled else _named,
        autocompletion=run_paths,
    )


def run_option(help: str, *, of_daemons: bool = False) -> Any:
    """Returns a Typer option that takes a run directory, or the word `latest` for the newest run.

    With `of_daemons`, `latest` skips simulations.
    """
    callback = _named_daemons if of_daemons else _named
    return typer.Option(metavar="RUN", help=help, callback=callback, autocompletion=run_paths)


def resolved(path: Path, *, of_daemons: bool = False) -> Path:
    """Returns `path`, or the newest run's directory if `path` is the word `latest`.

    With `of_daemons`, `latest` skips simulations.

    Raises:
        RecordError: if `path` does not exist but `runs/<path>` does, which the hint suggests.
    """
    if os.path.exists(path):
        return path
    if path == LATEST:
        return latest_run(of_daemons=of_daemons)
    if os.path.isdir(meant := "runs" / path):
        raise RecordError(message="no such folder", at=str(path), hint=f"did you mean `{meant}`?")
    return path


def _named(context: typer.Context, path: Path | None) -> Path | None:
    return path if path is None or context.resilient_parsing else resolved(path)


def _named_daemons(context: typer.Context, path: Path | None) -> Path | None:
    return path if path is None or context.resilient_parsing else resolved(path, of_daemons=True)


def _named_or_latest(context: typer.Context, path: Path | None) -> Path | None:
    return path if context.resilient_parsing else _named(context, path) or latest_run()


def run_paths(incomplete: str) -> list[str]:
    """Returns the paths of existing runs for shell completion, except those that need quoting."""
    if ":" in incomplete:  # bash would put the whole path behind the colon
        return []
    with suppress(P2PGanError):
        paths = [str(run) for run in _by_age()]
        return [path for path in (*paths, str(LATEST)) if shell_word(path) == path]
    return []


class RunAndId(TyperCommand):
    """A Typer command with the arguments `[RUN] ID`, in which `RUN` defaults to the latest run.

    A single argument is taken as the id, unless it looks like the path of a run.
    """

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        given = self.make_parser(ctx).parse_args(args=list(args))[0]
        first, second = (given.get(str(parameter.name)) for parameter in self.params[:2])
        is_id = first and not _names_run(first)
        if is_id and second is None and not (ctx.resilient_parsing or given.get("help")):
            args = [str(latest_run()), *args]
        return super().parse_args(ctx, args)


def _names_run(word: str) -> bool:
    """Returns whether a command-line argument looks like a run rather than an id.

    It does if it contains a slash, is `latest`, or names a run directory or a file with a suffix.
    """
    is_log = "." in word and os.path.isfile(word)
    return "/" in word or word == str(LATEST) or is_log or os.path.isfile(f"{word}/run.toml")
