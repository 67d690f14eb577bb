"""The commands of `p2pgan node` that query and control running daemons."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast

import typer

from p2pgan.cli.options import JsonOption
from p2pgan.cli.runs import latest_run, run_option
from p2pgan.cli.terminal import print_json, print_whole, say
from p2pgan.errors import ConfigError, ProtocolError, TransportError
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.daemon.control import Answer, Request

RunOption = Annotated[
    Path | None,
    run_option(
        "All daemons in this run directory.  [default for status, peers and scores: the latest]",
        of_daemons=True,
    ),
]
ControlOption = Annotated[
    str | None,
    typer.Option("--control", help="One daemon, by the control address that it printed."),
]


_OF_A_NODE = ("node", "peer", "relay")
"""The fields of a reply that hold a node's id."""


def answers_to(
    run: Path | None, control: str | None, question: Request, *, as_json: bool
) -> list[dict[str, Any]]:
    """Asks the selected nodes, and returns their replies. Only JSON keeps ids for sites' names."""
    answers = _ask_all(_controls(run, control), question)
    names = {} if as_json else names_in(run)
    for answer in answers if names else ():
        links = answer.get("peers")  # a status has only their number
        for row in (answer, *(links if isinstance(links, list | tuple) else ())):
            row |= {key: names[row[key]] for key in _OF_A_NODE if row.get(key) in names}
    return answers


def names_in(run: Path | None) -> Mapping[str, str]:
    """Returns the names of a run's sites, by node id."""
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.views.site_names import site_names

    return {} if run is None else site_names(RunDirectory.open(run))


def _controls(run: Path | None, control: str | None) -> dict[str, str]:
    """Returns the control addresses selected by `--run` or `--control`, by node id.

    With `--control`, the node's id is not known, so the key is an empty string.
    """
    if (run is None) == (control is None):
        raise ConfigError(
            message="give exactly one of `--run DIR` and `--control ADDRESS`",
            at="p2pgan node",
            hint="use `--run latest` for the most recent run" if run is None else "",
        )
    return {"": control} if control is not None else _logged_controls(run)


def _logged_controls(run: Path | None) -> dict[str, str]:
    """Returns each node's latest control address from its log, except for nodes that stopped."""
    from p2pgan.record.history import RunHistory
    from p2pgan.record.rundir import RunDirectory

    assert run is not None
    directory = RunDirectory.open(run)
    controls = RunHistory.of(directory).controls if directory.event_files() else {}
    if not controls:
        raise TransportError(message="no node of this run is still running", at=str(run))
    return controls


def _ask_all(controls: dict[str, str], question: Request) -> list[dict[str, Any]]:
    """Sends a request to all control addresses in `controls` in parallel, and returns the replies.

    A reply has the key `error` if its node did not respond or declined.
    """
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(max_workers=16) as pool:
        futures = {
            node: pool.submit(_ask, node, address, question) for node, address in controls.items()
        }
        return [future.result() for future in futures.values()]


def _ask(node: str, address: str, question: Request) -> dict[str, Any]:
    import msgspec

    from p2pgan.daemon.control import Declined, request

    try:
        answer: Answer = request(address, question)
    except (TransportError, ProtocolError) as error:
        return {"node": node, "control": address, "answer": "no answer", "error": str(error)}
    if isinstance(answer, Declined):
        fields = {"node": answer.node, "control": address, "answer": "declined"}
        return {**fields, "error": f"node `{answer.node}` declined: {answer.reason}"}
    fields = msgspec.to_builtins(answer)
    fields.pop("type")
    return {"control": address, **fields}


def print_answers(
    answers: list[dict[str, Any]],
    columns: tuple[str, ...],
    *,
    as_json: bool,
    rows: list[dict[str, Any]] | None = None,
) -> None:
    """Prints the nodes' replies as a table or JSON, and exits with status 1 if any is an error.

    If `rows` is given, the table shows them instead of the raw replies in `answers`.
    """

    if as_json:
        print_json({"nodes": answers})
    else:
        rows = [row for row in (answers if rows is None else rows) if row["node"]]
        if rows:
            _print_table(rows, columns)
    silent = [answer for answer in answers if "error" in answer]
    for answer in silent:
        say(f"p2pgan: {answer['error']}")
    if silent:
        raise typer.Exit(1)


