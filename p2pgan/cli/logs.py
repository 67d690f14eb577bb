"""`p2pgan logs`: inspect the log of a run."""

import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from p2pgan.api.paths import check_free
from p2pgan.api.sources import Sources
from p2pgan.cli.completion import record_kinds, values_of
from p2pgan.cli.dashboard import KeysOption, mirror_of
from p2pgan.cli.group import group
from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.options import TRACKERS_HELP, ForceOption, JsonOption
from p2pgan.cli.results import ModelOption, RunArgument
from p2pgan.cli.runs import RunAndId, latest_run, run_argument
from p2pgan.cli.terminal import RecordPrinter, print_json, print_lines, print_text, say
from p2pgan.config.toml import keys_without_code
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.types import Net

if TYPE_CHECKING:
    from p2pgan.record.rundir import Log
    from p2pgan.record.traffic import MeasuredTraffic, Prediction

app = group("Inspect, export and fetch the log of a run.")

OVERVIEW, DETAILS, ELSEWHERE = "Overview", "Details", "Other tools and machines"

Run = Annotated[Path, run_argument("A run directory, its zip or tar, or a single log.")]


def _opened(run: Path, *, is_raw: bool) -> "Log":
    """Opens a log. Its sites have their names, unless the output is raw or for programs."""
    from p2pgan.record.rundir import open_log
    from p2pgan.views.site_names import named

    return open_log(run) if is_raw else named(open_log(run))


def _check_replaceable(out: Path, what: str, signature: str, *, force: bool) -> None:
    """Refuses an existing file, unless `force` is set and it holds the `signature` of our own."""
    with suppress(OSError):  # writing then says what is wrong
        if out.is_file() and signature.encode() not in out.read_bytes():
            raise RecordError(
                message=f"the file exists, and is no {what} that this command has written",
                at=str(out),
                hint="choose another name with `--out`",
            )
    check_free(out, RecordError, force=force)


@app.command(rich_help_panel=OVERVIEW)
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
    from p2pgan.record.rundir import RunDirectory, earlier_runs, is_summed_up
    from p2pgan.views.summary import result_of, summarise
    from p2pgan.views.terminal.overview import summary_text

    summed = summarise(log := _opened(run, is_raw=as_json))
    if as_json:
        print_json(summed.to_dict())
    else:
        result = result_of(log) if is_summed_up(log) else None
        print_text(summary_text(summed, every_node=every_node, reasons=MEANINGS, result=result))
        if earlier_runs(RunDirectory(run)):
            from p2pgan.results.finished import to_sample  # loads PyTorch

            to_sample(run, "last", say)


@app.command(rich_help_panel=OVERVIEW)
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
    from p2pgan.views.terminal.sentences import Narrator
    from p2pgan.views.terminal.tail import Filter, Since, last_records
    from p2pgan.views.terminal.tail import follow as following

    log = _opened(run, is_raw=plain or as_json)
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


