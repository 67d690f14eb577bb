"""Interrupts `simulate`, `train` and a node at seeded moments, and resumes each of them.

    python -m tools.reliability.interruptions --count 100
    unshare -rm sh -c 'mount -t tmpfs -o size=64m none DISK &&
        python -m tools.reliability.interruptions --disk DISK'

With `--disk`, a small file system, some runs also meet a full disk. It prints how many resumed to
their end, and the most seconds of training that one of them lost.
"""

import argparse
import importlib
import json
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import numpy as np

import p2pgan
from p2pgan.cli.app import main as command_line

SAVE_EVERY_S = 0.2
KINDS = ("SIGINT", "SIGTERM", "SIGHUP", "SIGKILL", "twice", "closed pipe", "full disk")
SMALL = ["--set", "score.times=1", "--set", "score.samples=16", "--set", "exchange_every=10"]


def start(words: list[str]) -> tuple[int, int]:
    """Runs a command in a fork, which needs no imports. Returns its id and its output."""
    reader, writer = os.pipe()
    if child := os.fork():
        os.close(writer)
        return child, reader
    os.close(reader)
    for stream in (1, 2):
        os.dup2(writer, stream)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    sys.argv, status = ["p2pgan", *words], 70
    try:
        command_line()
    except SystemExit as end:
        status = int(end.code or 0)
    finally:
        os._exit(status)


def finish(child: int, reader: int | None) -> tuple[int, str]:
    said = ""
    if reader is not None:
        with os.fdopen(reader) as pipe:
            said = pipe.read()
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), said


def records(run: Path, kind: str) -> list[dict[str, float]]:
    lines = [line for log in run.rglob("events.jsonl") for line in log.read_text().split("\n")[:-1]]
    return [json.loads(line) for line in lines if f'"kind":"{kind}"' in line]


def commands(name: str, folder: Path, run: Path) -> tuple[list[str], list[str]]:
    """Returns the words that start a command, and those that resume it."""
    if name == "node":
        node = {"id": "0", "address": f"ipc://{folder}/socket"}
        (folder / "one.json").write_text(json.dumps({"nodes": [node], "edges": []}))
        words = ["node", "start", "--id", "0", "--overlay", str(folder / "one.json"), *SMALL]
        words += ["--out", str(run), "--set", f"daemon.checkpoint_s={SAVE_EVERY_S}", "-i", "900"]
        return words, [*words, "--resume"]
    own = [str(folder / "digits.npz")] if name == "train" else ["-n", "2", "--no-pictures"]
    words = [name, *own, *SMALL, "--set", f"engine.checkpoint_s={SAVE_EVERY_S}", "-i", "900"]
    more = own[2:]
    return [*words, "--out", str(run)], [name, "--resume", str(run), *more]


def trial(name: str, kind: str, delay_s: float, folder: Path, run: Path) -> tuple[str, float]:
    """Returns what went wrong, if anything, and the seconds of training that were lost."""
    first, again = commands(name, folder, run)
    child, pipe = start(first)
    reader: int | None = pipe
    while not records(run, "round_finished"):
        if os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            return f"it did not start: {finish(child, reader)}", 0
        time.sleep(0.01)
    time.sleep(delay_s)
    if kind == "closed pipe":
        reader = os.close(pipe)  # type: ignore[func-returns-value]
    if kind == "full disk":
        with suppress(OSError), (run.parent / "filler").open("wb", buffering=0) as filler:
            while True:
                filler.write(bytes(1 << 20))
        time.sleep(0.5)
        (run.parent / "filler").unlink()
    for _ in range(1 + (kind == "twice")):
        os.kill(child, getattr(signal, kind, signal.SIGINT))
        time.sleep(0.002)
    finish(child, reader)
    rounds, saved = records(run, "round_finished"), records(run, "checkpoint_saved")
    kept = max((one["iterations"] for one in saved), default=0)
    lost = [one["time_s"] for one in rounds if one["iterations"] >= kept]
    status, said = finish(*start(again))
    is_whole = any(one["iterations"] == 900 for one in records(run, "checkpoint_saved"))
    return ("" if status == 0 and is_whole else f"status {status}: {said}"), max(
        lost, default=0
    ) - min(lost, default=0)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--count", type=int, default=100)
    parser.add_argument("--disk", type=Path)
    options = parser.parse_args()
    for module in ("api.simulation", "sim.lockstep.run", "daemon.process", "results.saved"):
        importlib.import_module(f"p2pgan.{module}")
    kinds, failed, lost_s = KINDS if options.disk else KINDS[:-1], 0, 0.0
    with tempfile.TemporaryDirectory() as name:
        folder, images = Path(name), p2pgan.dataset("digits")[0][:300, 0].numpy()
        np.savez(folder / "digits.npz", images=((images + 1) * 127.5).astype(np.uint8))
        for seed in range(options.count):
            rng, run = random.Random(seed), (options.disk or folder) / "run"
            command, kind = rng.choice(["simulate", "train", "node"]), kinds[seed % len(kinds)]
            problem, lost = trial(command, kind, rng.uniform(0, 0.6), folder, run)
            if problem:
                print(f"seed {seed}, {command}, {kind}: {problem}", flush=True)
            failed, lost_s = failed + bool(problem), max(lost_s, lost)
            shutil.rmtree(run)
    print(f"{options.count - failed} of {options.count} resumed; at most {lost_s:.2f} s were lost")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