def _print_table(rows: list[dict[str, Any]], columns: tuple[str, ...]) -> None:
    from rich.console import Console
    from rich.table import Table

    table = Table(box=None, pad_edge=False)
    for column in columns:
        table.add_column(column.replace("_", " "), justify="left" if column == "node" else "right")
    for row in rows:
        shown = [row.get(column, "") for column in columns]
        if "error" in row:
            shown = [row["node"], row["answer"], *[""] * (len(columns) - 2)]
        table.add_row(*(printable("-" if value is None else str(value)) for value in shown))
    print_whole(Console(markup=False, emoji=False), table)


def status(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Show each running node's state and progress, and for whom it waits.

    Example: p2pgan node status --run runs/demo
    """
    from p2pgan.daemon.control import StatusRequest
    from p2pgan.record.rundir import waiting_in

    run = _queried(run, control)
    if run is not None and (notes := waiting_in(run)):
        if json:
            print_json({"nodes": [], "waiting": notes})
        else:
            typer.echo("\n".join(map(printable, notes)))
        return
    if run is not None and run.is_dir() and not any(run.iterdir()):
        raise TransportError(message="no node has begun in this folder", at=str(run))
    answers = answers_to(run, control, StatusRequest(), as_json=json)
    if not json:
        _tell_waits(answers, names_in(run))
    vectors = ("sent", "received", "dropped")
    rows = [_at_a_glance(answer) for answer in answers]
    left = ("time_left",) if any("time_left" in row for row in rows) else ()
    columns = ("node", "phase", "round", "iterations", *left, "ready", "alive", *vectors, "keys")
    for answer in answers:
        if answer.get("save_problem"):
            say(f"node `{answer['node']}` cannot save: {answer['save_problem']}")
        if answer.get("records_lost"):
            say(f"node `{answer['node']}` has lost {answer['records_lost']} records")
        _tell_faults(f"node `{answer.get('node')}`", answer)
        for gap in answer.get("gaps", ()):
            say(f"node `{answer['node']}`: {gap}")
        if answer.get("turned_away"):
            say(
                f"node `{answer['node']}` has rejected connections with an unknown key "
                f"{answer['turned_away']} times"
            )
    print_answers(answers, columns, as_json=json, rows=rows)


def _tell_waits(answers: list[dict[str, Any]], names: Mapping[str, str]) -> None:
    """Prints for whom each node waits, and with whom its handshake fails."""
    import msgspec

    from p2pgan.daemon.health import WaitHistory

    for answer in answers:
        waits = msgspec.convert(answer.get("waits", {}), WaitHistory).renamed(names)
        who = f"node `{printable(answer['node'])}`"
        if waits.peers:
            say(f"{who} {waits.current_text()}")
        if waits.slowest:
            say(f"{who} {waits.share_text()}")
        for peer, detail in answer.get("refused", {}).items():
            say(f"{who} cannot train with `{printable(names.get(peer, peer))}`: {detail}")


def _at_a_glance(answer: dict[str, Any]) -> dict[str, Any]:
    """Returns a node's status reply with formatted table cells added, such as `3/4` peers ready."""
    from p2pgan.text.wording import left_text

    if "error" in answer:
        return answer
    known = [answer[state] for state in ("alive", "suspects", "dead")]
    alive = f"{known[0]}/{sum(known)}" if None not in known else None
    phase = "degraded" if answer["is_degraded"] else answer["phase"]
    ready = f"{answer['peers_ready']}/{answer['peers']}"
    shown = {"phase": phase, "ready": ready, "alive": alive, "keys": _keys(answer)}
    if answer.get("left_s") is not None:
        shown["time_left"] = left_text(answer["left_s"])
    return {**answer, **shown}


def _keys(answer: dict[str, Any]) -> str:
    """Returns `yes` if connections are encrypted, else `no`."""
    return "yes" if answer["is_encrypted"] else "no"


def _link(row: dict[str, Any]) -> str | None:
    """Returns a short label for how a node is connected to a peer, such as `direct` or `via 3`."""
    if row["outward"] == row["inward"] != "relayed":
        return cast("str | None", row["outward"])
    if "none" in (row["outward"], row["inward"]):
        return "in only" if row["outward"] == "none" else "out only"
    return f"via {row['relay']}" if row["relay"] else "shared"


def _tell_faults(who: str, answer: dict[str, Any]) -> None:
    """Prints how often received weights were rejected for reasons that point to a faulty sender.

    `answer` is a node's status reply, and `who` names that node in the printed line.
    """
    from p2pgan.protocol.vectors.gate import FAULTS

    reasons = answer.get("dropped_reasons", {})
    if faults := ", ".join(f"{reasons[name]} `{name}`" for name in FAULTS if name in reasons):
        say(f"{who}: vectors that cannot be used: {faults}")


def peers(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Show each daemon's links to its neighbors.

    Example: p2pgan node peers --control ipc:///run/user/1000/p2pgan/4711-0a1b2c3d.sock
    """
    from p2pgan.daemon.control import PeersRequest

    answers = answers_to(_queried(run, control), control, PeersRequest(), as_json=json)
    vectors = ("sent", "received", "mixed", "judged", "dropped")
    columns = ["node", "peer", "state", *vectors, "faults", "keys"]
    rows: list[dict[str, Any]] = []
    for answer in answers:
        links = answer.get("peers", [])
        shown = [{**answer, **row, "keys": _keys(row), "link": _link(row)} for row in links]
        rows += shown or [answer]
        for row in links:
            _tell_faults(f"node `{answer['node']}`, peer `{row['peer']}`", row)
    if any(row.get("link") not in (None, "direct") for row in rows):
        columns.append("link")
        if not any(row.get("judged") for row in rows):  # 80 columns have no room for both
            columns.remove("judged")
    print_answers(answers, tuple(columns), as_json=json, rows=rows)


def scores(
    run: RunOption = None,
    control: ControlOption = None,
    now: Annotated[
        bool, typer.Option("--now", help="Score again; ask later for the result.")
    ] = False,
    json: JsonOption = False,
) -> None:
    """Show each daemon's latest scores.

    Example: p2pgan node scores --run runs/demo
    """
    from p2pgan.config.scorers import metrics_of, worded
    from p2pgan.daemon.control import ScoresRequest

    answers = answers_to(_queried(run, control), control, ScoresRequest(now=now), as_json=json)
    if now and any("error" not in answer for answer in answers):
        say("scoring was requested; these are the previous scores, so ask again later")
    scorer = max((answer.get("scorer", "") for answer in answers), default="")
    form = metrics_of(scorer)["fid"].format
    rows = [
        {**answer, **{key: _rounded(answer.get(key), form) for key in ("fid", "fid_all", "ms")}}
        for answer in answers
    ]
    of_all = ("fid_all", "nodes_all") if any(row["fid_all"] for row in rows) else ()
    of_classes = ("ms",) if "ms" in metrics_of(scorer) else ()
    columns = ("node", "round", "iterations", "fid", *of_all, *of_classes, "samples")
    answers, rows = worded(answers, scorer), worded(rows, scorer)
    columns = tuple(worded(dict.fromkeys(columns), scorer))
    print_answers(answers, columns, as_json=json, rows=rows)


def _rounded(score: float | None, form: str) -> str | None:
    return None if score is None else format(score, form)


def _queried(run: Path | None, control: str | None) -> Path | None:
    """Returns the run that a read-only command queries: the latest, unless an option is given."""
    return latest_run(of_daemons=True) if run is None and control is None else run


def pause(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Pause training; nodes stay online and still receive weights.

    Example: p2pgan node pause --run runs/demo
    """
    from p2pgan.daemon.control import PauseRequest

    _command(run, control, PauseRequest(), "pauses", as_json=json)


def resume(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Continue training after a pause.

    Example: p2pgan node resume --run runs/demo
    """
    from p2pgan.daemon.control import ResumeRequest

    _command(run, control, ResumeRequest(), "goes on", as_json=json)


def checkpoint(
    run: RunOption = None, control: ControlOption = None, json: JsonOption = False
) -> None:
    """Ask running nodes to save a checkpoint and keep training.

    Example: p2pgan node checkpoint --run runs/demo
    """
    from p2pgan.daemon.control import CheckpointRequest

    _command(run, control, CheckpointRequest(), "saves soon", as_json=json)


def stop(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Ask running nodes to save a checkpoint and exit.

    Example: p2pgan node stop --run runs/demo
    """
    from p2pgan.daemon.control import StopRequest

    _command(run, control, StopRequest(), "stops", as_json=json)


def _command(
    run: Path | None, control: str | None, request: Request, granted: str, *, as_json: bool
) -> None:
    """Sends a request, such as to pause, to running nodes, and prints their replies.

    `granted` is the text shown for a node that agrees.
    """
    answers = answers_to(run, control, request, as_json=as_json)
    for answer in answers:
        answer.setdefault("answer", granted)
    print_answers(answers, ("node", "answer"), as_json=as_json)
