"""`p2pgan study`: separate institutions train one generator, without a server."""

import signal
import sys
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan._system.signals import stop_signals
from p2pgan.cli._withdraw import YesOption, confirm
from p2pgan.cli.ending import print_ending
from p2pgan.cli.group import group
from p2pgan.cli.interrupts import EXIT_INTERRUPTED, ended_by_interrupt
from p2pgan.cli.options import RUN_OPTIONS, JsonOption, Sources, with_sources
from p2pgan.cli.terminal import print_columns, print_json, say
from p2pgan.config.toml import CODE_KEYS, tables_of
from p2pgan.errors import ConfigError
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import figure_text
from p2pgan.user_code import is_source

if TYPE_CHECKING:
    from p2pgan.study.signing import Ticket

app = group("Train one generator by invitation, with signed updates and decisions.")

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
@with_sources(*RUN_OPTIONS.keys() - {"seed", "device", "start_from", "model", "labels", "masks"})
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
            help="How long to wait for an offline site at the end, or for one that makes no "
            "progress.  [default: a fifth of the training time]",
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
    lines += ["", "next:", f"  p2pgan study invite {word} NAME"]
    lines.append(f"  p2pgan study run {word}{_code_options(sources, CODE_KEYS)}")
    typer.echo("\n".join(map(printable, lines)))


def _code_options(sources: Sources, keys: Iterable[str]) -> str:
    """Returns the options that named the user's own code for `keys`, which each command needs."""
    given = dict(text.partition("=")[::2] for text in sources.assignments)
    if sources.options.get("model"):
        given["model"] = sources.options["model"]
    words = ""
    for key in keys:
        if is_source(value := given.get(key, "")):
            words += " --model " if key == "model" else f" --set {key}="
            words += shell_word(value)
    return words


@app.command()
def invite(
    path: Folder,
    name: SiteName,
    days: Annotated[float, typer.Option(help="How long the ticket is valid.")] = 7,
    steward: Annotated[
        bool,
        typer.Option(
            "--steward",
            help="Let the new site invite and remove others, and start, extend and end the study.",
        ),
    ] = False,
) -> None:
    """Print a single-use ticket with which another institution can join.

    Example: p2pgan study invite chest north
    """
    from p2pgan.library import study
    from p2pgan.library._study_terms import ENDED, own_code_keys
    from p2pgan.study.folder import StudyFolder

    typer.echo(str(study.invite(path, name, days, is_steward=steward)))
    keys = own_code_keys(tables_of(StudyFolder.open(path).members().terms.settings, str(path)))
    options = ("--model " if key == "model" else f"--set {key}=" for key in keys)
    code = "".join(f" {option}FILE.py:NAME" for option in options)
    say(
        f"send this ticket to `{name}` privately. While this site runs, they join with: "
        f"p2pgan study join DIR TICKET --data IMAGES{code}"
    )
    if code:
        say("this study runs your own code, which the ticket lacks: send them the same file too")
    if study.status(path)["digest"]:
        say(f"warning: {ENDED}")


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"device", "start_from", "model", "labels", "masks"})
def join(
    sources: Sources,
    path: Folder,
    ticket: Annotated[
        list[str],
        typer.Argument(
            metavar="TICKET", help="From `p2pgan study invite`; `-` reads it from standard input."
        ),
    ],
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
    machine that created it. --from is only for a `parts-` model, and continues this site's part
    of an earlier study.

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

        read = _ticket_of(ticket)
        site = SiteFile(name=read.name, data=data, address=address, shares_scores=scores)
        if not study.join(path, read, sources, site, agrees, _say):
            say("not joined; the ticket stays valid")
            raise typer.Exit(1)
    _run(
        path,
        replace(sources, options={**sources.options, "start_from": None}),
        {"data": data, "address": address or None, "shares_scores": scores},
        is_read=True,
    )


def _ticket_of(words: list[str]) -> "Ticket":
    """Parses a ticket that a mail program may have broken into several words or lines.

    Standard input is read only as far as the ticket goes, since the answer to the terms follows.
    """
    from p2pgan.study.signing import Ticket

    if (text := "".join(words)) != "-":
        return Ticket.of(text)
    if sys.stdin.isatty():
        say("paste the ticket:")
    text = ""
    while len(text) < 10_000 and (line := sys.stdin.readline(10_000)):
        if text.strip() and not line.strip():
            break
        text += line
        with suppress(ConfigError):
            return Ticket.of(text)
    return Ticket.of(text)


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


@app.command()
def start(path: Folder) -> None:
    """Begin a study with the sites that are online, without waiting for the rest.

    The others can still join or come online later.

    Example: p2pgan study start chest
    """
    from p2pgan.library import study

    study.start(path)
    say("the study begins as soon as this site runs and reaches another")


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"device", "model"})
def end(sources: Sources, path: Folder) -> None:
    """Stop the training at all sites, and agree on a result now.

    If no majority of the sites is online, those that are decide alone. The result is then marked as
    forced, because the others may have decided on another.

    Example: p2pgan study end chest
    """
    from p2pgan.library import study

    study.end(path)
    if study.status(path)["is_running"]:
        say("this site's running process now ends the study with the sites that are online")
        return
    say("looking for the sites that are online, to end the study with them")
    _run(path, sources, {}, is_ending=True)


