"""Machines as network namespaces behind a switch, for runs as several sites have them.

    with Machines(("a", "b", "c"), folder) as machines:
        machines.run("a", "p2pgan keys new 0 --out keys")

Each machine has an address from 10.0.0.3 on, a folder that is its home, `p2pgan`, and an `scp` that
copies between the folders. Root and iproute2 are needed.

    python -m tools.reliability.hospitals --images 6000 --iterations 3000 --seeds 3

makes three hospitals of MNIST, with the digits 0 to 3, 4 to 6 and 7 to 9, runs a daemon on each as
`docs/guides/three-hospitals.md` has it, one that has all images, and a simulation of the three,
and prints their scores.
"""

import argparse
import os
import re
import shutil
import stat
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median
from typing import Final, Self

import numpy as np
import torch
from PIL import Image

from p2pgan.cli.options import data_dir
from p2pgan.data.datasets import load, to_float
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.gan.scoring.scores import activations, reference, score
from p2pgan.run.results.saved import Run

GUIDE: Final = Path(__file__).parents[2] / "docs" / "guides" / "three-hospitals.md"

DIGITS: Final = {"a": (0, 1, 2, 3), "b": (4, 5, 6), "c": (7, 8, 9)}

COPY: Final = """\
#!/bin/bash
# As between machines: HOST:PATH is a path in the home of that host.
words=()
for word in "$@"; do
  case "$word" in
    -*) ;;
    ?:*) words+=({root}/${word%%:*}/${word#*:}) ;;  # that host expands its patterns
    *) words+=("$word") ;;
  esac
done
exec cp -r "${words[@]}"
"""


def can_have_machines() -> bool:
    """Whether this process may make network namespaces."""
    if not hasattr(os, "geteuid") or os.geteuid() != 0 or shutil.which("ip") is None:
        return False
    name = f"p2pgan-try-{os.getpid()}"
    made = subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False)
    subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
    return made.returncode == 0


