"""The commands of `p2pgan logs` that take a log to a file, a tracker or another machine."""

from contextlib import suppress
from pathlib import Path
from typing import Annotated, Literal

import typer

from p2pgan.cli.dashboard import GroupOption, KeysOption, mirror_of
from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.log_details import Run
from p2pgan.cli.options import TRACKERS_HELP, ForceOption, JsonOption, values_of
from p2pgan.cli.terminal import print_json
from p2pgan.errors import ConfigError, RecordError
from p2pgan.paths import check_free
from p2pgan.text.reading import has_bytes


def _check_replaceable(out: Path, what: str, signature: str, *, force: bool) -> None:
    """Refuses an existing file, unless `force` is set and it holds the `signature` of our own."""
    with suppress(OSError):  # writing then says what is wrong
        if out.is_file() and not has_bytes(out, signature.encode()):
            raise RecordError(
                message=f"the file exists, and is no {what} that this command has written",
                at=str(out),
                hint="choose another name with `--out`",
            )
    check_free(out, RecordError, force=force)


def report(
    run: Run,
    out: Annotated[
        Path | None,
        typer.Option(metavar="FILE.html", help="File to write.  [default: in the run directory]"),
    ] = None,
    force: ForceOption = False,
    as_json: JsonOption = False,
) -> None:
    """Write a run as one self-contained HTML page.

    The page shows the graph of nodes, score curves, traffic, generated images and failures.

    Example: p2pgan logs report runs/demo --out demo.html
    """
    from datetime import UTC, datetime

    from p2pgan.protocol.vectors.gate import MEANINGS
    from p2pgan.record.rundir import open_log, write_text_atomic
    from p2pgan.views.report.page import SIGNATURE
    from p2pgan.views.report.page import report as page_of

    force = force or out is None  # the usual report is renewed as a run goes on
    out = out or (run if run.is_dir() else run.parent) / "report.html"
    if out.suffix.lower() not in (".html", ".htm"):
        raise ConfigError(expected="a name that ends in `.html`", got=f"`{out}`", at="--out")
    _check_replaceable(out, "report", SIGNATURE, force=force)
    page = page_of(open_log(run), datetime.now(UTC), MEANINGS)
    write_text_atomic(out, page)
    if as_json:
        print_json({"path": str(out)})
    else:
        typer.echo(out)


def graph(
    run: Run,
    out: Annotated[Path, typer.Option(help="File to write.", show_default=False)],
    format: Annotated[
        Literal["gexf", "graphml", "dot", "cytoscape", "json"] | None,
        typer.Option(help="What to write.  [default: by the suffix]"),
    ] = None,
    force: ForceOption = False,
    as_json: JsonOption = False,
) -> None:
    """Export the graph of nodes for graph tools or a simulation.

    Nodes carry their scores and speeds, and edges their traffic, latency, bandwidth and loss.
    `p2pgan simulate --clock virtual --overlay FILE` tries the run again with them.

    Example: p2pgan logs graph runs/demo --out demo.gexf
    """
    from p2pgan.overlay.files import format_of, write
    from p2pgan.record.rundir import open_log
    from p2pgan.text.wording import count_text
    from p2pgan.views.exports.graph import SIGNATURE, graph_of

    _check_replaceable(out, "graph", SIGNATURE, force=force)
    chosen = format or format_of(out)
    overlay = graph_of(open_log(run), chosen)
    write(overlay, out, chosen)
    nodes, edges = len(overlay.nodes), overlay.graph.number_of_edges()
    if as_json:
        print_json({"path": str(out), "format": chosen, "nodes": nodes, "edges": edges})
    else:
        typer.echo(f"{out}: {count_text(nodes, 'node')}, {count_text(edges, 'edge')}")


