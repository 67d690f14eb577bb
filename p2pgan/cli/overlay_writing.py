"""`p2pgan overlay list`, `new`, `draw` and `convert`: choose an overlay, and write it to a file."""

import textwrap
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.options import (
    OVERLAY_HELP,
    ForceOption,
    JsonOption,
    assignments,
    built_in,
    values_of,
)
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import OverlayError
from p2pgan.paths import check_free
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import printable, shell_word
from p2pgan.types import COORDINATOR

if TYPE_CHECKING:
    from p2pgan.overlay.graph import Overlay

_GROUP = "A group of servers"
"""The heading of the options that make a group file."""
_EDITION = "The next edition of a group file"
SpecArgument = Annotated[
    str,
    typer.Argument(
        metavar="SPEC",
        help=OVERLAY_HELP,
        autocompletion=values_of("overlay"),
        show_default=False,
    ),
]
OutArgument = Annotated[Path, typer.Argument(metavar="OUT", help="File to write.")]
NodesOption = Annotated[
    int | None,
    typer.Option(
        "--nodes", "-n", min=1, help="Number of nodes.  [default: the overlay file's, or 10]"
    ),
]
SeedOption = Annotated[int, typer.Option(help="Seed of random families and pairs.")]
FormatOption = Annotated[
    str | None,
    typer.Option(
        help="json, graphml, gexf, edges, dot or cytoscape.  [default: by the suffix]",
        autocompletion=values_of("overlay format"),
    ),
]


def list_overlays(as_json: JsonOption = False) -> None:
    """List the built-in graph types and ready-made graph files.

    Example: p2pgan overlay list
    """
    listed = built_in()["overlays"]
    if as_json:
        print_json(listed)
        return
    families = [
        (" or ".join([f["usage"], *f["aliases"]]), f["description"]) for f in listed["families"]
    ]
    for title, rows in (("family:", families), ("\nready file:", listed["files"].items())):
        typer.echo(title)
        for name, description in rows:
            typer.echo(f"  {name}\n{textwrap.indent(textwrap.fill(description, 74), ' ' * 6)}")


