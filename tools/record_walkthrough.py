"""Runs the commands of the guide for three servers, and writes their output into it.

    python -m tools.record_walkthrough [FOLDER]

Each server is a network namespace behind a slow link, and the last one starts late. It needs root,
iproute2, MNIST and the default model's pretrained weights. FOLDER keeps the servers' files and the
whole output of their nodes.
"""

import itertools
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from PIL import Image

from p2pgan.data.datasets import load
from p2pgan.library.paths import data_dir
from tests.docs.pages import FENCE, GUIDES, blocks, prompts
from tools.reliability.hospitals import Machines

GUIDE: Final = "three-servers"
DIGITS: Final = {"a": (0, 1, 2), "b": (3, 4, 5), "c": (6, 7, 8, 9)}
IMAGES_OF_A_DIGIT: Final = 500
RATE, DELAY_S, LATE_S = "20mbit", 0.08, 120.0


def played(root: Path) -> dict[tuple[str, str], str]:
    """Returns the output to show for each machine and command of the guide."""
    typed = [(machine, line) for _, text in blocks(GUIDE) for machine, line, _ in prompts(text)]
    printed: dict[tuple[str, str], str] = {}
    with Machines("abc", root) as machines:
        machines.slow_down(RATE, DELAY_S)
        _write_images(root)
        for is_node, steps in itertools.groupby(typed, lambda step: " node start " in step[1]):
            if is_node:
                printed |= _trained(machines, [*steps])
                continue
            for machine, command in steps:
                printed[machine, command] = output = machines.run(machine, command)
                if " keys new " in command:
                    with (root / "a/sites.txt").open("a") as sites:
                        sites.write(output.splitlines(keepends=True)[0])
                if " overlay new " in command:
                    for other in "bc":
                        shutil.copy(root / "a/group.json", root / other)
    return printed


def _write_images(root: Path) -> None:
    mnist = load("mnist", data_dir())
    for machine, digits in DIGITS.items():
        for digit in digits:
            folder = root / machine / "scans" / f"digit-{digit}"
            folder.mkdir(parents=True)
            for number, image in enumerate(mnist.images[mnist.labels == digit][:IMAGES_OF_A_DIGIT]):
                Image.fromarray(image[0]).save(folder / f"{number}.png")


def _trained(machines: Machines, steps: list[tuple[str, str]]) -> dict[tuple[str, str], str]:
    """Runs the nodes, and returns the first one's output, shortened."""
    nodes = [machines.start(*step) for step in steps[:-1]]
    time.sleep(LATE_S)
    nodes.append(machines.start(*steps[-1]))
    outputs = [node.communicate()[0] for node in nodes]
    for (machine, _), output in zip(steps, outputs, strict=True):
        (machines.root / f"{machine}.txt").write_text(output)
    if any(node.returncode for node in nodes):
        raise RuntimeError("\n".join(outputs))
    return {steps[0]: "".join(_shortened(outputs[0]))}


def _shortened(output: str) -> Iterator[str]:
    """Yields the lines, without the plan for reading images and the middle of the progress."""
    lines = output.splitlines(keepends=True)
    lines = [line for line in lines if not line.startswith("  ") or line.startswith("  `")]
    lines = [line + "…\n" * line.startswith("the images are read") for line in lines]
    for is_progress, group in itertools.groupby(lines, lambda line: line.startswith("iteration ")):
        series = [*group]
        yield from [*series[:3], "…\n", *series[-2:]] if is_progress and series[6:] else series


def main(arguments: list[str]) -> None:
    with tempfile.TemporaryDirectory() as temporary:
        printed = played(Path(arguments[0] if arguments else temporary).absolute())

    def filled(block: str) -> str:
        steps = [(machine, command) for machine, command, _ in prompts(block)]
        return "".join(f"{step[0]}$ {step[1]}\n{printed.get(step, '')}" for step in steps)

    page = GUIDES[GUIDE]
    text = FENCE.sub(lambda found: f"```console\n{filled(found[2])}```", page.read_text("utf-8"))
    page.write_text(text, "utf-8")


if __name__ == "__main__":
    main(sys.argv[1:])
