"""Checks that two versions of p2pgan compute exactly the same results.

    python tools/same_results.py OLD [NEW] [-k TEXT]

Each side is a commit or the folder of a checkout, and NEW defaults to this checkout as it is now.
Every algorithm runs for a few iterations in both simulators, as do variants with other features.
So does every family of models with the tuned defaults, on small sites that the tool draws. Those
cases need the pretrained network, and also export their generator and withdraw a site.
The main algorithms also run with the tuned defaults.

The tool compares hashes of the saved tensors and of the log records, and exits with status 1 if a
case differs or fails. Rounding depends on the processor and on PyTorch, so no hashes are stored:
both sides run here, one after the other, each in a single process.
"""

import argparse
import hashlib
import importlib
import io
import json
import os
import pkgutil
import subprocess
import sys
import tarfile
import tempfile
import warnings
from collections import defaultdict
from contextlib import chdir, redirect_stderr
from functools import partial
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

ON_SITES: dict[str, Any] = {
    "dataset": "sites:sites",
    "iterations": 6,
    "exchange_every": 2,
    "batch_size": 2,
    "device": "cpu",
    "engine.threads": 1,
    "site.min_patients": 10,
    "score.scorer": "random",
    "score.times": 1,
    "score.samples": 8,
}
"""The base of the families' cases. The tuned defaults choose all else, even the default model."""

SITES = {"a": ("dark",), "b": ("dark", "light"), "c": ("light",)}
"""The classes of each site."""

FAMILIES: dict[str, dict[str, Any]] = {
    "joint": {},
    "joint, fl-gan": FL_GAN,
    "joint, md-gan": MD_GAN,
    "joint, clipped-gossip": {"robust.generator": "clipped-gossip"},
    "joint, masks": {"masks": True},
    # Only on a public data set does the seed draw the noise.
    "mixture": {
        "model": "mixture-8-gray-x3",
        "dataset": "digits",
        "nodes": 3,
        "privacy.epsilon": 50.0,
        "site.min_patients": None,
    },
}
"""Settings that are laid over `ON_SITES`. `None` takes one away."""

FAMILIES_RESUMED = ("joint", "joint, fl-gan", "joint, md-gan")
FAMILIES_RESTARTED = ("joint",)

TUNED: dict[str, dict[str, Any]] = {
    "gossip": {},
    "gossip-ind": {"algorithm": "gossip-ind", "final": "average"},
    "fl-gan": FL_GAN,
    "md-gan": MD_GAN,
    "privacy": {"privacy.noise": 1.0, "privacy.clip": 2.0},
}
"""Settings that are laid over `BASE` with the tuned defaults."""

SHORTENED = {
    "WARM_UP": 2,
    "_REGRESSION_STEPS": 1,
    "_UNPAIRED_FROM": 4,
    "_UNPAIRED_BY": 8,
    "_WHITENING_BATCHES": 1,
}
"""Constants of the site models, with values at which six iterations reach every loss."""

TIMES = ("wall", "time_s", "train_s", "exchange_s")

OF_THE_VERSION = ("config", "versions", "commit")
"""Fields of `run_started` that may differ between versions with equal results."""


class Case(NamedTuple):
    """One simulation."""

    clock: str
    settings: dict[str, Any]
    is_resumed: bool = False
    is_restarted: bool = False
    """Whether a new run starts from a checkpoint of a first one."""
    is_on_sites: bool = False


def cases() -> dict[str, Case]:
    """Returns all cases by name, for the algorithms of the imported package."""
    from p2pgan.mixing.algorithms import ALGORITHMS

    settings = {name: {"algorithm": name} for name in ALGORITHMS} | VARIANTS
    every = {
        f"{clock}: {name}": Case(clock, settings[name]) for clock in CLOCKS for name in settings
    }
    for clock in CLOCKS:
        for name, own in FAMILIES.items():
            every[f"{clock}: family {name}"] = Case(clock, own, is_on_sites=True)
        for name, own in TUNED.items():
            every[f"{clock}: tuned {name}"] = Case(clock, {"defaults": "best"} | own)
    resumed = (*RESUMED, *(f"family {each}" for each in FAMILIES_RESUMED))
    for name in (*(f"lockstep: {each}" for each in resumed), "virtual: gossip"):
        every[f"{name}, resumed"] = every[name]._replace(is_resumed=True)
    for name in (f"lockstep: family {each}" for each in FAMILIES_RESTARTED):
        every[f"{name}, from a checkpoint"] = every[name]._replace(is_restarted=True)
    return every