def new(
    spec: SpecArgument = "",
    nodes: NodesOption = None,
    seed: SeedOption = 0,
    out: Annotated[
        Path | None, typer.Option(help="File to write.  [default: standard output]")
    ] = None,
    format: FormatOption = None,
    address_base: Annotated[
        str | None,
        typer.Option(help="Address of the first node; the others get the following ports."),
    ] = None,
    hub: Annotated[
        bool,
        typer.Option(
            "--hub", help="Make a star around an extra node, `coordinator` (fl-gan, md-gan)."
        ),
    ] = False,
    allow_disconnected: Annotated[
        bool, typer.Option("--allow-disconnected", help="Accept a disconnected overlay.")
    ] = False,
    listed: Annotated[bool, typer.Option("--list", help="Same as `p2pgan overlay list`.")] = False,
    as_json: JsonOption = False,
    force: ForceOption = False,
    hosts: Annotated[
        str | None,
        typer.Option(
            metavar="HOST,…",
            help="The machine of each node, such as 10.0.0.3,lab.example.org:6000.  [port: 5550]",
        ),
    ] = None,
    *,
    sites: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="A text file with each site's line from `p2pgan keys new NAME --host HOST`.",
            rich_help_panel=_GROUP,
        ),
    ] = None,
    minutes: Annotated[
        float | None, typer.Option(help="The group's time to train for.", rich_help_panel=_GROUP)
    ] = None,
    iterations: Annotated[
        int | None,
        typer.Option(
            "--iterations",
            "-i",
            help="Steps per site, instead of --minutes.",
            rich_help_panel=_GROUP,
        ),
    ] = None,
    config: Annotated[
        Path | None,
        typer.Option(help="A TOML file of settings for all sites.", rich_help_panel=_GROUP),
    ] = None,
    assigned: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="Any setting for all sites, such as size=64; repeatable.",
            autocompletion=assignments,
            rich_help_panel=_GROUP,
        ),
    ] = None,
    add: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="The lines of new sites, and of sites with a new key or address.",
            rich_help_panel=_EDITION,
        ),
    ] = None,
    remove: Annotated[
        list[str] | None,
        typer.Option(
            metavar="SITE", help="A site that leaves; repeatable.", rich_help_panel=_EDITION
        ),
    ] = None,
    keep_images: Annotated[
        list[str] | None,
        typer.Option(
            metavar="SITE",
            help="A site that leaves, but whose images are still to be generated; repeatable.",
            rich_help_panel=_EDITION,
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY",
            help="A setting to take out of the file; repeatable.",
            rich_help_panel=_EDITION,
        ),
    ] = None,
    graph: Annotated[
        str | None,
        typer.Option(metavar="SPEC", help="Another graph, such as ring.", rich_help_panel=_EDITION),
    ] = None,
    fresh: Annotated[
        bool, typer.Option("--fresh", help="Begin a new generator.", rich_help_panel=_EDITION)
    ] = False,
) -> None:
    """Create an overlay: the graph of which nodes may talk to each other.

    With --sites or any setting, the result is a group file: it has the addresses, public keys and
    shared settings, and every site starts with `p2pgan node start --overlay FILE`. With --sites,
    SPEC is `complete` unless you give another, and the sites take its places in order.

    If SPEC is a group file, the result is its next edition. That keeps all that you do not change,
    and trains the group's generator further. It may replace the last file without --force.

    Example: p2pgan overlay new --sites sites.txt --minutes 30 --out group.json

    Example: p2pgan overlay new group.json --add west.txt --out group.json

    Example: p2pgan overlay new watts-strogatz:4,0.1 --nodes 20 --seed 7 --out my-overlay.json

    Example: p2pgan overlay new complete --hosts 10.0.0.3,10.0.0.4,10.0.0.5 --out three.json
    """
    if listed:
        list_overlays(as_json)
        return
    if not spec and sites is None:
        raise typer.BadParameter(
            "give a graph such as `ring`; --list shows all choices", param_hint="SPEC"
        )
    places = [] if hosts is None else _places(hosts, nodes, address_base)
    count = nodes if hosts is None else len(places) - hub
    typed = {"minutes": minutes, "iterations": iterations}
    sources = Sources(typed, config, assigned or ())
    last = _last_edition(spec)
    is_changed = any((add, remove, keep_images, unset, graph, fresh))
    is_copy = last is None or _format_of(out, format) != "json"
    is_group = bool(sites or config or sources.given() or is_changed or not is_copy)
    resolve = partial(overlay_of, seed=seed, allow_disconnected=allow_disconnected)
    if not is_group:
        overlay = _placed(resolve(spec, count), hub=hub, base=address_base, places=places)
        _put_out(overlay, out, format, force=force, as_json=as_json)
        return

    from p2pgan.cli import group_file
    from p2pgan.daemon.start.group import check_group

    _check_json(out, format)
    changes = group_file.Changes(
        add=add,
        remove=remove or (),
        keep_images=keep_images or (),
        unset=unset or (),
        graph=partial(resolve, graph) if graph else None,
        fresh=fresh,
    )
    others = nodes, hosts, address_base
    members = group_file.listed_members(sites, hub=hub, others=others) if sites else {}
    if allow_disconnected:
        sources = replace(sources, options=typed | {"allow_disconnected": True})
    if last is None:
        if members:
            hub = COORDINATOR in members
            count = len(members) - hub
        drawn = resolve(spec or "complete", count)
        changes.check_none()
        overlay = _placed(drawn, hub=hub, base=address_base, places=places)
        overlay = group_file.first_edition(overlay, members, sources)
    else:
        hub = hub and not members and COORDINATOR not in last.nodes
        drawn = last if Path(spec).is_dir() else overlay_of(spec, count, seed)
        overlay = _placed(drawn, hub=hub, base=address_base, places=places)
        overlay = group_file.next_edition(last, overlay, members, sources, changes)
        force = force or (out is not None and out.resolve() == Path(spec).resolve())
    check_group(overlay, last)
    _put_out(overlay, out, format, force=force, as_json=as_json)
    if out is not None and not as_json:
        typer.echo("\n".join(group_file.group_lines(overlay, last)))
    group_file.warn_of(overlay, last)
    if out is not None and not as_json:
        say(f"next: give this file to every site, which runs {_start_command(overlay, out, spec)}")


def _last_edition(spec: str) -> Overlay | None:
    from p2pgan.overlay.group_file import is_group, listed_in

    if spec and Path(spec).is_dir():
        from p2pgan.stored.groups import edition_of_record

        return edition_of_record(Path(spec))
    listed = listed_in(spec) if spec else None
    return listed if listed is not None and is_group(listed) else None


def _placed(overlay: Overlay, *, hub: bool, base: str | None, places: list[str]) -> Overlay:
    """Adds any coordinator, and the addresses of `--address-base` or `--hosts`."""
    from p2pgan.overlay.addresses import numbered_addresses

    if hub:
        overlay = overlay.with_hub(COORDINATOR)
    if base is not None:
        overlay = overlay.with_addresses(numbered_addresses(base, overlay.nodes, "--address-base"))
    if places:
        overlay = overlay.with_addresses(dict(zip(overlay.nodes, places, strict=True)))
    return overlay


def _put_out(
    overlay: Overlay, out: Path | None, format: str | None, *, force: bool, as_json: bool
) -> None:
    from p2pgan.overlay.files import render

    if out is None:
        typer.echo(render(overlay, format or "json").decode(), nl=False)
    else:
        _write(overlay, out, format, force=force)
        _tell_written(overlay, out, as_json=as_json)


