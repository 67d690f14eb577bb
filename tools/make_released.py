"""Archives what the installed version stores for users, in tests/released/.

Run it once for every release, in that release's checkout:

    .venv/bin/python -m tools.make_released VERSION

`VERSION.tar.xz` holds small runs of both simulators and of daemons. `VERSION-sites.tar.xz` holds a
run of the default model for own images, a run with masks, and a group that has trained two
editions. `readings.json` gains what this version reads from each of these runs. Later versions must
read the same, which `tests/released/test_released.py` checks.
"""

import io
import itertools
import json
import lzma
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from contextlib import chdir
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.plan.extending import stored_config
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.export import privacy_of
from p2pgan.results.saved import Run
from p2pgan.user_code import is_own
from tools import repeating

FOLDER = Path(__file__).parents[1] / "tests" / "released"

READINGS = FOLDER / "readings.json"

TOTALS = ("rounds", "iterations", "records", "sent", "received", "mixed", "dropped", "bytes_sent")
"""The figures of `logs summary` that are recorded, beside the scores and the outcome."""

PIXELS = 24
"""So many evenly spaced values of a run's samples are recorded."""


def invoke(*words: str) -> str:
    """Runs a command of p2pgan in this process, and returns its standard output."""
    from p2pgan.cli.app import app

    result = CliRunner().invoke(app, words, env={"COLUMNS": "100"}, catch_exceptions=False)
    if result.exit_code:
        raise RuntimeError(f"`p2pgan {' '.join(words)}` failed: {result.output}")
    return result.stdout


def readings(folder: Path) -> dict[str, Any]:
    """Returns the log's figures, the samples and the privacy guarantee of each run in `folder`."""
    runs = sorted(path.parent for path in folder.rglob("run.toml"))
    return {run.relative_to(folder).as_posix(): reading(run) for run in runs}


def reading(path: Path) -> dict[str, Any]:
    """Returns what one stored run holds. A part that it lacks is left out."""
    read: dict[str, Any] = {}
    if RunDirectory(path).event_files():
        summary = json.loads(invoke("logs", "summary", str(path), "--json"))
        read["totals"] = {name: summary[name] for name in TOTALS}
        read["scores"] = {name: one["mean"] for name, one in (summary["scores"] or {}).items()}
        read["outcome"] = [
            (summary["outcome"] or {}).get(name) for name in ("state", "fingerprint")
        ]
    if is_own(stored_config(RunDirectory(path)).model):  # it opens only with its user's code
        return read
    run = Run.open(path)
    read["privacy"] = privacy_of(run)
    if not run.is_single and any(path.glob("nodes/*/checkpoint.safetensors")):
        values = run.images(run.saved_nodes[-1], 3, 0).astype(float).ravel()
        places = np.linspace(0, len(values) - 1, PIXELS).astype(int)
        read["samples"] = [round(float(one), 4) for one in (values.mean(), *values[places])]
    return json.loads(json.dumps(read))


MINE = 'algorithm = "gossip"\nnodes = 3\niterations = 40\n[train]\nloss = "hinge"\n'
"""A file of settings as a user writes it."""

STORED = ("daemons", "lockstep", "virtual", "mine.toml")

SHADES = {"dark": 40, "light": 215}
"""The classes of the stored sites' images, and their brightness."""

RESUMED_ITERATIONS = 44
"""The stored simulations end at 40. A few more steps do not yet amplify a processor's rounding."""

MODIFIED_S = 1_700_000_000
"""The modification time of every stored file, which the dashboard shows."""


def write_runs() -> None:
    """Writes `STORED` into the working directory. The simulations train with the defaults."""
    Path("mine.toml").write_text(MINE, encoding="utf-8")
    small = ("--iterations", "40", "--device", "cpu", "--no-pictures")
    with repeating.everywhere():
        invoke("simulate", "--nodes", "2", *small, "--out", "lockstep")
        _write_stopped_daemons()
    invoke("simulate", "--clock", "virtual", "--nodes", "3", *small, "--out", "virtual")
    # Weights hardly compress, so only those that a test reads are kept.
    shutil.rmtree("virtual/nodes")
    for pattern in ("best.safetensors", "stderr.log"):
        for path in Path("daemons/nodes").glob(f"*/{pattern}"):
            path.unlink()
    for log in Path("daemons/nodes").glob("*/events.jsonl"):
        _remove_local_paths(log)