def shorten_schedules() -> Hashes:
    """Sets the constants in `SHORTENED`, wherever they are, and returns their real values."""
    import p2pgan

    found = (one.name for one in pkgutil.walk_packages(p2pgan.__path__, "p2pgan."))
    homes = ("p2pgan.gan.", "p2pgan.images.joint.", "p2pgan.images.mixture.")
    modules = [importlib.import_module(name) for name in found if name.startswith(homes)]
    real = {}
    for name, short in SHORTENED.items():
        holders = [module for module in modules if hasattr(module, name)]
        if not holders:  # the others are still set, so that the cases stay comparable
            real[ERROR] = f"no site model has the constant {name}"
        real[name] = repr(sorted({getattr(module, name) for module in holders}))
        for module in holders:
            setattr(module, name, short)
    return real


def _write_sites(root: Path, *, has_masks: bool) -> None:
    """Draws noisy images for `SITES`, of the smallest size that gets the default model."""
    import numpy as np
    from PIL import Image

    rng = np.random.default_rng(0)
    for site, classes in SITES.items():
        for name in classes:
            (root / site / name).mkdir(parents=True)
            for number in range(14):
                pixels = rng.integers(60, size=(17, 17), dtype=np.uint8) + 180 * (name == "light")
                Image.fromarray(pixels).save(root / site / name / f"{number}.png")
                if has_masks:
                    disc = np.hypot(*(np.indices((17, 17)) - 7 - number % 3)) < 4 + number / 7
                    Image.fromarray(disc).save(root / site / name / f"{number}_mask.png")


def run_case(case: Case) -> Hashes:
    """Runs a case with the imported package, and returns its hashes or its failure."""
    import p2pgan

    with (
        tempfile.TemporaryDirectory() as folder,
        chdir(folder),
        redirect_stderr(io.StringIO()),
        warnings.catch_warnings(action="ignore"),
    ):
        run = Path("run")
        try:
            return _played(case, run)
        except Exception as error:  # noqa: BLE001 (one failure must not hide the other cases)
            has_begun = (run / "events.jsonl").exists()
            # A family's case is there to be run, so missing weights must not pass for a refusal.
            if isinstance(error, p2pgan.ConfigError) and not (has_begun or case.is_on_sites):
                return REFUSED
            return {ERROR: f"{type(error).__name__}: {error}"}


def _played(case: Case, run: Path) -> Hashes:
    """Runs a case in the current folder, and returns its hashes."""
    import p2pgan

    simulate = partial(p2pgan.simulate, progress=False)
    settings = (ON_SITES if case.is_on_sites else BASE) | case.settings
    settings = {key: value for key, value in settings.items() if value is not None}
    if case.is_on_sites:
        _write_sites(Path("sites"), has_masks="masks" in settings)
    if case.is_restarted:
        settings |= {"iterations": 2}
        simulate(out="earlier", **_nested(settings))
        settings |= {"start_from": str(min(Path("earlier").glob("nodes/*/checkpoint.*")))}
    first = settings | ({"iterations": 4} if case.is_resumed else {})
    done = simulate(clock=case.clock, out=run, **_nested(first))
    if case.is_resumed:
        done = simulate(resume=run, iterations=settings["iterations"])
    found = hashes(run)
    if case.is_on_sites and case.clock == "lockstep" and not (case.is_resumed or case.is_restarted):
        found["export"] = _hash_of_tensors(done.export("export.safetensors"))
        found["withdrawal"] = repr(done.withdraw(2, force=True))
        found |= {f"{name} after it": one for name, one in _checkpoints(run).items()}
    return found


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
    checkpoints = _checkpoints(run)
    if not checkpoints:
        return {ERROR: "the run saved no checkpoint"}
    parts: defaultdict[str, Any] = defaultdict(hashlib.sha256)
    for line in (run / "events.jsonl").read_text(encoding="utf-8").splitlines():
        record = json.loads(line)
        kind = record["kind"]
        ignored = TIMES + (OF_THE_VERSION if kind == "run_started" else ())
        kept = {key: value for key, value in record.items() if key not in ignored}
        parts[f"{kind} records"].update(json.dumps(kept, sort_keys=True).encode())
        parts["order of records"].update(repr((record["node"], kind)).encode())
    return checkpoints | {name: part.hexdigest() for name, part in parts.items()}


def _checkpoints(run: Path) -> Hashes:
    paths = sorted(run.glob("nodes/*/*.safetensors"))
    return {path.relative_to(run).as_posix(): _hash_of_tensors(path) for path in paths}


def _hash_of_tensors(path: Path) -> str:
    import safetensors

    digest = hashlib.sha256()
    for name, tensor in sorted(safetensors.deserialize(path.read_bytes())):
        digest.update(repr((name, tensor["dtype"], tensor["shape"])).encode())
        digest.update(tensor["data"])
    return digest.hexdigest()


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
    environment = {
        key: value
        for key, value in os.environ.items()
        if key == "P2PGAN_WEIGHTS_DIR" or not key.startswith("P2PGAN_")
    }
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
    chosen = {name: case for name, case in cases().items() if text in name}
    results = {}
    if any(case.is_on_sites for case in chosen.values()):
        results["the site models' schedule"] = shorten_schedules()
    results |= {name: run_case(case) for name, case in chosen.items()}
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