def _start_command(group: Overlay, out: Path, spec: str) -> str:
    from p2pgan.overlay.group_file import settings_in

    file, more = shell_word(out.name), "" if group.public_keys else ", with its keys"
    if settings_in(group, group.name).get("dataset") == "own":
        folder = " --out ITS_FOLDER" if spec and Path(spec).is_dir() else ""
        return f"`p2pgan node start --overlay {file} --data PATH{folder}`"
    return f"`p2pgan node start --overlay {file}`{more}"


def _format_of(out: Path | None, format: str | None) -> str:
    from p2pgan.overlay.files import format_of

    return format or (format_of(out) if out else "json")


def _check_json(out: Path | None, format: str | None) -> None:
    if (chosen := _format_of(out, format)) != "json":
        raise OverlayError(
            expected="JSON, the format that holds a group's settings",
            got=f"`{chosen}`",
            at="--format" if format else "--out",
            hint="write the group file as `group.json`",
        )


def _places(hosts: str, nodes: int | None, address_base: str | None) -> list[str]:
    """Parses `--hosts` into one address per node; with a coordinator, the first one is its address.

    Raises:
        OverlayError: if `--nodes` or `--address-base` was given too.
    """
    from p2pgan.overlay.addresses import address_at

    if nodes is not None or address_base is not None:
        raise OverlayError(
            message="`--hosts` cannot be combined with `--nodes` or `--address-base`",
            at="--hosts",
            hint="leave those out; `--hosts` sets the number of nodes and their addresses",
        )
    return [address_at(host.strip(), "--hosts") for host in hosts.split(",")]


def draw(
    spec: SpecArgument,
    out: Annotated[Path, typer.Option(help="Picture to write: .png, .svg or .pdf.")],
    nodes: NodesOption = None,
    seed: SeedOption = 0,
    as_json: JsonOption = False,
    force: ForceOption = False,
) -> None:
    """Draw an overlay, the graph of nodes, as a PNG, SVG or PDF file.

    Example: p2pgan overlay draw torus-36 --out torus.png
    """
    from p2pgan.overlay.picture import draw as paint

    overlay = overlay_of(spec, nodes, seed)
    check_free(out, OverlayError, force=force)
    paint(overlay, out)
    _tell_written(overlay, out, as_json=as_json)


def convert(
    source: Annotated[
        str, typer.Argument(metavar="IN", help="Overlay file, or a ready file's name.")
    ],
    out: OutArgument,
    format: FormatOption = None,
    as_json: JsonOption = False,
    force: ForceOption = False,
    *,
    undirected: Annotated[
        bool, typer.Option("--undirected", help="Treat directed edges as undirected.")
    ] = False,
) -> None:
    """Write an overlay file in another format.

    Example: p2pgan overlay convert my-overlay.json my-overlay.gexf
    """
    from p2pgan.overlay.files import is_overlay_file, read

    is_read = undirected and is_overlay_file(source)
    overlay = read(source, undirected=True) if is_read else overlay_of(source, None, 0)
    _write(overlay, out, format, force=force)
    _tell_written(overlay, out, as_json=as_json)


def overlay_of(
    spec: str, nodes: int | None, seed: int, *, allow_disconnected: bool = True
) -> Overlay:
    # Disconnected overlays are accepted, so that users can inspect them.
    from p2pgan.overlay.resolve import resolve
    from p2pgan.plan.own_code.loading import admit
    from p2pgan.seeds import EVERYONE, stream

    rng = stream(seed, EVERYONE, "overlay")
    return resolve(admit("overlay", spec), nodes, rng, allow_disconnected=allow_disconnected)


def _write(overlay: Overlay, out: Path, format: str | None, *, force: bool) -> None:
    from p2pgan.overlay.files import write
    from p2pgan.text.notes import note
    from p2pgan.text.reading import BYTES_MAX

    check_free(out, OverlayError, force=force)
    write(overlay, out, format)
    if out.stat().st_size > BYTES_MAX:
        note(f"p2pgan does not read files of more than {BYTES_MAX >> 20} MiB", str(out))


def _tell_written(overlay: Overlay, out: Path, *, as_json: bool) -> None:
    if as_json:
        nodes, edges = len(overlay.nodes), overlay.graph.number_of_edges()
        print_json({"path": str(out), "name": overlay.name, "nodes": nodes, "edges": edges})
    else:
        typer.echo(f"{out}: {printable(overlay.name)}, {size_text(overlay)}")


def size_text(overlay: Overlay) -> str:
    from p2pgan.text.wording import count_text

    nodes, edges = len(overlay.nodes), overlay.graph.number_of_edges()
    return f"{count_text(nodes, 'node')}, {count_text(edges, 'edge')}"