def _remove_local_paths(path: Path) -> None:
    """Removes a node's control socket from a text file, and renames the working directory."""
    data = re.sub(rb',"control":"[^"]*"', b"", path.read_bytes())
    path.write_bytes(data.replace(os.fsencode(Path.cwd()), b"/stored"))


def _write_stopped_daemons() -> None:
    """Starts two daemons, and stops them once both have mixed a neighbor's networks.

    They keep no moving average, which makes the archive smaller, and no tapes, which hold paths.
    """
    words = ["up", "--nodes", "2", "--iterations", "400", "--device", "cpu", "--out", "daemons"]
    words += ["--no-pictures", "--set", "score.times=3", "--set", "train.ema=0"]
    logs = [Path("daemons/nodes", node, "events.jsonl") for node in "01"]
    with subprocess.Popen([sys.executable, "-m", "p2pgan", *words]) as process:
        while process.poll() is None:
            if all(log.is_file() and b'"vector_mixed"' in log.read_bytes() for log in logs):
                process.terminate()
                break
            time.sleep(0.02)
    if not all(log.is_file() and b'"reason":"terminated"' in log.read_bytes() for log in logs):
        raise RuntimeError("the daemons were not stopped in the middle of their run")


def resumed(run: Path) -> dict[str, Any]:
    """Trains a stored simulation a little longer, and returns each node's last losses and FID."""
    invoke("simulate", "--resume", str(run), "-i", str(RESUMED_ITERATIONS), "--no-pictures")
    last: dict[str, Any] = {}
    for line in (run / "events.jsonl").read_text(encoding="utf-8").splitlines():
        record = json.loads(line)
        if record["kind"] in ("round_finished", "scores"):
            fields = {"iterations", "loss_d", "loss_g", "fid"} & record.keys()
            last.setdefault(record["node"], {}).update({key: record[key] for key in sorted(fields)})
    return last


def archive() -> bytes:
    """Returns the contents of `VERSION.tar.xz`. It writes into the working directory."""
    write_runs()
    expected = {"resumed": resumed(shutil.copytree(Path("lockstep"), Path("copy")))}
    Path("expected.json").write_text(compact(expected), encoding="utf-8")
    return _compressed(_packed((*STORED, "expected.json")))


def site_archive() -> bytes:
    """Returns the contents of `VERSION-sites.tar.xz`. It writes into the working directory."""
    rng = np.random.default_rng(0)
    for site, (shade, gray), number in itertools.product("ab", SHADES.items(), range(24)):
        path = Path("images", site, shade, f"{number}.png")
        path.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray((gray + rng.integers(-30, 30, (8, 8))).astype(np.uint8)).save(path)
    settings = ["exchange_every=2", "score.scorer=random", "score.samples=32", "score.times=1"]
    settings += ["model=joint-8-gray"]
    shared = ["--iterations", "8", *(word for one in settings for word in ("--set", one))]
    small = [*shared, "--set", "device=cpu"]
    sites = ("--data", "images/a", "--data", "images/b")
    with repeating.everywhere():
        invoke("simulate", *sites, *small, "--no-pictures", "--out", "run")
        _write_run_with_masks(small)
        _write_group(shared)
    for folder in ("run", "group/run-a"):
        invoke("sample", folder, "--count", "4", "--out", f"{folder}.npy")
    for folder in ("run", "masks", "group"):
        for pattern in ("run.toml", "summary.json", "events.jsonl"):
            for path in Path(folder).rglob(pattern):
                _remove_local_paths(path)
        for path in Path(folder).rglob("best.safetensors"):
            path.unlink()
    names = ("images", "run", "run.npy", "masks", "group")
    return _compressed(_packed(names))