@app.command()
@with_sources(*RUN_OPTIONS.keys() - {"device", "model"})
def extend(
    sources: Sources,
    path: Folder,
    *,
    minutes: Annotated[
        float | None, typer.Option(help="More time, at the founder's speed.  [default: 10]")
    ] = None,
    iterations: Annotated[
        int | None,
        typer.Option("--iterations", "-i", help="More steps per site, instead of --minutes."),
    ] = None,
    data: Annotated[str | None, _DATA] = None,
) -> None:
    """Train a finished study further, with the same or with new sites and images.

    The other sites go on with `p2pgan study run`, and new ones are invited as before.

    Example: p2pgan study extend chest --minutes 60
    """
    from p2pgan.library import study

    is_running = study.status(path)["is_running"]
    if is_running and data is not None:
        message = "cannot change the images of a site that is running"
        raise ConfigError(message=message, at="--data", hint="stop it with Ctrl-C first")
    total = study.extend(path, minutes, iterations)
    say(f"extended to {total:,} iterations; the other sites go on with `p2pgan study run`")
    if not is_running:
        _run(path, sources, {"data": data})


@app.command()
def address(
    path: Folder,
    name: SiteName,
    address: Annotated[str, typer.Argument(metavar="HOST:PORT", help="Its new address.")],
) -> None:
    """Tell this site the new address of another one.

    Example: p2pgan study address chest west b.example.org:5550
    """
    from p2pgan.library import study

    say(f"this site now calls `{name}` at {study.readdress(path, name, address)}")


def _run(
    path: Path,
    sources: Sources,
    changes: Mapping[str, Any],
    *,
    is_read: bool = False,
    is_ending: bool = False,
) -> None:
    with ended_by_interrupt():
        from p2pgan.daemon.process import leave_process
        from p2pgan.inspect._stored_outcome import outcome_in
        from p2pgan.library import study
        from p2pgan.library._study_end import withdraw_end
        from p2pgan.record._problems import FAILED, kind_of, warnings_of
        from p2pgan.run.images import unheard
        from p2pgan.study.site import run_site

        if not is_ending and withdraw_end(path):
            _say("an earlier `p2pgan study end` stopped before it took effect; the study goes on")
        changes = {key: value for key, value in changes.items() if value is not None}
        folder, plan = study.resumed(path, sources, changes, unheard if is_read else _say)
    for line in plan._place.lines():
        _say(line)
    stop, word = threading.Event(), shell_word(path)

    def on_signal(number: int, _: object) -> None:
        if stop.is_set() and number == signal.SIGINT:
            leave_process(EXIT_INTERRUPTED)
        stop.set()

    for number in stop_signals():
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, on_signal)
    while (report := run_site(folder, plan, _say, stop))["state"] == "extended":
        folder, plan = study.resumed(path, sources, {}, unheard)
    if report["digest"] is None or report["state"] != "finished":
        _say("outcome: interrupted, before the study's result")
        _say(f"stopped; continue with: p2pgan study run {word}{_code_options(sources, CODE_KEYS)}")
        leave_process(EXIT_INTERRUPTED)
    _print_status(study.status(path))
    summary = folder.directory.read_summary()
    outcome = outcome_in(summary)
    # The site has told its other problems already.
    failures = (one for one in outcome.problems if kind_of(one.code).own_status == FAILED)
    for line in warnings_of(failures):
        _say(f"warning: {line}")
    word += _code_options(sources, ["model"])
    uses = [
        f"  p2pgan sample {word} --count 1000 --out samples",
        f"  p2pgan export {word} --out generator.pt2",
    ]
    is_gan = plan.model.objective is None
    print_ending(summary, path, as_json=False, more=uses if is_gan else ())
    sys.stdout.flush()
    leave_process(outcome.status)


