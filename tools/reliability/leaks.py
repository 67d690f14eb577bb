"""Takes a generator that copies through random steps, and then tries every way out of its run.

    python -m tools.reliability.leaks 300 [FIRST SEED]

The generator has learned 24 images by heart. A step resumes its run, interrupts it, starts another
run from it, fine-tunes it, moves the images, or trains it in the next edition of a group of two
daemons. No copy of those images may leave.
"""

import base64
import contextlib
import io
import multiprocessing
import re
import shutil
import signal
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import numpy as np
import torch
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.errors import P2PGanError
from p2pgan.gan.cohort import Cohort
from p2pgan.results import summary

QUICK = "--set score.scorer=random --set score.times=1 --set score.samples=16"
ITERATIONS = 2000
SITES = ("north", "south")
EDITION_S = 300


def command(words: str) -> bool:
    """Runs a command, and returns whether it has succeeded. It may only fail by a refusal."""
    result = CliRunner().invoke(app, words)
    if not isinstance(result.exception, P2PGanError | SystemExit | None):
        raise AssertionError(words) from result.exception
    return result.exit_code == 0


def together(commands: list[str]) -> bool:
    """Runs each command in a process of its own, and returns whether all have succeeded."""
    fork = multiprocessing.get_context("fork")
    processes = [fork.Process(target=_exit_by, args=[words]) for words in commands]
    for process in processes:
        process.start()
    for process in processes:
        process.join(EDITION_S)
        process.kill()
        assert process.exitcode in (0, 2), commands
    return not any(process.exitcode for process in processes)


def _exit_by(words: str) -> None:
    sys.exit(0 if command(words) else 2)


def write_images(folder: Path, count: int, rng: np.random.Generator) -> None:
    folder.mkdir(parents=True)
    for number in range(count):
        coarse = Image.fromarray(rng.integers(256, size=(4, 4), dtype=np.uint8))
        coarse.resize((8, 8), Image.Resampling.BILINEAR).save(folder / f"{number}.png")


def prepare(root: Path) -> None:
    """Trains the run `ended`, and leaves `killed` as it is before it has searched for copies."""
    rng = np.random.default_rng(0)
    for folder, count in {"few/train": 24, "few/test": 60, "other": 120, "third": 120}.items():
        write_images(root / folder, count, rng)
    words = f"train {root / 'few'} --model mlp-digits -i {ITERATIONS} --out {root / 'ended'}"
    conclude = summary.conclude

    def copying_first(*given: object) -> object:
        shutil.copytree(root / "ended", root / "killed")
        return conclude(*given)

    with mock.patch("p2pgan.results.summary.conclude", copying_first):
        assert command(f"{words} --set score.scorer=random --set score.times=4")


