"""`p2pgan node start`: one daemon in the foreground."""

import os
from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.interrupts import ended_by_interrupt
from p2pgan.cli.options import Sources, TrackOption, with_sources
from p2pgan.cli.terminal import say
from p2pgan.library.wish import NodeOptions
from p2pgan.library.wish import Role as Role

Wish = NodeOptions  # its released name

HttpOption = Annotated[
    str | None,
    typer.Option(
        metavar="[HOST:]PORT",
        help="Answer /healthz, /readyz and /metrics there (daemon.http).",
    ),
]


AddressOption = Annotated[
    str | None,
    typer.Option(help="Where to listen, such as tcp://0.0.0.0:5550.  [default: the overlay's]"),
]


@with_sources()
def start(
    sources: Sources,
    *,
    id: Annotated[
        str | None,
        typer.Option("--id", help="Which node of the overlay this is.  [default: coordinator]"),
    ] = None,
    role: Annotated[
        Role,
        typer.Option(help="auto: by the id. All nodes but the coordinator are workers."),
    ] = Role.auto,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="This node's own images: a folder, whose subfolders are classes, an .npz or .npy "
            "file, or the files of a known data set. They and their names stay here.",
        ),
    ] = None,
    http: HttpOption = None,
    address: AddressOption = None,
    advertise: Annotated[
        str | None,
        typer.Option(help="Where others reach it, if not there, such as tcp://10.0.0.3:5550."),
    ] = None,
    join: Annotated[
        str | None,
        typer.Option(help="Join a run under way, by the address of a member or its coordinator."),
    ] = None,
    run: Annotated[
        str | None, typer.Option(help="Name of the run.  [default: made of settings and overlay]")
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(help="Run directory; nodes of one run can share it.  [default: runs/RUN]"),
    ] = None,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            help="Continue the node's log from its checkpoint.",
        ),
    ] = False,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure", help="Listen without --keys even where other machines can call it."
        ),
    ] = False,
    track: TrackOption = None,
) -> None:
    """Run one daemon in the foreground.

    Ctrl-C saves and stops, a second one aborts. --join takes settings from the run and weights from
    a neighbor, --resume the run's settings. A --keys folder with one key pair decides the id.

    Example: p2pgan node start --overlay three.json --keys keys --data ./scans

    Example: p2pgan node start --join tcp://10.0.0.3:5550 --keys keys --data ./scans
    """
    options = NodeOptions(id, role, address, advertise, run, out, resume, http, insecure, data)
    with ended_by_interrupt():  # until the node's loop takes over
        options.check_places(join)
        from p2pgan.daemon import process
        from p2pgan.library.planning import plan_node
        from p2pgan.library.tracking import Tracking

        tracking = Tracking(track, "--track")
        plan, experiment = plan_node(sources, options, join, _say)
        with tracking.of_node(plan.directory, plan.node):
            status = process.run_node(plan, say, experiment)
    process.leave_process(status)


def _say(line: str) -> None:
    """Prints a line, and tells systemd that the start is progressing."""
    from p2pgan.daemon.watchers import Notifier

    say(line)
    Notifier(os.environ).starting()
