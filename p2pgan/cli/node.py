"""`p2pgan node start`, which runs a daemon, and the list of the other `node` commands."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.command_set import command_set
from p2pgan.cli.interrupts import ended_by_interrupt
from p2pgan.cli.node_control import checkpoint, pause, peers, resume, scores, status, stop
from p2pgan.cli.options import TrackOption, values_of, with_sources
from p2pgan.cli.terminal import say
from p2pgan.request.sources import Sources
from p2pgan.types import Role

app = command_set("Start one daemon, or query and control running ones.")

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
@with_sources()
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
            help="One of the algorithms, or your own as FILE.py:NAME.  [default: gossip]",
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
    from p2pgan.daemon.start.node_options import NodeOptions  # other commands load no daemon

    sources = sources.with_options(overlay=overlay, keys=keys, algorithm=algorithm)
    options = NodeOptions(id, role, address, advertise, run, out, resume, http, insecure, data)
    with ended_by_interrupt():  # until the node's loop takes over
        options.check_places(join)
        from p2pgan.api.tracking import Trackers
        from p2pgan.daemon import process
        from p2pgan.daemon.console import notes_through, unblocked
        from p2pgan.daemon.start.node_plan import plan_node

        tracking = Trackers(track, "--track")
        with unblocked(say) as tell, notes_through(tell):
            launch, plan = plan_node(sources, options, join, say, tell)
            with tracking.of_node(launch.directory, launch.node):
                exit_status = process.run_node(launch, tell, plan)
    process.leave_process(exit_status)


for _command in (status, peers, scores, pause, resume, checkpoint, stop):
    app.command()(_command)
