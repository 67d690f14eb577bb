"""The commands of `p2pgan logs` that show one aspect of a run, such as its traffic or a node."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from p2pgan.cli.options import JsonOption
from p2pgan.cli.results import ModelOption, RunArgument
from p2pgan.cli.runs import run_argument
from p2pgan.cli.terminal import print_json, print_lines, print_text, say
from p2pgan.config.toml import keys_without_code
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.request.sources import Sources
from p2pgan.types import Net

if TYPE_CHECKING:
    from p2pgan.record.rundir import Log
    from p2pgan.record.traffic import Prediction
    from p2pgan.request.traffic_formulas import RunExtent
    from p2pgan.views.summary import RunState

Run = Annotated[Path, run_argument("A run directory, its zip or tar, or a single log.")]


def opened(run: Path, *, is_raw: bool) -> Log:
    """Opens a log. Its sites have their names, unless the output is raw or for programs."""
    from p2pgan.record.rundir import open_log
    from p2pgan.views.site_names import named

    return open_log(run) if is_raw else named(open_log(run))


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

    from p2pgan.text.wording import names_text
    from p2pgan.views.terminal.tables import exchanges_text
    from p2pgan.views.vectors.exchanges import DENSE_NODES_MAX, matrix_of, rounds_of, tally

    log = opened(run, is_raw=as_json)
    counted = tally(log, nets, None if rounds is None else rounds_of(rounds))
    if unlogged := {*counted.nodes()} - counted.writers:
        say(f"note: there is no log of {names_text(unlogged)} here, so their counts are incomplete")
    if not as_json:
        typer.echo(exchanges_text(counted, what, by))
        return
    nodes = counted.nodes()
    matrix = (
        matrix_of(counted.edges(), what, nodes).tolist() if len(nodes) <= DENSE_NODES_MAX else None
    )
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


def traffic(run: Run, as_json: JsonOption = False) -> None:
    """Show measured and predicted traffic by kind of message.

    Example: p2pgan logs traffic runs/demo
    """
    from p2pgan.record.traffic import compared
    from p2pgan.views.summary import RunState
    from p2pgan.views.terminal.tables import traffic_text

    state = RunState.read(opened(run, is_raw=as_json))
    try:
        predicted, each = _predicted(state, str(run))
    except P2PGanError:  # as for stand-ins of networks, or a model whose code is not at hand
        predicted, each = {}, {}
    rows = compared(state.kinds(), predicted)
    if as_json:
        kinds = {row.kind: row.to_dict() for row in rows}
        print_json({"kinds": kinds, "communication": each, "cut_off": cut_off(state)})
    else:
        typer.echo(traffic_text(rows, each, cut_off(state)))


def cut_off(state: RunState) -> list[str]:
    """Returns the nodes whose counts are incomplete, because they were killed and restarted."""
    return sorted(state.messages.nodes.intersection(+state.presence.deaths))


def extent_of(state: RunState) -> RunExtent:
    """Returns how far a run has come, from which its traffic is predicted."""
    from p2pgan.request.traffic_formulas import RunExtent
    from p2pgan.views.summary import progress_of

    nodes = [node for node in state.nodes() if node.source == "log"]
    return RunExtent(
        iterations=progress_of(nodes)[1],
        rounds={node.node: node.rounds for node in nodes if node.rounds or node.stopped},
        is_networked=bool(state.messages.header_bytes),
    )


def _predicted(state: RunState, at: str) -> tuple[Mapping[str, Prediction], dict[str, Any]]:
    """Returns the traffic that a run's settings predict: by kind, and of one communication."""
    from msgspec.structs import replace

    from p2pgan.config.toml import RUN_TABLE, config_from
    from p2pgan.request.traffic_formulas import communication, predict

    tables = {key: value for key, value in state.history.settings.items() if key != RUN_TABLE}
    config = config_from(tables, at=at)
    extent = extent_of(state)
    rounds = extent.most_rounds if config.minutes else None
    if config.minutes:  # its length is known only from the log
        config = replace(config, minutes=None, iterations=max(1, extent.iterations))
    return predict(config, extent), communication(config, rounds).to_dict()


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
    from p2pgan.views.summary import RunState
    from p2pgan.views.vectors.exchanges import rounds_of
    from p2pgan.views.vectors.mixing import TRAINING, mixing_of, mixing_text

    window = TRAINING if rounds is None else rounds_of(rounds)
    state = RunState.read(opened(run, is_raw=as_json))
    groups = mixing_of(state, window, NETS if nets is None else (nets,))
    if as_json:
        print_json([group.to_dict() for group in groups])
    else:
        typer.echo(mixing_text(groups))


def discriminators(run: Run, as_json: JsonOption = False) -> None:
    """Show how well each discriminator recognizes each class.

    Needs a run with `--set score.discriminators=true`.

    Example: p2pgan logs discriminators runs/demo
    """
    from p2pgan.views.summary import RunState
    from p2pgan.views.terminal.tables import recognition_text

    recognitions = RunState.read(opened(run, is_raw=as_json)).recognitions
    if as_json:
        print_json({"looks": recognitions.looks})
    else:
        typer.echo(recognition_text(recognitions))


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

    log = opened(run, is_raw=as_json)
    story = story_of(log, as_in(log, node))
    if as_json:
        print_json(msgspec.to_builtins(story))
    else:
        print_lines(story_lines(story))


def path(
    run: Run,
    exchange: Annotated[
        str, typer.Argument(metavar="EXCHANGE", help="Id of a vector, as `logs tail` shows it.")
    ],
    as_json: JsonOption = False,
) -> None:
    """Trace one transfer of model weights from sender to receiver.

    Shows when the weights were sent and received, and whether they were used or why they were not.
    Quote an id that contains `>`, as those of a simulation in lockstep do.

    Example: p2pgan logs path runs/demo "3.GD.3>0"
    """
    import msgspec

    from p2pgan.protocol.vectors.gate import MEANINGS
    from p2pgan.views.terminal.story import way_of, way_text

    way = way_of(opened(run, is_raw=as_json), exchange)
    if as_json:
        print_json(msgspec.to_builtins(way))
    else:
        print_text(way_text(way, MEANINGS))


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
