"""`p2pgan overlay`: make, show, measure, draw and convert overlays."""

import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan.cli.completion import assignments, built_in, values_of
from p2pgan.cli.group import group
from p2pgan.cli.options import OVERLAY_HELP, ForceOption, JsonOption, Sources, check_free
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import OverlayError
from p2pgan.text.escaping import printable, shell_word
from p2pgan.types import COORDINATOR

if TYPE_CHECKING:
    from p2pgan.overlay.graph import Overlay

app = group("Make, inspect and convert overlays, the graphs of peers.")

WRAPPED_ROWS_MAX = 1000
"""Longer tables are not fitted to the terminal, because that takes over half a second."""

PADDING_MAX = 120
"""The maximum padded column width in long tables, so that a hub does not widen every row."""

_GROUP = "A group of servers"
"""The heading of the options that make a group file."""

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


@app.command("list")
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


@app.command()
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
) -> None:
    """Create an overlay: the graph of which nodes may talk to each other.

    With --sites or any setting, the result is a group file: it has the addresses, public keys and
    shared settings, and every site starts with `p2pgan node start --overlay FILE`. With --sites,
    SPEC is `complete` unless you give another, and the sites take its places in order.

    Example: p2pgan overlay new --sites sites.txt --minutes 30 --out group.json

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
    members = {}
    if sites is not None:
        members = _members(sites, hub=hub, others=(nodes, hosts, address_base))
        hub = COORDINATOR in members
        count = len(members) - hub
    overlay = _resolve(spec or "complete", count, seed, allow_disconnected=allow_disconnected)
    if hub:
        overlay = overlay.with_hub(COORDINATOR)
    if address_base is not None:
        from p2pgan.overlay.addresses import numbered_addresses

        addresses = numbered_addresses(address_base, overlay.nodes, "--address-base")
        overlay = overlay.with_addresses(addresses)
    if places:
        overlay = overlay.with_addresses(dict(zip(overlay.nodes, places, strict=True)))
    sources = Sources({"minutes": minutes, "iterations": iterations}, config, assigned or ())
    is_group = bool(members or config or sources.given())
    if is_group:
        _check_json(out, format)
        sources = _with_inherited(sources, spec or "complete")
        overlay = _as_group(overlay, members, sources, allow_disconnected=allow_disconnected)
    if out is None:
        from p2pgan.overlay.files import render

        typer.echo(render(overlay, format or "json").decode(), nl=False)
        return
    _write(overlay, out, format, force=force)
    _tell_written(overlay, out, as_json=as_json)
    if is_group and not as_json:
        _echo_settings(overlay)
        file, more = shell_word(out.name), "" if overlay.public_keys else ", with its keys"
        if sources.given().get("dataset", "own" if members else "") == "own":
            start = f"`p2pgan node start --overlay {file} --data PATH`"
        else:
            start = f"`p2pgan node start --overlay {file}`{more}"
        say(f"next: give this file to every site, which runs {start}")


def _members(sites: Path, *, hub: bool, others: Iterable[object]) -> dict[str, dict[str, Any]]:
    """Reads `--sites`, and returns each site's address and key by its name.

    Raises:
        OverlayError: if a line is wrong, or one of the `others` options names the nodes too.
    """
    from p2pgan.daemon.network._site_lines import read_sites
    from p2pgan.library._servers import machine_of
    from p2pgan.overlay._group import checked_sites
    from p2pgan.text.wording import names_text

    if any(option is not None for option in others):
        raise OverlayError(
            message="`--sites` cannot be combined with `--hosts`, `--nodes` or `--address-base`",
            at="--sites",
            hint="leave those out; the sites' lines have their addresses",
        )
    members = checked_sites(read_sites(sites), str(sites))
    if hub and COORDINATOR not in members:
        hint = f"its machine prints one with `p2pgan keys new {COORDINATOR} --host HOST`"
        raise OverlayError(message="the coordinator has no line", at=str(sites), hint=hint)
    local = [node for node, about in members.items() if not machine_of(about["address"])]
    if 0 < len(local) < len(members):
        say(f"warning: other machines cannot call the loopback address of {names_text(local)}")
    return members


def _check_json(out: Path | None, format: str | None) -> None:
    from p2pgan.overlay.files import format_of

    if (chosen := format or (format_of(out) if out else "json")) != "json":
        raise OverlayError(
            expected="JSON, the format that holds a group's settings",
            got=f"`{chosen}`",
            at="--format" if format else "--out",
            hint="write the group file as `group.json`",
        )


def _with_inherited(sources: Sources, spec: str) -> Sources:
    """Returns `sources` above the settings of `spec`, if that is a group file."""
    from p2pgan.overlay._group import is_group, listed_in, settings_in

    if (earlier := listed_in(spec)) is None or not is_group(earlier):
        return sources
    return replace(sources, _group=(settings_in(earlier, spec), spec))


def _as_group(
    overlay: "Overlay",
    members: dict[str, dict[str, Any]],
    sources: Sources,
    *,
    allow_disconnected: bool,
) -> "Overlay":
    """Returns `overlay` with the sites in `members`, if any, and with the settings of `sources`."""
    from p2pgan.library._group import new_settings
    from p2pgan.overlay._group import as_group, with_sites

    settings = new_settings(sources, has_sites=bool(members), has_hub=COORDINATOR in overlay.nodes)
    if allow_disconnected:
        settings["allow_disconnected"] = True
    return as_group(with_sites(overlay, members) if members else overlay, settings)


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


@app.command()
def show(
    spec: SpecArgument,
    nodes: NodesOption = None,
    seed: SeedOption = 0,
    as_json: JsonOption = False,
) -> None:
    """List the nodes with their neighbors and addresses.

    Example: p2pgan overlay show small-world-10
    """
    overlay = _resolve(spec, nodes, seed)
    if as_json:
        from p2pgan.overlay.files import to_node_link

        print_json(to_node_link(overlay))
        return
    _echo_overlay(overlay)
    between = ", " if any(" " in node for node in overlay.nodes) else " "
    rows = (
        (
            _labelled(overlay, node),
            str(len(peers)),
            between.join(peers),
            overlay.address(node) or "-",
        )
        for node in overlay.nodes
        for peers in [overlay.neighbors(node)]
    )
    _echo_table(("node", "degree", "neighbors", "address"), rows)


@app.command()
def stats(
    spec: SpecArgument,
    nodes: NodesOption = None,
    seed: SeedOption = 0,
    as_json: JsonOption = False,
    others: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[SPEC]...",
            help="More overlays to set beside the first.",
            autocompletion=values_of("overlay"),
            show_default=False,
        ),
    ] = None,
) -> None:
    """Compare overlays by mixing time, traffic and weak spots.

    With several overlays, --json prints a list.

    Example: p2pgan overlay stats ring star complete --nodes 8
    """
    from p2pgan.cli._overlay_stats import LEGEND, SCHEDULE_LEGEND, cells, figures
    from p2pgan.overlay._properties import review_properties
    from p2pgan.overlay.resolve import is_family

    specs = [spec, *(others or ())]
    files = {one: _resolve(one, nodes, seed) for one in specs if not is_family(one)}
    for overlay in files.values():
        review_properties(overlay)
    nodes = next((len(overlay.nodes) for overlay in files.values()), nodes)
    overlays = [files[one] if one in files else _resolve(one, nodes, seed) for one in specs]
    measured = [figures(overlay, seed) for overlay in overlays]
    if as_json:
        print_json(measured if others else measured[0])
        return
    columns = [cells(one) for one in measured]
    rows = [(name, *(one.get(name, "-") for one in columns)) for name in max(columns, key=len)]
    _echo_table(("measure", *(specs if others else ["value"])), rows)
    typer.echo(LEGEND)
    if any(one["is_schedule"] for one in measured):
        typer.echo(SCHEDULE_LEGEND)


@app.command()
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

    overlay = _resolve(spec, nodes, seed)
    check_free(out, OverlayError, force=force)
    paint(overlay, out)
    _tell_written(overlay, out, as_json=as_json)


@app.command()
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
    overlay = read(source, undirected=True) if is_read else _resolve(source, None, 0)
    _write(overlay, out, format, force=force)
    _tell_written(overlay, out, as_json=as_json)


def _resolve(
    spec: str, nodes: int | None, seed: int, *, allow_disconnected: bool = True
) -> "Overlay":
    # Disconnected overlays are accepted, so that users can inspect them.
    from p2pgan.overlay.resolve import resolve
    from p2pgan.run.own_code.loading import admit
    from p2pgan.seeds import EVERYONE, stream

    rng = stream(seed, EVERYONE, "overlay")
    return resolve(admit("overlay", spec), nodes, rng, allow_disconnected=allow_disconnected)


def _write(overlay: "Overlay", out: Path, format: str | None, *, force: bool) -> None:
    from p2pgan.overlay.files import FILE_BYTES_MAX, write
    from p2pgan.text.notes import note

    check_free(out, OverlayError, force=force)
    write(overlay, out, format)
    if out.stat().st_size > FILE_BYTES_MAX:
        note(f"p2pgan does not read files of more than {FILE_BYTES_MAX >> 20} MiB", str(out))


def _tell_written(overlay: "Overlay", out: Path, *, as_json: bool) -> None:
    if as_json:
        nodes, edges = len(overlay.nodes), overlay.graph.number_of_edges()
        print_json({"path": str(out), "name": overlay.name, "nodes": nodes, "edges": edges})
    else:
        typer.echo(f"{out}: {printable(overlay.name)}, {_size_text(overlay)}")


def _echo_overlay(overlay: "Overlay") -> None:
    typer.echo(f"{printable(overlay.name)}: {_size_text(overlay)}")
    if overlay.description:
        typer.echo(printable(overlay.description))
    _echo_settings(overlay)


def _echo_settings(overlay: "Overlay") -> None:
    from p2pgan.overlay._group import is_group, settings_in, settings_text

    if is_group(overlay):
        typer.echo(f"settings: {settings_text(settings_in(overlay, overlay.name))}")


def _labelled(overlay: "Overlay", node: str) -> str:
    """Returns a node's id, followed by its label from a graph editor if it has one."""
    about = overlay.graph.nodes[node]
    label = str(about.get("label") or about.get("name") or "").strip()
    return node if label in ("", node) else f"{node} ({label})"


def _size_text(overlay: "Overlay") -> str:
    from p2pgan.text.wording import count_text

    nodes, edges = len(overlay.nodes), overlay.graph.number_of_edges()
    return f"{count_text(nodes, 'node')}, {count_text(edges, 'edge')}"


def _echo_table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    rows = list(rows)
    if len(rows) > WRAPPED_ROWS_MAX:
        cells = [list(map(printable, row)) for row in (columns, *rows)]
        widths = [min(PADDING_MAX, max(map(len, column))) for column in zip(*cells, strict=True)]
        typer.echo("\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in cells))
        return
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for column in columns:
        table.add_column(Text(printable(column)), overflow="fold", no_wrap=column == "measure")
    for row in rows:
        # Users choose the ids, so they must not be read as markup.
        table.add_row(*(Text(printable(cell), overflow="fold") for cell in row))
    Console().print(table)