def export(
    run: Run,
    format: Annotated[
        Literal["csv", "parquet", "chrome-trace", "tensorboard"],
        typer.Option(help="What to write.", show_default=False),
    ],
    out: Annotated[
        Path,
        typer.Option(
            help="A new file for chrome-trace; a new folder for the others.", show_default=False
        ),
    ],
    as_json: JsonOption = False,
) -> None:
    """Export a log as tables, a Perfetto trace or TensorBoard files.

    Example: p2pgan logs export runs/demo --format chrome-trace --out demo.trace.json
    """
    from p2pgan.files import entries_of, made_whole
    from p2pgan.record.rundir import open_log
    from p2pgan.text.wording import count_text
    from p2pgan.views.exports.series import write_events
    from p2pgan.views.exports.tables import write_csv, write_parquet
    from p2pgan.views.exports.trace import write_trace
    from p2pgan.views.site_names import Disclosure

    write, noun = {
        "csv": (write_csv, "record"),
        "parquet": (write_parquet, "record"),
        "chrome-trace": (write_trace, "event"),
        "tensorboard": (write_events, "value"),
    }[format]
    log = Disclosure(open_log(run), is_named=format == "chrome-trace").log
    if out.exists() and not (out.is_dir() and not entries_of(out)):
        raise RecordError(
            message="the output folder is not empty" if out.is_dir() else "the output file exists",
            at=str(out),
            hint="choose another place with `--out`",
        )
    with made_whole(out, RecordError) as part:
        count = write(log, part)
    if as_json:
        print_json({"path": str(out), "format": format, "count": count, "of": noun})
    else:
        typer.echo(f"{out}: {count_text(count, noun)}")


def track(
    run: Run,
    to: Annotated[
        list[str],
        typer.Option(metavar="TRACKER", help=TRACKERS_HELP, autocompletion=values_of("tracker")),
    ],
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Keep following until the run ends.")
    ] = False,
    node: Annotated[
        str, typer.Option(metavar="ID", help="Only this daemon, as `node start --track` sends it.")
    ] = "",
) -> None:
    """Send a run to TensorBoard, Weights & Biases or MLflow.

    The run may still be training. If the tracker already has part of it, the rest is appended.

    Example: p2pgan logs track runs/demo --to tensorboard --follow
    """
    from p2pgan.record.rundir import event_files, open_log
    from p2pgan.views.exports.trackers import TrackedLog, send, targets_of
    from p2pgan.views.site_names import as_in
    from p2pgan.views.terminal.tail import check_nodes

    targets, log = targets_of(to, "--to"), open_log(run)
    daemons = {file.parent.name for file in event_files(log) if file.parent.parent.name == "nodes"}
    if node and not daemons:
        raise ConfigError(
            message="`--node` needs a separate log for each node, but this run has a single log",
            at="--node",
            hint="leave out `--node` to send the whole run",
        )
    node = as_in(log, node)
    check_nodes([node] if node else [], daemons, "--node")
    source = TrackedLog(log, run if run.is_dir() else run.parent, node)
    try:
        send(source, targets, typer.echo, follow=follow)
    except KeyboardInterrupt:
        raise typer.Exit(EXIT_INTERRUPTED) from None


def fetch(
    members: Annotated[
        list[str] | None,
        typer.Argument(metavar="ADDRESS", help="Any member, such as tcp://10.0.0.3:5550."),
    ] = None,
    keys: KeysOption = None,
    overlay: GroupOption = None,
    out: Annotated[
        Path | None,
        typer.Option(
            help="Run directory, new or holding an earlier copy.  [default: runs/RUN-copy]"
        ),
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Keep following until Ctrl-C.")
    ] = False,
) -> None:
    """Download the logs of a run whose nodes are on other machines.

    For a gossip run, give the address of any one node. For a run with a coordinator, give those of
    all nodes, and for a group, its file. Each node must list you in its setting `daemon.readers`.

    Example: p2pgan logs fetch tcp://10.0.0.3:5550 --keys watch --follow
    """
    from p2pgan.record.problems import INCOMPLETE

    mirror = mirror_of(members or (), keys, overlay)
    typer.echo(str(mirror.copy(out)))
    if follow:
        try:
            mirror.follow()
        except KeyboardInterrupt:
            mirror.close()
            raise typer.Exit(EXIT_INTERRUPTED) from None
    elif not mirror.is_whole:
        raise typer.Exit(INCOMPLETE)
