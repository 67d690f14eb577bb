"""`p2pgan study`: separate institutions train one generator, without a server."""

import signal
import sys
import threading
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import typer

from p2pgan.cli.group import group
from p2pgan.cli.interrupts import EXIT_INTERRUPTED, ended_by_interrupt
from p2pgan.cli.options import RUN_OPTIONS, JsonOption, Sources, with_sources
from p2pgan.cli.terminal import print_columns, print_json, say
from p2pgan.errors import ConfigError
from p2pgan.text.escaping import printable, shell_word

app = group("Train one generator with other institutions: create, invite, join and run.")

Folder = Annotated[Path, typer.Argument(metavar="DIR", help="This site's folder of the study.")]
SiteName = Annotated[str, typer.Argument(metavar="NAME", help="The other site's name.")]
_DATA = typer.Option(metavar="PATH", help="This site's images: a folder, archive or array.")
_ADDRESS = typer.Option(metavar="HOST:PORT", help="Where other sites reach this one, or `none`.")
Scores = Annotated[
    bool | None,
    typer.Option(
        "--share-scores/--keep-scores",
        help="Share the FID on this site's images.  [default: share, unless privacy is on]",
    ),
]


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"seed", "device", "start_from", "model", "labels"})
def new(
    sources: Sources,
    path: Folder,
    *,
    data: Annotated[str, _DATA],
    address: Annotated[str, _ADDRESS],
    sites: Annotated[int, typer.Option(help="Sites needed to start, including this one.")] = 2,
    name: Annotated[
        str | None, typer.Option(help="This site's name.  [default: the host's]")
    ] = None,
    minutes: Annotated[
        float | None, typer.Option(help="Training time, at this machine's speed.  [default: 10]")
    ] = None,
    iterations: Annotated[
        int | None,
        typer.Option("--iterations", "-i", help="Steps per site, instead of --minutes."),
    ] = None,
    size: Annotated[
        int | None,
        typer.Option(
            metavar="PIXELS", help="Image side length.  [default: that of your images, up to 128]"
        ),
    ] = None,
    wait: Annotated[
        float | None,
        typer.Option(
            metavar="MINUTES",
            help="How long to wait for an offline site at the end.  [default: a fifth of the "
            "training time]",
        ),
    ] = None,
    scores: Scores = None,
) -> None:
    """Create a study: a training run shared by several institutions.

    The settings chosen here apply to every institution (site) that joins.

    Example: p2pgan study new chest --data scans --address a.example.org:5550 --sites 3
    """
    from p2pgan.library import study
    from p2pgan.study.folder import SiteFile

    sources = replace(sources, options={**sources.options, "size": size, "iterations": iterations})
    site = SiteFile(
        name=name or study.usual_name(), data=data, address=address, shares_scores=scores
    )
    wanted = {"sites": sites, "minutes": minutes, "wait_minutes": wait}
    lines, word = study.found(path, sources, site, wanted, _say), shell_word(path)
    lines += ["", "next:", f"  p2pgan study invite {word} NAME", f"  p2pgan study run {word}"]
    typer.echo("\n".join(map(printable, lines)))


@app.command()
def invite(
    path: Folder,
    name: SiteName,
    days: Annotated[float, typer.Option(help="How long the ticket is valid.")] = 7,
    steward: Annotated[
        bool, typer.Option("--steward", help="Let the new site invite and remove others.")
    ] = False,
) -> None:
    """Print a single-use ticket with which another institution can join.

    Example: p2pgan study invite chest north
    """
    from p2pgan.library import study

    typer.echo(str(study.invite(path, name, days, is_steward=steward)))
    say(
        f"send this ticket to `{name}` privately. While this site runs, they join with: "
        "p2pgan study join DIR TICKET --data IMAGES"
    )


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"device", "model", "labels"})
def join(
    sources: Sources,
    path: Folder,
    ticket: Annotated[str, typer.Argument(metavar="TICKET", help="From `p2pgan study invite`.")],
    *,
    data: Annotated[str, _DATA],
    address: Annotated[str, _ADDRESS] = "",
    scores: Scores = None,
    yes: Annotated[
        bool, typer.Option("--yes", "-y", help="Accept the terms without asking.")
    ] = False,
) -> None:
    """Read a study's terms, join it, and train.

    Your machine needs only outgoing connections. Without --address, it also accepts connections
    from other members, on port 5550 if that is free, so that the study does not depend on the
    machine that created it.

    Example: p2pgan study join chest TICKET --data scans
    """

    def agrees(terms: list[str]) -> bool:
        typer.echo("\n".join(map(printable, terms)))
        try:
            return yes or typer.confirm("Join this study?", err=True)
        except typer.Abort:
            hint = "add `--yes` to accept them without a prompt"
            raise ConfigError(
                message="not joined: the study's terms were not accepted", at="join", hint=hint
            ) from None

    with ended_by_interrupt():
        from p2pgan.library import study
        from p2pgan.study.folder import SiteFile
        from p2pgan.study.signing import Ticket

        read = Ticket.of(ticket)
        site = SiteFile(name=read.name, data=data, address=address, shares_scores=scores)
        if not study.join(path, read, sources, site, agrees, _say):
            say("not joined; the ticket stays valid")
            raise typer.Exit(1)
    _run(
        path,
        sources,
        {"data": data, "address": address or None, "shares_scores": scores},
        is_read=True,
    )


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"device", "model"})
def run(
    sources: Sources,
    path: Folder,
    *,
    data: Annotated[str | None, _DATA] = None,
    address: Annotated[str | None, _ADDRESS] = None,
    scores: Scores = None,
) -> None:
    """Start or resume this machine's training in a study.

    Ctrl-C saves and stops. Once the study has finished, the command offers the trained generator
    to members that were offline.

    Example: p2pgan study run chest
    """
    _run(path, sources, {"data": data, "address": address, "shares_scores": scores})


