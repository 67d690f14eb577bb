"""`p2pgan overlay`: the list of its commands, and `show` and `stats`, which describe overlays."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli import overlay_writing
from p2pgan.cli.command_set import command_set
from p2pgan.cli.options import JsonOption, values_of
from p2pgan.cli.overlay_writing import NodesOption, SeedOption, SpecArgument, overlay_of, size_text
from p2pgan.cli.terminal import print_json
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.overlay.graph import Overlay


WRAPPED_ROWS_MAX = 1000
"""Longer tables are not fitted to the terminal, because that takes over half a second."""

PADDING_MAX = 120
"""The maximum padded column width in long tables, so that a hub does not widen every row."""


def show(
    spec: SpecArgument,
    nodes: NodesOption = None,
    seed: SeedOption = 0,
    as_json: JsonOption = False,
) -> None:
    """List the nodes with their neighbors and addresses.

    Example: p2pgan overlay show small-world-10
    """
    overlay = overlay_of(spec, nodes, seed)
    if as_json:
        from p2pgan.overlay.files import to_node_link

        print_json(to_node_link(overlay))
        return
    from p2pgan.overlay.group_file import dials_out

    _echo_overlay(overlay)
    between = ", " if any(" " in node for node in overlay.nodes) else " "
    rows = (
        (
            _labelled(overlay, node),
            str(len(peers)),
            between.join(peers),
            "dials out" if dials_out(overlay.address(node)) else overlay.address(node) or "-",
        )
        for node in overlay.nodes
        for peers in [overlay.neighbors(node)]
    )
    _echo_table(("node", "degree", "neighbors", "address"), rows)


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
    from p2pgan.cli.overlay_stats import LEGEND, SCHEDULE_LEGEND, cells, figures
    from p2pgan.overlay.properties import review_properties
    from p2pgan.overlay.resolve import is_family

    specs = [spec, *(others or ())]
    files = {one: overlay_of(one, nodes, seed) for one in specs if not is_family(one)}
    for overlay in files.values():
        review_properties(overlay)
    nodes = next((len(overlay.nodes) for overlay in files.values()), nodes)
    overlays = [files[one] if one in files else overlay_of(one, nodes, seed) for one in specs]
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


def _echo_overlay(overlay: Overlay) -> None:
    typer.echo(f"{printable(overlay.name)}: {size_text(overlay)}")
    if overlay.description:
        typer.echo(printable(overlay.description))
    _echo_settings(overlay)


def _echo_settings(overlay: Overlay) -> None:
    from p2pgan.overlay.group_file import (
        edition_text,
        is_group,
        settings_in,
        settings_text,
        short_code,
    )

    if is_group(overlay):
        typer.echo(f"settings: {settings_text(settings_in(overlay, overlay.name))}")
        typer.echo(edition_text(overlay))
        typer.echo(f"code: {short_code(overlay)} (the same at every site; compare it by phone)")


def _labelled(overlay: Overlay, node: str) -> str:
    """Returns a node's id, followed by its label from a graph editor if it has one."""
    about = overlay.graph.nodes[node]
    label = str(about.get("label") or about.get("name") or "").strip()
    return node if label in ("", node) else f"{node} ({label})"


def _echo_table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    from rich import box
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    cells = [list(map(printable, row)) for row in (columns, *rows)]
    if len(cells[1:]) > WRAPPED_ROWS_MAX:
        widths = [min(PADDING_MAX, max(map(len, column))) for column in zip(*cells, strict=True)]
        typer.echo(
            "\n".join("  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in cells)
        )
        return
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False)
    for column in zip(*cells, strict=True):
        # A number or a name that is broken over two lines reads as two.
        longest = max(map(len, " ".join(column).split()))
        table.add_column(Text(column[0]), overflow="fold", min_width=min(longest, PADDING_MAX))
    for row in cells[1:]:
        # Users choose the ids, so they must not be read as markup.
        table.add_row(*(Text(cell, overflow="fold") for cell in row))
    Console().print(table, crop=False)


app = command_set("Make, inspect and convert overlays, the graphs of peers.")
app.command("list")(overlay_writing.list_overlays)
for command in (overlay_writing.new, show, stats, overlay_writing.draw, overlay_writing.convert):
    app.command()(command)
