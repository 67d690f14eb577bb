"""Checks that two versions of p2pgan compute exactly the same results.

    python tools/same_results.py OLD [NEW] [-k TEXT]

Each side is a commit or the folder of a checkout, and NEW defaults to this checkout as it is now.
Every algorithm runs for a few iterations in both simulators, as do variants with other features.
The tool compares hashes of the saved tensors and of the log records, and exits with status 1 if a
case differs or fails. Rounding depends on the processor and on PyTorch, so no hashes are stored:
both sides run here, one after the other, each in a single process.
"""

import argparse
import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
import tempfile
import warnings
from collections import defaultdict
from contextlib import chdir
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[1]

Hashes = dict[str, str]
"""The hash of each part of a run, the message of its failure under `ERROR`, or `REFUSED`."""

ERROR = "error"

REFUSED: Hashes = {"refusal": ""}
"""The result of settings that p2pgan does not support. The wording of a refusal may change."""

CLOCKS = ("lockstep", "virtual")

BASE: dict[str, Any] = {
    "nodes": 3,
    "iterations": 6,
    "exchange_every": 2,
    "dataset": "digits",
    "defaults": "plain",
    "device": "cpu",
    "engine.threads": 1,
    "score.times": 2,
    "score.samples": 50,
}

FL_GAN, MD_GAN = {"algorithm": "fl-gan"}, {"algorithm": "md-gan"}

VARIANTS: dict[str, dict[str, Any]] = {
    "bfloat16": {"codec.format": "bfloat16"},
    "int8 with feedback": {"codec.format": "int8", "codec.feedback": True},
    "factored moments": {"exchange.moments": "travel", "codec.factored": True},
    "top share": {"codec.sparse": "top:0.1"},
    "fl-gan, low rank": {**FL_GAN, "codec.sparse": "rank:2"},
    "fl-gan, int8": {**FL_GAN, "codec.format": "int8"},
    "fl-gan, momentum": {**FL_GAN, "fl.momentum": 0.5},
    "fl-gan, secure sum": {**FL_GAN, "fl.secure": True},
    "clipped-gossip, sign-flip": {"robust.generator": "clipped-gossip", "attack.kind": "sign-flip"},
    "score gate, noise": {"robust.score_gate": 3.0, "attack.kind": "noise"},
    "noise-images": {"attack.kind": "noise-images"},
    "fl-gan, median, scaled": {**FL_GAN, "robust.generator": "median", "attack.kind": "scaled"},
    "fl-gan, trimmed-mean": {**FL_GAN, "robust.generator": "trimmed-mean:1"},
    "dissensus": {"attack.kind": "dissensus"},
    "md-gan, median, sign-flip": {
        **MD_GAN,
        "md.batches": 1,
        "robust.generator": "median",
        "attack.kind": "sign-flip",
    },
    "privacy": {"privacy.noise": 1.0},
    "fl-gan, privacy": {**FL_GAN, "privacy.noise": 1.0},
    "conditional with ema": {
        "train.conditional": True,
        "classes": [*"0123456789"],
        "train.ema": 0.9,
    },
    "final agreement": {"final": "agree"},
}
"""Settings that are laid over `BASE`. The algorithm is `gossip` unless they name another."""

RESUMED = ("gossip", "gossip-swap", "push-sum", "fl-gan", "adacomp", "md-gan", "int8 with feedback")
"""Algorithms and variants that also stop after four iterations and resume. Virtual time resumes by
running again from the start, so one case covers it."""

TIMES = ("wall", "time_s", "train_s", "exchange_s")

OF_THE_VERSION = ("config", "versions", "commit")
"""Fields of `run_started` that may differ between versions with equal results."""


class Case(NamedTuple):
    """One simulation."""

    clock: str
    settings: dict[str, Any]
    is_resumed: bool = False


def cases() -> dict[str, Case]:
    """Returns all cases by name, for the algorithms of the imported package."""
    from p2pgan.mixing.algorithms import ALGORITHMS

    settings = {name: {"algorithm": name} for name in ALGORITHMS} | VARIANTS
    every = {
        f"{clock}: {name}": Case(clock, settings[name]) for clock in CLOCKS for name in settings
    }
    for name in (*(f"lockstep: {each}" for each in RESUMED), "virtual: gossip"):
        every[f"{name}, resumed"] = every[name]._replace(is_resumed=True)
    return every


def run_case(case: Case) -> Hashes:
    """Runs a case with the imported package, and returns its hashes or its failure."""
    import p2pgan

    settings = BASE | case.settings
    first = _nested(settings | ({"iterations": 4} if case.is_resumed else {}))
    with tempfile.TemporaryDirectory() as folder, warnings.catch_warnings(action="ignore"):
        run = Path(folder, "run")
        try:
            p2pgan.simulate(clock=case.clock, out=run, progress=False, **first)
            if case.is_resumed:
                p2pgan.simulate(resume=run, iterations=settings["iterations"], progress=False)
        except Exception as error:  # noqa: BLE001 (one failure must not hide the other cases)
            if isinstance(error, p2pgan.ConfigError) and not (run / "events.jsonl").exists():
                return REFUSED
            return {ERROR: f"{type(error).__name__}: {error}"}
        return hashes(run)