@app.command(rich_help_panel=DETAILS)
def exchanges(
    run: Run,
    what: Annotated[
        Literal["count", "sent", "dropped", "bytes", "staleness"],
        typer.Option(
            help="What a matrix shows: vectors that arrived, were sent or dropped; bytes that "
            "arrived; mean staleness in rounds."
        ),
    ] = "count",
    by: Annotated[
        Literal["matrix", "edge", "node"] | None,
        typer.Option(help="A row for each edge or node, or a matrix.  [default: what fits]"),
    ] = None,
    nets: Annotated[
        Literal["G", "D", "both"] | None,
        typer.Option(help="Only vectors that carry this network, or both networks."),
    ] = None,
    rounds: Annotated[
        str | None,
        typer.Option(metavar="FROM:TO", help="Only vectors sent in these rounds: 10:20, 10: or 7."),
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Count the transfers of model weights between nodes.

    Example: p2pgan logs exchanges runs/demo --what bytes --nets G
    """
    import msgspec

    from p2pgan.views.terminal.tables import exchanges_text
    from p2pgan.views.vectors.exchanges import DENSE_NODES_MAX, matrix_of, rounds_of, tally

    log = _opened(run, is_raw=as_json)
    counted = tally(log, nets, None if rounds is None else rounds_of(rounds))
    if not as_json:
        typer.echo(exchanges_text(counted, what, by))
        return
    nodes = counted.nodes()
    matrix = matrix_of(counted, what).values_NN.tolist() if len(nodes) <= DENSE_NODES_MAX else None
    print_json(
        {
            "what": what,
            "nets": nets,
            "rounds": rounds,
            "nodes": nodes,
            "matrix": matrix,
            "edges": msgspec.to_builtins(counted.edges()),
            "per_node": msgspec.to_builtins(counted.node_traffic()),
            "dropped_reasons": dict(+counted.reasons),
            "discarded_reasons": dict(counted.discarded),
        }
    )


@app.command(rich_help_panel=DETAILS)
def traffic(run: Run, as_json: JsonOption = False) -> None:
    """Show measured and predicted traffic by kind of message.

    Example: p2pgan logs traffic runs/demo
    """
    from p2pgan.record.traffic import compared, measure
    from p2pgan.views.terminal.tables import traffic_text

    measured = measure(_opened(run, is_raw=as_json))
    try:
        predicted, each = _predicted(measured, str(run))
    except P2PGanError:  # as for stand-ins of networks, or a model whose code is not at hand
        predicted, each = {}, {}
    rows = compared(measured.kinds, predicted)
    if as_json:
        kinds = {row.kind: row.to_dict() for row in rows}
        print_json({"kinds": kinds, "communication": each, "cut_off": sorted(measured.cut_off)})
    else:
        typer.echo(traffic_text(rows, each, measured.cut_off))


def _predicted(
    measured: "MeasuredTraffic", at: str
) -> tuple[Mapping[str, "Prediction"], dict[str, Any]]:
    """Returns the traffic that a run's settings predict: by kind, and of one communication."""
    from msgspec.structs import replace

    from p2pgan.config.toml import RUN_TABLE, config_from
    from p2pgan.plan.traffic_formulas import RunExtent, communication, predict

    tables = {key: value for key, value in measured.config.items() if key != RUN_TABLE}
    config = config_from(tables, at=at)
    extent = RunExtent(
        iterations=measured.iterations,
        rounds=measured.rounds,
        is_networked=measured.is_networked,
    )
    rounds = extent.most_rounds if config.minutes else None
    if config.minutes:  # its length is known only from the log
        config = replace(config, minutes=None, iterations=max(1, measured.iterations))
    return predict(config, extent), communication(config, rounds).to_dict()


@app.command(rich_help_panel=DETAILS)
def mixing(
    run: Run,
    rounds: Annotated[
        str | None,
        typer.Option(metavar="FROM:TO", help="Only these rounds: 10:20, 10: or 7."),
    ] = None,
    nets: Annotated[
        Net | None, typer.Option(help="Only this network, if the two are exchanged separately.")
    ] = None,
    as_json: JsonOption = False,
) -> None:
    """Show how each node's updates spread and how nodes converge.

    Example: p2pgan logs mixing runs/demo --rounds 1:10
    """
    from p2pgan.types import NETS
    from p2pgan.views.vectors.exchanges import rounds_of
    from p2pgan.views.vectors.mixing import TRAINING, mixing_of, mixing_text

    window = TRAINING if rounds is None else rounds_of(rounds)
    groups = mixing_of(_opened(run, is_raw=as_json), window, NETS if nets is None else (nets,))
    if as_json:
        print_json([group.to_dict() for group in groups])
    else:
        typer.echo(mixing_text(groups))


@app.command(rich_help_panel=DETAILS)
def discriminators(run: Run, as_json: JsonOption = False) -> None:
    """Show how well each discriminator recognizes each class.

    Needs a run with `--set score.discriminators=true`.

    Example: p2pgan logs discriminators runs/demo
    """
    from p2pgan.record.recognition import Recognitions
    from p2pgan.record.rundir import records_of
    from p2pgan.views.terminal.tables import recognition_text

    recognitions = Recognitions()
    for record in records_of(_opened(run, is_raw=as_json)):
        recognitions.add(record)
    if as_json:
        print_json({"looks": recognitions.looks})
    else:
        typer.echo(recognition_text(recognitions))


@app.command(rich_help_panel=ELSEWHERE)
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


@app.command(rich_help_panel=ELSEWHERE)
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
    from p2pgan.record.rundir import open_log
    from p2pgan.text.wording import count_text
    from p2pgan.views.exports.formats import export as write

    count, noun = write(open_log(run), format, out)
    if as_json:
        print_json({"path": str(out), "format": format, "count": count, "of": noun})
    else:
        typer.echo(f"{out}: {count_text(count, noun)}")


@app.command(rich_help_panel=ELSEWHERE)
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
    from p2pgan.views.exports.live import Source, send
    from p2pgan.views.exports.trackers import targets_of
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
    source = Source(log, run if run.is_dir() else run.parent, node)
    try:
        send(source, targets, typer.echo, follow=follow)
    except KeyboardInterrupt:
        raise typer.Exit(EXIT_INTERRUPTED) from None


@app.command(cls=RunAndId, rich_help_panel=DETAILS)
def node(
    run: Run,
    node: Annotated[str, typer.Argument(metavar="ID", help="The node, or its site's name.")],
    as_json: JsonOption = False,
) -> None:
    """Show what one node did, and what its peers logged about it.

    Example: p2pgan logs node runs/demo 3
    """
    import msgspec

    from p2pgan.views.site_names import as_in
    from p2pgan.views.terminal.story import story_lines, story_of

    log = _opened(run, is_raw=as_json)
    story = story_of(log, as_in(log, node))
    if as_json:
        print_json(msgspec.to_builtins(story))
    else:
        print_lines(story_lines(story))


@app.command(cls=RunAndId, rich_help_panel=DETAILS)
def path(
    run: Run,
    exchange: Annotated[
        str, typer.Argument(metavar="EXCHANGE", help="Id of a vector, as `logs tail` shows it.")
    ],
    as_json: JsonOption = False,
) -> None:
    """Trace one transfer of model weights from sender to receiver.

    Shows when the weights were sent and received, and whether they were used or why they were not.

    Example: p2pgan logs path runs/demo 3.78ad7a14.19
    """
    import msgspec

    from p2pgan.protocol.vectors.gate import MEANINGS
    from p2pgan.views.terminal.path import way_of, way_text

    way = way_of(_opened(run, is_raw=as_json), exchange)
    if as_json:
        print_json(msgspec.to_builtins(way))
    else:
        print_text(way_text(way, MEANINGS))


@app.command(rich_help_panel=OVERVIEW)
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


@app.command(rich_help_panel=DETAILS)
def replay(
    run: RunArgument,
    node: Annotated[
        str | None,
        typer.Option(metavar="ID", help="Only this node.  [default: all recorded nodes]"),
    ] = None,
    as_json: JsonOption = False,
    model: ModelOption = None,
    algorithm: Annotated[
        str | None,
        typer.Option(metavar="FILE.py:NAME", help="Your copy of the run's own algorithm."),
    ] = None,
    code: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="KEY=FILE.py:NAME", help="Your copy of the run's own loss or rule."
        ),
    ] = None,
) -> None:
    """Replay a run and check that its nodes behave as recorded.

    Nodes that ran as separate processes must have recorded their inputs, which
    `--set daemon.tape_mb=100` turns on. A simulation with `--clock virtual` needs no recording,
    since it is simply run again.

    Example: p2pgan logs replay runs/demo --node 3
    """
    from p2pgan.config.toml import RUN_TABLE
    from p2pgan.record.rundir import RunDirectory

    directory = RunDirectory.open(run)
    given = Sources({"model": model, "algorithm": algorithm}, assignments=code or ()).given()
    if settings := keys_without_code(given):
        raise ConfigError(
            message=f"cannot change `{settings[0]}`: a replay uses the original run's settings",
            at="options",
            hint="leave it out; only paths to the run's custom code, as FILE.py:NAME, are allowed",
        )
    if directory.read_run_toml().get(RUN_TABLE, {}).get("clock") == "virtual":
        from p2pgan.cli.virtual import check_replay

        count = check_replay(run, node)
        if as_json:
            print_json({"records": count})
        else:
            typer.echo(f"the replay produced the same {count:,} records")
        return
    from p2pgan.node.replay import play_run
    from p2pgan.views.site_names import as_in, site_names

    played, names = [], site_names(directory)
    for one in play_run(directory, node and as_in(directory, node)):
        played.append(one.to_dict())
        if not as_json:
            typer.echo(str(one._replace(node=names.get(one.node, one.node))))
    if as_json:
        print_json({"tapes": played})


@app.command(rich_help_panel=OVERVIEW)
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


@app.command(rich_help_panel=ELSEWHERE)
def fetch(
    members: Annotated[
        list[str],
        typer.Argument(metavar="ADDRESS", help="Any member, such as tcp://10.0.0.3:5550."),
    ],
    keys: KeysOption = None,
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
    all nodes. Each node must list you in its setting `daemon.readers`.

    Example: p2pgan logs fetch tcp://10.0.0.3:5550 --keys watcher --follow
    """
    mirror = mirror_of(members, keys)
    typer.echo(str(mirror.copy(out)))
    if follow:
        try:
            mirror.follow()
        except KeyboardInterrupt:
            mirror.close()
            raise typer.Exit(EXIT_INTERRUPTED) from None