class Machines:
    """Some machines that reach each other and nothing else.

    Args:
        names: a letter each.
        root: where their homes are made.
    """

    def __init__(self, names: Sequence[str], root: Path) -> None:
        self.names, self.root = tuple(names), root
        self._prefix = f"p2pgan-{os.getpid()}"
        self._running: list[subprocess.Popen[str]] = []

    def __enter__(self) -> Self:
        tools = self.root / "tools"
        tools.mkdir(parents=True)
        _script(tools / "p2pgan", f'#!/bin/bash\nexec {sys.executable} -m p2pgan "$@"\n')
        _script(tools / "scp", COPY.replace("{root}", str(self.root)))
        switch = f"{self._prefix}-switch"
        _ip("netns", "add", switch)
        _ip("-n", switch, "link", "add", "br0", "type", "bridge")
        _ip("-n", switch, "link", "set", "br0", "up")
        for number, name in enumerate(self.names, 3):
            space = f"{self._prefix}-{name}"
            (self.root / name).mkdir()
            _ip("netns", "add", space)
            _ip("-n", space, "link", "set", "lo", "up")
            pair = ("type", "veth", "peer", "name", "eth0", "netns", space)
            _ip("-n", switch, "link", "add", f"v{name}", *pair)
            _ip("-n", switch, "link", "set", f"v{name}", "master", "br0", "up")
            _ip("-n", space, "addr", "add", f"10.0.0.{number}/24", "dev", "eth0")
            _ip("-n", space, "link", "set", "eth0", "up")
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._running:
            if process.poll() is None:
                process.kill()
            process.wait()
            if process.stdout is not None:
                process.stdout.close()
        for name in (*self.names, "switch"):
            _ip("netns", "del", f"{self._prefix}-{name}")

    def start(self, machine: str, command: str) -> subprocess.Popen[str]:
        """Types a command into a terminal of a machine."""
        home = self.root / machine
        environment = {
            "PATH": f"{self.root / 'tools'}:/usr/sbin:/usr/bin:/sbin:/bin",
            "HOME": str(home),
            "PYTHONPATH": str(Path(__file__).parents[2]),
            "OMP_NUM_THREADS": "1",
            "COLUMNS": "120",
        }
        process = subprocess.Popen(
            ["ip", "netns", "exec", f"{self._prefix}-{machine}", "bash", "-c", f"exec {command}"],
            cwd=home,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self._running.append(process)
        return process

    def run(self, machine: str, command: str) -> str:
        """The same, until it is done; what it has printed.

        Raises:
            RuntimeError: if it failed.
        """
        process = self.start(machine, command)
        told, _ = process.communicate()
        if process.returncode:
            raise RuntimeError(f"{machine}$ {command}: exit status {process.returncode}\n{told}")
        return told


def settings(page: str) -> str:
    """The TOML file of a page."""
    found = re.search(r"^```toml\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert found is not None
    return found[1]


def _script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(path.stat().st_mode | stat.S_IXUSR)


def _ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True)


# --------------------------------------------------------------------------------------------------
# MNIST in three hospitals, measured.


def write_digits(folder: Path, digits: Sequence[int], images: int, data_dir: Path) -> None:
    """Writes the first images of these digits as PNG files, a subfolder for each."""
    data = load("mnist", data_dir)
    chosen = np.flatnonzero(np.isin(data.labels, digits))[:images]
    for digit in digits:
        (folder / str(digit)).mkdir(parents=True, exist_ok=True)
    for index in chosen.tolist():
        place = folder / str(data.labels[index]) / f"{index}.png"
        Image.fromarray(data.images[index][0]).save(place)


def worth(run: Path, tests: np.ndarray, samples: int) -> tuple[float, float]:
    """FID of the first generator in a run directory against test images, and the smallest share of
    a digit among its samples, both by the classifier of MNIST."""
    saved, scorer = Run.open(run), load_scorer("mnist")
    node = saved.saved_nodes[0]
    images = torch.from_numpy(saved.images(node, samples, seed=0))
    real = reference(scorer, torch.from_numpy(to_float(tests[:samples])))
    probabilities, _ = activations(scorer, images)
    counts = np.bincount(probabilities.argmax(1).numpy(), minlength=10)
    return score(scorer, real, images).fid, counts.min() / len(images)


def hospitals(folder: Path, options: argparse.Namespace, seed: int) -> dict[str, Path]:
    """Runs a daemon in each hospital, one that has all images, and a simulation of the hospitals;
    their run directories."""
    more = f"--set seed={seed} --iterations {options.iterations}"
    with Machines((*DIGITS, "z"), folder) as machines:
        hosts = ",".join(f"10.0.0.{number}" for number in range(3, 3 + len(DIGITS)))
        machines.run("a", f"p2pgan overlay new complete --hosts {hosts} --out three.json")
        machines.run("z", "p2pgan overlay new complete --hosts 10.0.0.6 --out three.json")
        for number, name in enumerate(DIGITS):
            machines.run(name, f"p2pgan keys new {number} --out keys")
        for name in (*DIGITS, "z"):
            home = folder / name
            if name in DIGITS:
                write_digits(home / "scans", DIGITS[name], options.images, options.data_dir)
                shutil.copytree(home / "scans", folder / "z/scans", dirs_exist_ok=True)
            (home / "hospitals.toml").write_text(settings(GUIDE.read_text("utf-8")))
            if name in DIGITS:
                for other in {*DIGITS} - {name}:
                    for key in (folder / other / "keys/authorized_keys").iterdir():
                        shutil.copy(key, home / "keys/authorized_keys")
                if name != "a":
                    shutil.copy(folder / "a/three.json", home)
        start = f"p2pgan node start --config hospitals.toml --out run {more}"
        nodes = [machines.start(name, start) for name in DIGITS]
        told = [node.communicate()[0] for node in nodes]
        if any(node.returncode for node in nodes):
            raise RuntimeError("\n".join(told))
        alone = "--algorithm standalone --id 0 --keys none --insecure"
        machines.run("z", f"{start} {alone}")
        for number, name in enumerate(DIGITS):
            shutil.copytree(folder / name / "scans", folder / f"a/sites/{number}")
        sites = "--config hospitals.toml --dataset sites:sites --out simulated --no-pictures"
        machines.run("a", f"p2pgan simulate {sites} {more}")
        runs = {name: folder / name / "run" for name in DIGITS}
        return runs | {"all images": folder / "z/run", "a, simulated": folder / "a/simulated"}


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--images", type=int, default=6000, help="of each hospital")
    parser.add_argument("--iterations", type=int, default=3000)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--samples", type=int, default=5000)
    options = parser.parse_args()
    options.data_dir = data_dir()
    tests = load("mnist", options.data_dir).test_images
    ratios = []
    print("| seed | machine | FID | smallest share of a digit |\n| --- | --- | --- | --- |")
    for seed in range(options.seeds):
        with tempfile.TemporaryDirectory() as folder:
            runs = hospitals(Path(folder) / "machines", options, seed)
            found = {name: worth(run, tests, options.samples) for name, run in runs.items()}
        for name, (fid, least) in found.items():
            print(f"| {seed} | {name} | {fid:.0f} | {least:.1%} |")
        ratios.append(median(found[name][0] for name in DIGITS) / found["all images"][0])
    print(f"\nFID over that of all images in one place, median of seeds: {median(ratios):.2f}")


if __name__ == "__main__":
    main()