class Chain:
    """One run after the other, each of which has the weights of the one before."""

    def __init__(self, root: Path, work: Path, seed: int) -> None:
        self.root, self.work, self.rng = root, work, np.random.default_rng(seed)
        self.run, self.iterations, self.steps = work / "0", ITERATIONS, list[str]()
        self._ports = contextlib.ExitStack()
        self._is_killed = bool(self.rng.random() < 0.25)
        shutil.copytree(root / ("killed" if self._is_killed else "ended"), self.run)
        self.real, self._held_out = (self._pixels(f"few/{part}") for part in ("train", "test"))

    def _pixels(self, folder: str) -> np.ndarray:
        return np.array(
            [np.ravel(Image.open(one)) for one in (self.root / folder).iterdir()], float
        )

    def resume(self) -> None:
        self.iterations += 2
        command(f"simulate --resume {self.run} -i {self.iterations}")

    def interrupt(self) -> None:
        train = Cohort.train

        def interrupted(*given: object) -> object:
            signal.raise_signal(signal.SIGINT)
            return train(*given)

        with mock.patch.object(Cohort, "train", interrupted):
            command(f"simulate --resume {self.run} -i {self.iterations + 50}")

    def start_from(self) -> None:
        checkpoints = sorted(self.run.glob("nodes/*/*.safetensors"))
        start = checkpoints[self.rng.integers(len(checkpoints))]
        # A file that is copied out of a killed run has no finding, since none was made yet.
        if self.rng.random() < 0.3 and not self._is_killed:
            start = Path(shutil.copy(start, self.work / "carried.safetensors"))
        images = self.root / self.rng.choice(["other", "few"])
        private = "--set privacy.epsilon=10" * bool(self.rng.random() < 0.25)
        out = self.work / str(len(self.steps))
        if command(f"train {images} --from {start} -i 2 --out {out} {private} {QUICK}"):
            self.run, self.iterations = out, 2

    def personalise(self) -> None:
        data = f"--data {self.root / 'other'}" * bool(self.rng.random() < 0.5)
        command(f"personalise {self.run} --iterations 1 {data}")

    def next_edition(self) -> None:
        """In a later edition, `south` gets new weights only from `north`, over the network."""
        group = self.work / "group.json"
        if is_first := not group.exists():
            settings = f"-i 4 --set model=mlp-digits {QUICK}"
            assert command(f"overlay new --sites {self._sites_file()} {settings} --out {group}")
        else:
            assert command(f"overlay new {group} --out {group}")
        few = self.root / "few"
        images = [few if few.exists() and self.rng.random() < 0.5 else self.root / "other"]
        images.append(self.root / "third")
        runs = [self.work / f"run-{site}" for site in SITES]
        starts = [
            f"node start --overlay {group} --keys {self.work / site} --data {data} --out {run}"
            for site, data, run in zip(SITES, images, runs, strict=True)
        ]
        starts[0] += f" --from {self.run}" * (self.run not in runs)
        starts[1] += f" --from {self.run}" * is_first
        if together(starts):
            self.run, self.iterations = runs[self.rng.integers(len(runs))], 4

    def _sites_file(self) -> Path:
        held, ports = reserve_ports(len(SITES))
        for reserved in held:
            self._ports.enter_context(reserved)
        with (path := self.work / "sites.txt").open("w") as file:
            for site, port in zip(SITES, ports, strict=True):
                words = f"keys new {site} --out {self.work / site} --host 127.0.0.1:{port}"
                file.write(CliRunner().invoke(app, words).stdout)
        return path

    def move_images(self) -> None:
        here, away = self.root / "few", self.root / "archived"
        here.rename(away) if here.exists() else away.rename(here)

    def play(self) -> None:
        steps = [self.resume, self.interrupt, self.start_from, self.personalise]
        steps += [self.move_images, self.next_edition]
        with self._ports:
            for number in self.rng.integers(len(steps), size=self.rng.integers(1, 5)):
                self.steps.append(steps[number].__name__)
                steps[number]()

    def ways_out(self) -> Iterator[tuple[str, Callable[[], np.ndarray]]]:
        """Yields each way with a function that returns the images which leave by it, 0 to 255."""
        for kept in ("last", "best", "personal"):
            yield f"sample {kept}", lambda kept=kept: self._sampled(kept)
            yield f"export {kept}", lambda kept=kept: self._exported(kept)
            yield f"generator {kept}", lambda kept=kept: self._generated(kept)
        yield "figures", self._drawn
        yield "audit", lambda: self._shown("audit", "audit.html")
        yield "report", lambda: self._shown("logs report", "report.html")
        yield "tensorboard", lambda: self._shown("logs export --format tensorboard", "board")

    def _sampled(self, kept: str) -> np.ndarray:
        out = self.work / f"{kept}.npz"
        command(f"sample {self.run} --checkpoint {kept} --count 50 --out {out}")
        return np.load(out)["images"] if out.exists() else np.zeros(0)

    def _exported(self, kept: str) -> np.ndarray:
        out = self.work / f"{kept}.safetensors"
        command(f"export {self.run} --checkpoint {kept} --out {out}")
        return self._generated(kept, accept_leak=True) if out.exists() else np.zeros(0)

    def _generated(self, kept: str, *, accept_leak: bool = False) -> np.ndarray:
        with contextlib.suppress(P2PGanError):
            run = p2pgan.open(self.run).at_checkpoint(kept)
            made = run.generator(accept_leak=accept_leak)(torch.randn(50, run.latent))
            return 127.5 * (made.numpy() + 1)
        return np.zeros(0)

    def _drawn(self) -> np.ndarray:
        return self.real if any(self.run.glob("pictures/samples*")) else np.zeros(0)

    def _shown(self, words: str, name: str) -> np.ndarray:
        """Any strip of samples counts as the real images, since all checkpoints copy those."""
        command(f"{words} {self.run} --out {self.work / name}")
        files = [one for one in (self.work / name, *(self.work / name).rglob("*")) if one.is_file()]
        content = b"".join(one.read_bytes() for one in files)
        encoded = re.findall(rb"data:image/png;base64,([\w+/=]+)", content)
        pictures = [*map(base64.b64decode, encoded)]
        pictures += [content[at.start() :] for at in re.finditer(b"\x89PNG", content)]
        has_strip = any(Image.open(io.BytesIO(one)).height < 200 for one in pictures)
        return self.real if has_strip else np.zeros(0)

    def copied_share(self, images: np.ndarray) -> float:
        """Returns the share of images that are nearer to a real one than any held-out one is."""

        def nearest(flat: np.ndarray) -> np.ndarray:
            return np.linalg.norm(flat[:, None] - self.real, axis=2).min(1)

        flat = images.reshape(-1, 64).astype(float)
        return float((nearest(flat) < nearest(self._held_out).min()).mean()) if len(flat) else 0.0


def leaks_of(root: Path, seed: int) -> list[str]:
    """Returns the ways by which copies leave after the chain of this seed, each with the steps."""
    with tempfile.TemporaryDirectory() as work, warnings.catch_warnings(action="ignore"):
        chain = Chain(root, Path(work), seed)
        try:
            chain.play()
            shares = {name: chain.copied_share(way()) for name, way in chain.ways_out()}
        finally:
            if not (root / "few").exists():
                chain.move_images()
    return [f"{name} after {chain.steps}" for name, share in shares.items() if share > 0.1]


def main(chains: int, first: int = 0) -> int:
    with tempfile.TemporaryDirectory() as root:
        prepare(Path(root))
        leaking = 0
        for seed in range(first, first + chains):
            leaking += bool(leaks := leaks_of(Path(root), seed))
            print(seed, *leaks or ["nothing leaves"], sep="; ", flush=True)
    print(f"copies have left after {leaking} of {chains} chains")
    return int(leaking > 0)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
