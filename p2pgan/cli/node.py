"""The commands of `p2pgan node`, which start, query and control daemons."""

import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, cast

import typer

from p2pgan.cli._asking import answers_to, names_in, print_answers
from p2pgan.cli.completion import values, values_of
from p2pgan.cli.group import group
from p2pgan.cli.interrupts import ended_by_interrupt
from p2pgan.cli.options import JsonOption, Sources, TrackOption, with_sources
from p2pgan.cli.runs import latest_run, run_option
from p2pgan.cli.terminal import say
from p2pgan.errors import TransportError
from p2pgan.library.node_options import NodeOptions
from p2pgan.library.node_options import Role as Role
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.daemon.control import Request

app = group("Start one daemon, or query and control running ones.")

Wish = NodeOptions  # its released name

HttpOption = Annotated[
    str | None,
    typer.Option(
        metavar="[HOST:]PORT",
        help="Serve /healthz, /readyz and /metrics on this port (daemon.http).",
    ),
]


_NETWORK = "Network"
"""The heading of the options that say where a node is reached."""

AddressOption = Annotated[
    str | None,
    typer.Option(
        help="Where to listen, such as tcp://0.0.0.0:5550.  [default: the overlay's]",
        rich_help_panel=_NETWORK,
    ),
]


@app.command()
@with_sources("overlay", "keys", "algorithm")
def start(
    sources: Sources,
    *,
    overlay: Annotated[
        str | None,
        typer.Option(
            metavar="FILE",
            help="The group file, or another overlay with the nodes' addresses.",
            autocompletion=values_of("overlay"),
        ),
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="This node's own images: a folder whose subfolders are classes, an .npz or .npy "
            "file, or the files of a known data set. Neither images nor file names leave "
            "this machine.",
        ),
    ] = None,
    id: Annotated[
        str | None,
        typer.Option(
            "--id", help="This node's id in the overlay.  [default: by its key or --role]"
        ),
    ] = None,
    keys: Annotated[
        str | None,
        typer.Option(
            metavar="FOLDER",
            help="The folder from `p2pgan keys new`, or none.  "
            "[default: keys with a group file, else the run directory's]",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(help="Run directory; nodes of one run can share it.  [default: runs/NAME]"),
    ] = None,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            help="Resume from the node's checkpoint, and append to its log.",
        ),
    ] = False,
    run: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Name of the run, and not its directory.  [default: from settings and overlay]",
        ),
    ] = None,
    algorithm: Annotated[
        str | None,
        typer.Option(
            help=f"{', '.join(values('daemon algorithm'))}, or your own as FILE.py:NAME.  "
            "[default: gossip]",
            autocompletion=values_of("daemon algorithm"),
        ),
    ] = None,
    role: Annotated[
        Role,
        typer.Option(
            help="Only for an algorithm with a coordinator, such as fl-gan. With auto, the node "
            "`coordinator` coordinates and the others work."
        ),
    ] = Role.auto,
    track: TrackOption = None,
    address: AddressOption = None,
    advertise: Annotated[
        str | None,
        typer.Option(
            help="Address at which others reach this node, if it differs from --address.",
            rich_help_panel=_NETWORK,
        ),
    ] = None,
    join: Annotated[
        str | None,
        typer.Option(
            help="Join a run in progress, at the address of a member or its coordinator.",
            rich_help_panel=_NETWORK,
        ),
    ] = None,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Allow listening without --keys on an address that other machines can reach.",
            rich_help_panel=_NETWORK,
        ),
    ] = False,
    http: HttpOption = None,
) -> None:
    """Run one node as a foreground process (a daemon).

    A group file from `p2pgan overlay new --sites` has the addresses, keys and settings of all
    sites. The node finds itself in it by its key, and waits for the others to start.

    Ctrl-C saves and stops; a second Ctrl-C aborts. With --join, the node enters a run in progress
    and gets its settings and model weights from the other nodes. With --resume, it uses its own
    stored settings.

    Example: p2pgan node start --overlay group.json --data ./scans

    Example: p2pgan node start --join tcp://10.0.0.3:5550 --keys keys --data ./scans
    """
    own = {"overlay": overlay, "keys": keys, "algorithm": algorithm}
    sources = replace(sources, options={**sources.options, **own})
    options = NodeOptions(id, role, address, advertise, run, out, resume, http, insecure, data)
    with ended_by_interrupt():  # until the node's loop takes over
        options.check_places(join)
        from p2pgan.daemon import process
        from p2pgan.library.node_plan import plan_node
        from p2pgan.library.tracking import Tracking

        tracking = Tracking(track, "--track")
        plan, experiment = plan_node(sources, options, join, _say)
        with tracking.of_node(plan.directory, plan.node):
            status = process.run_node(plan, say, experiment)
    process.leave_process(status)


