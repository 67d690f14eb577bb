"""How fast the dashboard's page is ready, and how smoothly it shows a large run.

python -m tools.benches.page --nodes 1000 --edges 4000 --exchanges 1000

Drives a Chromium that is there, without a GPU, against a made-up run of that size, or against
`--url`, as `p2pgan dashboard` prints it. Exit status 1 if a bar is missed. On a busy machine
only ratios count: `--against TREE` visits the page of another checkout in turns with this one.
"""

import os
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer
from playwright.sync_api import Browser, ConsoleMessage, sync_playwright

READY_S_MAX = 2.0
FRAMES_PER_S_MIN = 30.0

COUNT_FRAMES = """(seconds) => new Promise((done) => {
  const start = performance.now();
  const flown = window.__p2pgan.flights;
  let frames = 0;
  const next = () => {
    const passed = (performance.now() - start) / 1000;
    if (passed < seconds) return requestAnimationFrame(next, (frames += 1));
    done([frames / passed, (window.__p2pgan.flights - flown) / passed]);
  };
  next();
})"""
"""Pictures a second that the browser draws, and exchanges a second that begin to fly in them."""


def look(browser: Browser, url: str, seconds: float) -> dict[str, Any]:
    """Open the page once and watch it."""
    page = browser.new_page(viewport={"width": 1440, "height": 900})
    errors: list[str] = []

    def heard(message: ConsoleMessage) -> None:
        if message.type == "error":
            errors.append(message.text)

    page.on("console", heard)
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.goto(url)
    page.wait_for_function("() => window.__p2pgan?.ready")
    frames_per_s, flights_per_s = page.evaluate(COUNT_FRAMES, seconds)
    ready_s = page.evaluate("() => window.__p2pgan.ready_ms") / 1000
    page.close()
    return {
        "ready_s": ready_s,
        "frames_per_s": frames_per_s,
        "flights_per_s": flights_per_s,
        "errors": errors,
    }


@contextmanager
def made_up(tree: Path, options: list[str]) -> Iterator[str]:
    """The address of a made-up run that a checkout serves."""
    command = [sys.executable, "-B", "-m", "tools.page_server", *options]
    environment = os.environ | {"PYTHONPATH": str(tree.resolve())}
    with subprocess.Popen(command, cwd=tree, env=environment, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None
            if not (url := server.stdout.readline().decode().strip()):
                raise typer.BadParameter(f"expected a checkout of p2pgan, got `{tree}`")
            yield url
        finally:
            server.kill()


def medians(looks: list[dict[str, Any]]) -> list[float]:
    """Seconds until the page is ready, and pictures a second."""
    return [statistics.median(one[name] for one in looks) for name in ("ready_s", "frames_per_s")]


def main(
    nodes: Annotated[int, typer.Option(min=3, help="Nodes of the made-up run.")] = 1000,
    edges: Annotated[int, typer.Option(min=3, help="Edges in all.")] = 4000,
    exchanges: Annotated[int, typer.Option(min=1, help="Exchanges a second.")] = 1000,
    seconds: Annotated[float, typer.Option(min=0.1, help="How long to watch.")] = 5.0,
    repeats: Annotated[int, typer.Option(min=1, help="Medians of so many visits.")] = 5,
    url: Annotated[str, typer.Option(help="A dashboard that is there; empty: a made-up run.")] = "",
    browser: Annotated[str, typer.Option(help="The Chromium to drive.")] = "/usr/bin/chromium",
    against: Annotated[
        Path | None, typer.Option(exists=True, help="A checkout to compare with.")
    ] = None,
) -> None:
    """Measure the dashboard's page in a browser."""
    options = [f"--nodes={nodes}", f"--edges={edges}", f"--exchanges={exchanges}"]
    with ExitStack() as servers, sync_playwright() as playwright:
        urls = [url or servers.enter_context(made_up(Path(__file__).parents[2], options))]
        if against:
            urls.append(servers.enter_context(made_up(against, options)))
        chromium = playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        turns = [[look(chromium, one, seconds) for one in urls] for _ in range(repeats)]
        chromium.close()
    looks = [turn[0] for turn in turns]
    for one in looks:
        print("  ".join(f"{name} {value:.2f}" for name, value in one.items() if name != "errors"))
    errors = [error for one in looks for error in one["errors"]]
    ready_s, frames_per_s = medians(looks)
    if against:
        other_s, other_per_s = medians([turn[1] for turn in turns])
        print(f"{against}: ready in {other_s:.2f} s, {other_per_s:.0f} pictures a second")
        print(f"ratio: time {ready_s / other_s:.2f}, pictures {frames_per_s / other_per_s:.2f}")
    print(f"ready in {ready_s:.2f} s (at most {READY_S_MAX:g})")
    print(f"{frames_per_s:.0f} pictures a second (at least {FRAMES_PER_S_MIN:g})")
    print(f"{len(errors)} errors on the console", *errors[:5], sep="\n  ")
    if errors or ready_s > READY_S_MAX or frames_per_s < FRAMES_PER_S_MIN:
        raise typer.Exit(1)


if __name__ == "__main__":
    typer.run(main)