def _say(line: str) -> None:
    """Prints a line on stderr, ignoring write errors, so training survives a closed terminal."""
    from p2pgan.daemon.process import ignoring_os_errors

    ignoring_os_errors(say)(line)


@app.command()
def status(path: Folder, json: JsonOption = False) -> None:
    """Show a study's members, their progress and the result's digest.

    Example: p2pgan study status chest
    """
    from p2pgan.library import study

    (print_json if json else _print_status)(study.status(path))


def _print_status(report: Mapping[str, Any]) -> None:
    import msgspec

    from p2pgan.run._guarantee import Guarantee
    from p2pgan.study._warnings import status_warnings

    is_over = report["is_running"] or report["state"] in ("finished", "removed", "not started")
    state = report["state"] if is_over else "not running"
    lines = [f"study {report['fingerprint']}, site `{report['site']}`: {state}"]
    if report["is_running"]:
        lines += [f"  {line}" for line in report.get("advice", ())]
    lines.append(f"digest: {report['digest'] or 'no result yet'}")
    if report.get("guarantee"):
        lines.append(msgspec.convert(report["guarantee"], Guarantee).text)
    lines += [f"warning: {line}" for line in status_warnings(report)]
    typer.echo("\n".join(map(printable, lines)))
    score = report.get("score", "FID")
    rows: list[tuple[object, ...]] = [("site", "role", "iterations", "share", score, "state")]
    for one in report["members"]:
        states = {
            "removed": one["is_removed"],
            "confirmed": one["confirmed"],
            "online": one["is_online"],
        }
        presence = next((word for word, holds in states.items() if holds), "offline")
        role = "steward" if one["is_steward"] else "member"
        fid = None if one["fid"] is None else figure_text(one["fid"])
        rows.append((one["name"], role, one["iterations"], f"{one['share']:.0%}", fid, presence))
    rows += [(name, None, None, None, None, "invited") for name in report["invited"]]
    rows += [(name, None, None, None, None, "ticket expired") for name in report["expired"]]
    print_columns(rows)


@app.command()
def remove(path: Folder, name: SiteName, *, yes: YesOption = False) -> None:
    """Remove a member from a study for good, or withdraw its invitation.

    Every site that hears of it erases that member from its result and checkpoints, as
    `p2pgan withdraw` does. In a terminal, the command asks first.

    Example: p2pgan study remove chest north
    """
    from p2pgan.library import study

    if lines := _removal_lines(path, name):
        typer.echo("\n".join(lines))
        if not yes and sys.stdin.isatty() and sys.stderr.isatty():
            confirm(f"Remove `{name}` for good?", "study remove")
    is_member, word = study.remove(path, name), shell_word(path)
    report = study.status(path)
    current = {one["name"] for one in report["members"] if not one["is_removed"]}
    if is_member:
        say(f"removed `{name}`; this site tells the others while `p2pgan study run {word}` runs")
        if not lines and any(one["iterations"] for one in report["members"]):
            say("what the weights have learned from that site stays in them, and it keeps its copy")
    else:
        say(f"withdrew the ticket of `{name}`")
    voters = report.get("voters", ())
    if not any(one["iterations"] for one in report["members"]):
        if len(report["members"]) + len(report["invited"]) < report["sites"]:
            say(
                f"the study waits for {report['sites']} sites: invite another with `p2pgan study "
                f"invite {word} NAME`, or begin with fewer with `p2pgan study start {word}`"
            )
    elif voters and not report["digest"] and 2 * len(current.intersection(voters)) <= len(voters):
        say(f"no majority of the sites is left, so a result needs `p2pgan study end {word}`")


def _removal_lines(path: Path, name: str) -> list[str]:
    """Returns what the removal of a member erases and what it cannot; nothing if it erases nothing.

    Raises:
        ConfigError: if this site may not remove that member.
    """
    from p2pgan.library._withdrawing import Withdrawal
    from p2pgan.run.results.saved import Run
    from p2pgan.study.folder import StudyFolder

    folder = StudyFolder.open(path)
    members = folder.members()
    if name not in members.admitted:
        return []
    members.check(folder.signer, name, is_steward=False, admits=False)
    if not (members._tells_sites_apart and folder.directory.checkpoint(folder.site.name).is_file()):
        return []
    return Withdrawal.of(Run.open(path), name).lines()