def _say(line: str) -> None:
    """Prints a line on stderr, and tells systemd that the node is still starting up."""
    from p2pgan.daemon.watchers import Notifier

    say(line)
    Notifier(os.environ).starting()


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


@app.command()
def status(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Show each running node's state and progress, and for whom it waits.

    Example: p2pgan node status --run runs/demo
    """
    from p2pgan.daemon.control import StatusRequest

    run = _queried(run, control)
    if run is not None and run.is_dir() and not any(run.iterdir()):
        hint = "a node that waits for the others to start says so in its own output"
        raise TransportError(message="no node has begun in this folder", at=str(run), hint=hint)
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

    from p2pgan.daemon._waits import Waits

    for answer in answers:
        waits = msgspec.convert(answer.get("waits", {}), Waits).renamed(names)
        who = f"node `{printable(answer['node'])}`"
        if waits.peers:
            say(f"{who} {waits.current_text()}")
        if waits.slowest:
            say(f"{who} {waits.share_text()}")
        for peer, detail in answer.get("refused", {}).items():
            say(f"{who} cannot train with `{printable(names.get(peer, peer))}`: {detail}")


def _at_a_glance(answer: dict[str, Any]) -> dict[str, Any]:
    """Returns a node's status reply with formatted table cells added, such as `3/4` peers ready."""
    from p2pgan.inspect.progress import left_text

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


@app.command()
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


@app.command()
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


@app.command()
def pause(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Pause training; nodes stay online and still receive weights.

    Example: p2pgan node pause --run runs/demo
    """
    from p2pgan.daemon.control import PauseRequest

    _command(run, control, PauseRequest(), "pauses", as_json=json)


@app.command()
def resume(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Continue training after a pause.

    Example: p2pgan node resume --run runs/demo
    """
    from p2pgan.daemon.control import ResumeRequest

    _command(run, control, ResumeRequest(), "goes on", as_json=json)


@app.command()
def checkpoint(
    run: RunOption = None, control: ControlOption = None, json: JsonOption = False
) -> None:
    """Ask running nodes to save a checkpoint and keep training.

    Example: p2pgan node checkpoint --run runs/demo
    """
    from p2pgan.daemon.control import CheckpointRequest

    _command(run, control, CheckpointRequest(), "saves soon", as_json=json)


@app.command()
def stop(run: RunOption = None, control: ControlOption = None, json: JsonOption = False) -> None:
    """Ask running nodes to save a checkpoint and exit.

    Example: p2pgan node stop --run runs/demo
    """
    from p2pgan.daemon.control import StopRequest

    _command(run, control, StopRequest(), "stops", as_json=json)


def _command(
    run: Path | None, control: str | None, request: "Request", granted: str, *, as_json: bool
) -> None:
    """Sends a request, such as to pause, to running nodes, and prints their replies.

    `granted` is the text shown for a node that agrees.
    """
    answers = answers_to(run, control, request, as_json=as_json)
    for answer in answers:
        answer.setdefault("answer", granted)
    print_answers(answers, ("node", "answer"), as_json=as_json)


def _queried(run: Path | None, control: str | None) -> Path | None:
    """Returns the run that a read-only command queries: the latest, unless an option is given."""
    return latest_run(of_daemons=True) if run is None and control is None else run
