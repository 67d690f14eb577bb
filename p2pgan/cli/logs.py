"""`p2pgan logs`: its commands by topic, and those that give an overview of a run."""

import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from p2pgan.cli import log_details as details
from p2pgan.cli import log_exports as exports
from p2pgan.cli.command_set import command_set
from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.log_details import Run, opened
from p2pgan.cli.options import JsonOption, record_kinds
from p2pgan.cli.runs import RunAndId, latest_run, run_argument
from p2pgan.cli.terminal import RecordPrinter, print_json, print_text, say
from p2pgan.text.escaping import printable


def summary(
    run: Run,
    every_node: Annotated[
        bool, typer.Option("--nodes", help="List every node and fault, however many.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Show what holds a run back, its scores, traffic and nodes.

    Example: p2pgan logs summary runs/demo
    """
    from p2pgan.protocol.vectors.gate import MEANINGS
    from p2pgan.record.rundir import RunDirectory, earlier_runs, is_summed_up, waiting_in
    from p2pgan.views.summary import result_of, summarise
    from p2pgan.views.terminal.overview import summary_text

    summed = summarise(log := opened(run, is_raw=as_json))
    if as_json:
        print_json(summed.to_dict())
    else:
        for note in waiting_in(run):
            say(printable(f"this is the last run, and the next has not begun: {note}"))
        result = result_of(log) if is_summed_up(log) else None
        print_text(summary_text(summed, every_node=every_node, reasons=MEANINGS, result=result))
        if earlier_runs(RunDirectory(run)):
            from p2pgan.results.finished import to_sample  # loads PyTorch

            to_sample(run, "last", say)


def tail(
    run: Run,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Keep following until Ctrl-C.")
    ] = False,
    node: Annotated[
        list[str] | None, typer.Option(metavar="ID", help="Only this node; repeatable.")
    ] = None,
    kind: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KIND", autocompletion=record_kinds, help="Only this kind; repeatable."
        ),
    ] = None,
    peer: Annotated[
        list[str] | None,
        typer.Option(metavar="ID", help="Only about this peer; repeatable."),
    ] = None,
    exchange: Annotated[
        str, typer.Option(metavar="EXCHANGE", help="Only the vector with this id.")
    ] = "",
    since: Annotated[
        str | None,
        typer.Option(
            metavar="WHEN",
            help="Only records since then: 90s, 5m or 1.5h after the run began, 14:05:30 (UTC), "
            "or round:20 of each node.",
        ),
    ] = None,
    last: Annotated[
        int, typer.Option(metavar="N", min=0, help="Number of records to show; 0 shows all.")
    ] = 20,
    plain: Annotated[
        bool, typer.Option("--plain", help="Raw kinds and fields, not sentences.")
    ] = False,
    as_json: Annotated[
        bool,
        typer.Option("--json", help="Print one JSON document, or one per record with --follow."),
    ] = False,
) -> None:
    """Show the last records of all nodes, merged by time.

    Identical reports from several neighbors appear once, unless you filter by node, kind or peer.

    Example: p2pgan logs tail runs/demo --kind vector_dropped --last 50
    """
    from p2pgan.views.algorithms import is_of_built_in_gan
    from p2pgan.views.site_names import as_in
    from p2pgan.views.terminal.live import Narrator
    from p2pgan.views.terminal.tail import Filter, Since, last_records
    from p2pgan.views.terminal.tail import follow as following

    log = opened(run, is_raw=plain or as_json)
    wanted = Filter(
        nodes=frozenset(as_in(log, each) for each in node or ()),
        kinds=frozenset(kind or ()),
        peers=frozenset(as_in(log, each) for each in peer or ()),
        exchange=exchange,
        since=None if since is None else Since.parsed(since),
    )
    printer = RecordPrinter(plain=plain, as_json=as_json, is_gan=is_of_built_in_gan(log))
    is_each = plain or as_json or node or kind or peer
    retell = (lambda record: record) if is_each else Narrator().retell
    if not follow:
        records, clock = last_records(log, wanted, last, retell)
        if as_json:
            print_json([record.to_dict() for record in records])
        else:
            printer.show(records, clock)
        return
    try:
        for records, clock in following(log, wanted, time.sleep, last, retell):
            printer.show(records, clock)
    except KeyboardInterrupt:
        raise typer.Exit(EXIT_INTERRUPTED) from None


def diff(
    run: Annotated[
        Path | None, run_argument("The first run.  [default: the second latest]", is_filled=False)
    ],
    other: Annotated[
        Path | None, run_argument("The second run.  [default: the latest other]", is_filled=False)
    ],
    as_json: JsonOption = False,
) -> None:
    """Compare the settings and results of two runs.

    Also shows the first round and node at which their training differs.

    Example: p2pgan logs diff runs/demo runs/demo-2
    """
    import msgspec

    from p2pgan.record.rundir import open_log
    from p2pgan.views.site_names import named, site_names
    from p2pgan.views.terminal.difference import compare, difference_text

    other = other or latest_run(besides=run)
    logs = [open_log(run or latest_run(besides=other)), open_log(other)]
    if not as_json and site_names(logs[0]) == site_names(logs[1]):  # nodes are matched by name
        logs = [*map(named, logs)]
    difference = compare(*logs)
    if as_json:
        print_json(msgspec.to_builtins(difference))
    else:
        typer.echo(difference_text(difference))


app = command_set("Inspect, export and fetch the log of a run.")

_TOPICS: Final[Mapping[str, Sequence[Callable[..., None]]]] = {
    "Overview": (summary, tail, diff, exports.report),
    "Details": (
        *(details.exchanges, details.traffic, details.mixing, details.discriminators),
        *(details.node, details.path, details.replay),
    ),
    "Other tools and machines": (exports.graph, exports.export, exports.track, exports.fetch),
}

for topic, commands in _TOPICS.items():
    for command in commands:
        takes_id = command in (details.node, details.path)
        own: dict[str, Any] = {"cls": RunAndId} if takes_id else {}
        app.command(rich_help_panel=topic, **own)(command)