def _write_run_with_masks(options: list[str]) -> None:
    """Writes two sites of bright squares, their run and some samples into the folder `masks`."""
    from p2pgan.images.joint import family

    def new_joint(*arguments: Any, build: Any = family.new_joint, **named: Any) -> Any:
        """Returns a generator whose masks are not empty, even after so short a training."""
        generator = build(*arguments, **named)
        weights = generator.weights["mask_out"].data
        weights.copy_(weights.new_tensor(np.random.default_rng(0).normal(0, 3, weights.shape)))
        return generator

    Path("masks").mkdir()
    rng = np.random.default_rng(0)
    for site in "ab":
        masks = np.zeros((24, 8, 8), np.uint8)
        for mask, (top, left) in zip(masks, rng.integers(4, size=(24, 2)), strict=True):
            mask[top : top + 5, left : left + 5] = 3
        images = 50 * masks + rng.integers(100, size=masks.shape, dtype=np.uint8)
        np.savez(f"masks/{site}.npz", images=images, masks=masks)
    sites = ("--data", "masks/a.npz", "--data", "masks/b.npz", "--masks")
    with mock.patch.object(family, "new_joint", new_joint):
        invoke("simulate", *sites, *options, "--no-pictures", "--out", "masks/run")
    invoke("sample", "masks/run", "--count", "16", "--out", "masks/samples.npz")


def _write_group(options: list[str]) -> None:
    """Trains two editions of a group in the folder `group`. Only the run of `a` is kept."""
    held, ports = reserve_ports(2)
    lines = [
        invoke("keys", "new", site, "--host", f"127.0.0.1:{port}", "--out", f"group/{site}")
        for site, port in zip("ab", ports, strict=True)
    ]
    Path("group/sites.txt").write_text("".join(lines), encoding="utf-8")
    for reserved in held:
        reserved.close()
    for source in (("--sites", "group/sites.txt"), ("group/group.json",)):
        invoke("overlay", "new", *source, *options, "--out", "group/group.json")
        with _start_site("a") as a, _start_site("b") as b:
            if a.wait() or b.wait():
                raise RuntimeError("the group did not finish its edition")
    shutil.rmtree("group/run-b")


def _start_site(site: str) -> subprocess.Popen[bytes]:
    words = ["node", "start", "--overlay", "group/group.json", "--keys", f"group/{site}"]
    words += ["--data", f"images/{site}", "--device", "cpu", "--out", f"group/run-{site}"]
    return subprocess.Popen([sys.executable, "-m", "p2pgan", *words])


def _compressed(data: bytes) -> bytes:
    for place in (Path.cwd(), Path(p2pgan.__file__).parents[1], Path(sys.prefix)):
        if os.fsencode(place) in data:
            raise RuntimeError(f"the stored runs contain the local path {place}")
    # These options suit arrays of four-byte numbers.
    options = {"id": lzma.FILTER_LZMA2, "lc": 0, "lp": 2, "pb": 2, "dict_size": 2**26}
    return lzma.compress(data, filters=[options])


def _packed(names: tuple[str, ...]) -> bytes:
    """Returns a tar archive whose headers name no owner and no real time."""

    def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo:
        # A deep copy would include the archive with all earlier members, and grow exponentially.
        return member.replace(uid=0, gid=0, uname="", gname="", mtime=MODIFIED_S, deep=False)

    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as packed:
        for name in names:
            packed.add(name, filter=anonymous)
    return buffer.getvalue()


def compact(value: Any, depth: int = 2) -> str:
    """Returns JSON without spaces, with a line for each entry of the outer `depth` tables."""
    if not depth or not isinstance(value, dict):
        return json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    entries = (f"{json.dumps(key)}:{compact(each, depth - 1)}" for key, each in value.items())
    return "{\n" + ",\n".join(entries) + "\n}"


def main(version: str) -> None:
    folder = FOLDER.resolve()
    folder.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch, chdir(scratch):
        # Planning a node takes note of its images, which must not reach the user's own cache.
        os.environ["XDG_CACHE_HOME"] = os.environ["XDG_STATE_HOME"] = str(Path(scratch, "cache"))
        archives = {version: archive(), f"{version}-sites": site_archive()}
        recorded = json.loads(READINGS.read_text(encoding="utf-8"))
        for name, data in archives.items():
            (folder / f"{name}.tar.xz").write_bytes(data)
            shutil.unpack_archive(folder / f"{name}.tar.xz", Path("read", name), filter="data")
            recorded[name] = readings(Path("read", name))
    READINGS.write_text(compact(recorded) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1])