def _nested(settings: dict[str, Any]) -> dict[str, Any]:
    tables: dict[str, Any] = {}
    for key, value in settings.items():
        table, _, name = key.rpartition(".")
        (tables.setdefault(table, {}) if table else tables)[name] = value
    return tables


def hashes(run: Path) -> Hashes:
    """Hashes each checkpoint's tensors, the records of each kind, and the order of all records.

    The files are read without p2pgan, so that a change in its readers cannot hide a difference.
    """
    import safetensors

    parts: defaultdict[str, Any] = defaultdict(hashlib.sha256)
    for path in sorted(run.glob("nodes/*/*.safetensors")):
        part = parts[path.relative_to(run).as_posix()]
        for name, tensor in sorted(safetensors.deserialize(path.read_bytes())):
            part.update(repr((name, tensor["dtype"], tensor["shape"])).encode())
            part.update(tensor["data"])
    if not parts:
        return {ERROR: "the run saved no checkpoint"}
    for line in (run / "events.jsonl").read_text(encoding="utf-8").splitlines():
        record = json.loads(line)
        kind = record["kind"]
        ignored = TIMES + (OF_THE_VERSION if kind == "run_started" else ())
        kept = {key: value for key, value in record.items() if key not in ignored}
        parts[f"{kind} records"].update(json.dumps(kept, sort_keys=True).encode())
        parts["order of records"].update(repr((record["node"], kind)).encode())
    return {name: part.hexdigest() for name, part in parts.items()}


def differences(old: dict[str, Hashes], new: dict[str, Hashes]) -> list[str]:
    """Returns a line for each case that differs or fails. A new algorithm is no difference."""
    lines = []
    for name in old | new:
        sides = {"old": old.get(name, {}), "new": new.get(name, {})}
        before, after = sides.values()
        if errors := [f"{side} side: {own[ERROR]}" for side, own in sides.items() if ERROR in own]:
            lines.append(f"{name} fails on the {'; and on the '.join(errors)}")
        elif not after:
            lines.append(f"{name} is missing on the new side")
        elif before and (before == REFUSED) != (after == REFUSED):
            lines.append(
                f"{name} is refused only on the {'old' if before == REFUSED else 'new'} side"
            )
        elif before and before != after:
            parts = [part for part in before | after if before.get(part) != after.get(part)]
            lines.append(f"{name} differs in {', '.join(parts)}")
    return lines


def checkout_of(side: str, scratch: Path) -> Path:
    """Returns the folder that holds a side's package. A commit is unpacked into `scratch`."""
    if Path(side, "p2pgan", "__init__.py").is_file():
        return Path(side).resolve()
    command = ["git", "-C", str(ROOT), "archive", "--end-of-options", side, "p2pgan", "topologies"]
    done = subprocess.run(command, capture_output=True, check=False)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip()
        sys.exit(f"`{side}` is neither a checkout nor a commit of p2pgan: {reason}")
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        archive.extractall(scratch, filter="data")
    return scratch


def run_side(checkout: Path, text: str) -> dict[str, Hashes]:
    """Runs the cases whose names contain `text` in a new process, with the checkout's package."""
    environment = {key: value for key, value in os.environ.items() if not key.startswith("P2PGAN_")}
    environment |= {"PYTHONPATH": str(checkout), "OMP_NUM_THREADS": "1"}
    with tempfile.TemporaryDirectory() as folder:
        out = Path(folder, "hashes.json")
        command = [sys.executable, __file__, str(checkout), f"-k={text}", f"--hashes={out}"]
        if subprocess.run(command, env=environment, check=False).returncode:
            sys.exit(f"the package in {checkout} could not run the cases")
        return json.loads(out.read_text(encoding="utf-8"))


def _write_hashes(checkout: Path, text: str, out: Path) -> None:
    """Does the work of the process that `run_side` starts."""
    import p2pgan

    # An installed p2pgan could take the checkout's place, and would then be compared with itself.
    if Path(p2pgan.__file__).resolve().parents[1] != checkout:
        sys.exit(f"p2pgan was imported from {p2pgan.__file__}, not from {checkout}")
    with chdir(out.parent):
        results = {name: run_case(case) for name, case in cases().items() if text in name}
    out.write_text(json.dumps(results), encoding="utf-8")


def main(words: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("old", help="a commit, or the folder of a checkout")
    parser.add_argument("new", nargs="?", default=str(ROOT), help="default: this checkout")
    parser.add_argument("-k", default="", metavar="TEXT", help="only cases with this in their name")
    parser.add_argument("--hashes", type=Path, help=argparse.SUPPRESS)
    given = parser.parse_args(words)
    if given.hashes:
        _write_hashes(Path(given.old), given.k, given.hashes)
        return 0
    with tempfile.TemporaryDirectory() as scratch:
        sides = {"old": given.old, "new": given.new}
        checkouts = [
            checkout_of(side, Path(scratch, name).resolve()) for name, side in sides.items()
        ]
        old, new = (run_side(checkout, given.k) for checkout in checkouts)
    if not old:
        sys.exit(f"no case has `{given.k}` in its name")
    lines = differences(old, new)
    refused = [name for name in old if old[name] == new.get(name) == REFUSED]
    for name in refused:
        print(f"{name} is refused on both sides")
    print(*lines, f"{len(lines)} of {len(old) - len(refused)} cases differ or fail", sep="\n")
    return 1 if lines else 0


if __name__ == "__main__":
    sys.exit(main())
