"""Overlapping labels and hidden edges on the dashboard's map, counted in a browser.

python -m tools.check_map --nodes 10 --nodes 50 --nodes 300 --width 1440 --width 390

For every family of overlays and for a coordinator's star, it writes a run with scores, samples and
one dead node, and opens its dashboard, not zoomed. The columns:

overlaps  Pairs of bounding boxes of nodes and labels that intersect (a node and its own label are
          no pair), and boxes that leave the map.
hidden    Drawn edges of which less than half, or less than 3 pixels, is seen between their two
          nodes. Nodes, labels and the border hide an edge; other edges do not.
crossed   Edges that touch the box of a third node anywhere.
named     Nodes with a label. A label without room is left out, so read this beside `overlaps`.
drawn     Curves, of so many `edges`. An edge around a torus is two. The dashboard draws at most
          10,000.

Exit status 1 if anything overlaps or is hidden.
"""

import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import networkx as nx
import numpy as np
import typer
from PIL import Image
from playwright.sync_api import Page, sync_playwright

from p2pgan.dashboard.state.timeline import thinned
from p2pgan.overlay import files
from p2pgan.overlay.generate import families, generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import star_around
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.types import COORDINATOR
from tools.page_server import dashboard

COUNT = Path(__file__).with_suffix(".js").read_text(encoding="utf-8")

USED_MAX = 3000
"""Edges that carry a vector."""

IS_DRAWN = """() => {
  const nodes = window.__p2pgan?.ready && document.querySelector("#map").saved().nodes;
  return nodes && (nodes.length > 32 || nodes.every((node) => node.image));
}"""
NEXT_FRAME = "() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"


def write_run(folder: Path, family: str, nodes: int, prefix: str = "") -> RunDirectory:
    """A finished run on an overlay of a family; a torus of 10 nodes does not exist, and has 12."""
    rng = np.random.default_rng(0)
    overlay = generate(
        "ring" if family == COORDINATOR else family,
        12 if (family, nodes) == ("torus", 10) else nodes,
        rng,
    )
    overlay = Overlay(family, nx.relabel_nodes(overlay.graph, lambda node: prefix + node))
    overlay = star_around(overlay.nodes) if family == COORDINATOR else overlay
    path = folder / f"{family}-{nodes}"
    path.mkdir()
    (path / "run.toml").write_text("iterations = 20\n")
    Image.fromarray(rng.integers(256, size=(8, 32), dtype=np.uint8)).save(path / "samples.png")
    run = RunDirectory.open(path)
    files.write(overlay, run.overlay_json)
    with run.events.open("wb") as log:
        for seq, (node, body) in enumerate(_story(overlay, rng)):
            record = schema.Record(
                schema="1.0", kind=schema.kind_of(type(body)), run=path.name, node=node, seq=seq,
                wall=datetime.now(UTC), time_s=seq / 100, clock=seq, body=body,
            )  # fmt: skip
            log.write(schema.encode(record.to_dict()) + b"\n")
    run.summary.write_text('{"iterations": 20}')
    return run


def _story(overlay: Overlay, rng: np.random.Generator) -> Iterator[tuple[str, Any]]:
    yield "", schema.RunStarted(config={"iterations": 20}, versions={})
    for node in overlay.nodes:
        fid = rng.uniform(100, 200)
        yield node, schema.NodeStarted()
        yield node, schema.Scores(round=1, iterations=20, fid=fid, ms=900 / fid, samples=100)
        yield node, schema.SamplesSaved(path="samples.png", iterations=20, count=4, columns=4)
    edges = list(overlay.graph.edges)
    for edge in thinned(len(edges), USED_MAX):
        node, peer = edges[edge]
        yield node, schema.VectorSent(peer=peer, round=1, nets=["G"], exchange=str(edge), bytes=1)
    yield overlay.nodes[-1], schema.FaultInjected(fault="crash")
    for node in overlay.nodes[:-1]:
        yield node, schema.NodeStopped(reason="finished", iterations=20, rounds=1)


def visit(page: Page, url: str, run: RunDirectory) -> None:
    page.goto("about:blank")  # a new fragment alone would leave the last map drawn for a moment
    page.goto(f"{url}#{run.path.name}")
    page.wait_for_function(IS_DRAWN)


def faults(page: Page, width: int) -> dict[str, int]:
    """The columns for the map that is open, in a window of a width."""
    page.set_viewport_size({"width": width, "height": 900})
    page.evaluate(NEXT_FRAME)
    page.wait_for_function(IS_DRAWN)
    page.evaluate(NEXT_FRAME)
    return dict(page.evaluate(COUNT))


def main(
    nodes: Annotated[list[int] | None, typer.Option(min=9, help="Default: 10, 50, 300.")] = None,
    width: Annotated[list[int] | None, typer.Option(min=300, help="Default: 1440, 390.")] = None,
    family: Annotated[list[str] | None, typer.Option(help="Default: all.")] = None,
    prefix: Annotated[str, typer.Option(help="Makes the names of nodes longer.")] = "",
    pictures: Annotated[Path | None, typer.Option(help="A folder for screenshots.")] = None,
    browser: Annotated[str, typer.Option(help="The Chromium to drive.")] = "/usr/bin/chromium",
) -> None:
    """Count overlapping labels and hidden edges."""
    names, total = family or [*(one.name for one in families()), COORDINATOR], 0
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        runs = [
            write_run(Path(folder), f, n, prefix) for n in nodes or (10, 50, 300) for f in names
        ]
        chromium = playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        page = chromium.new_page()
        with dashboard(Path(folder)) as url:
            for run in runs:
                edges = files.read(run.overlay_json).graph.number_of_edges()
                visit(page, url, run)
                for px in width or (1440, 390):
                    found, name = faults(page, px) | {"edges": edges}, f"{run.path.name}-{px}"
                    total += found["overlaps"] + found["hidden"]
                    print(f"{name:36}", *(f"{key} {n:<4}" for key, n in found.items()), flush=True)
                    if pictures:
                        page.locator("#map").screenshot(path=pictures / f"{name}.png")
    print(f"{total} overlaps and hidden edges")
    raise typer.Exit(total > 0)


if __name__ == "__main__":
    typer.run(main)