def _run(
    path: Path, sources: Sources, changes: Mapping[str, Any], *, is_read: bool = False
) -> None:
    with ended_by_interrupt():
        from p2pgan.daemon.process import leave_process
        from p2pgan.library import study
        from p2pgan.run.images import unheard
        from p2pgan.study.site import run_site

        changes = {key: value for key, value in changes.items() if value is not None}
        folder, plan = study.resumed(path, sources, changes, unheard if is_read else _say)
    stop, word = threading.Event(), shell_word(path)
    word += f" --model {shell_word(own)}" if (own := sources.options.get("model")) else ""

    def on_signal(number: int, _: object) -> None:
        if stop.is_set() and number == signal.SIGINT:
            leave_process(EXIT_INTERRUPTED)
        stop.set()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, on_signal)
    if run_site(folder, plan, _say, stop)["digest"] is None:
        _say(f"stopped; continue with: p2pgan study run {word}")
        leave_process(EXIT_INTERRUPTED)
    _print_status(study.status(path))
    typer.echo(f"\nnext:\n  p2pgan sample {word} --count 1000 --out samples")
    typer.echo(f"  p2pgan export {word} --out generator.pt2")
    sys.stdout.flush()
    leave_process(1 if folder.directory.read_summary()["unusable"] else 0)


def _say(line: str) -> None:
    """Prints a line on stderr, ignoring write errors, so training survives a closed terminal."""
    from p2pgan.daemon.process import ignoring_os_errors

    ignoring_os_errors(say)(line)


@app.command()
def status(path: Folder, json: JsonOption = False) -> None:
    """Show a study's members, their progress and the result's checksum.

    Example: p2pgan study status chest
    """
    from p2pgan.library import study

    (print_json if json else _print_status)(study.status(path))


def _print_status(report: Mapping[str, Any]) -> None:
    is_over = report["is_running"] or report["state"] in ("finished", "removed", "not started")
    state = report["state"] if is_over else "not running"
    typer.echo(printable(f"study {report['fingerprint']}, site `{report['site']}`: {state}"))
    typer.echo(f"digest: {report['digest'] or 'no result yet'}")
    rows: list[tuple[object, ...]] = [("site", "role", "iterations", "share", "FID", "state")]
    for one in report["members"]:
        states = {
            "removed": one["is_removed"],
            "confirmed": one["confirmed"],
            "online": one["is_online"],
        }
        presence = next((word for word, holds in states.items() if holds), "offline")
        role, fid = "steward" if one["is_steward"] else "member", one["fid"] and f"{one['fid']:.1f}"
        rows.append((one["name"], role, one["iterations"], f"{one['share']:.0%}", fid, presence))
    print_columns(
        [*rows, *((name, None, None, None, None, "invited") for name in report["invited"])]
    )


@app.command()
def remove(path: Folder, name: SiteName) -> None:
    """Remove a member from a study for good, or withdraw its invitation.

    Example: p2pgan study remove chest north
    """
    from p2pgan.library import study

    if not study.remove(path, name):
        say(f"withdrew the ticket of `{name}`")
        return
    say(
        f"removed `{name}`; this site tells the others while it runs. Removal cannot undo "
        "training: what the generator has learned stays in it, and that site keeps its copy"
    )
