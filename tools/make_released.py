"""Records what the installed version offers to programs and stores for users, in tests/released/.

Run it once for every release, in that release's checkout:

    .venv/bin/python -m tools.make_released VERSION

`VERSION.json` holds names, parameters, options and handshakes. `VERSION.tar.xz` holds small runs,
and what the views showed of one of them. `VERSION-sites.tar.xz` holds a run and a study of the
default model for own images, a run with masks, and a group that has trained two editions. Later
versions keep all of it, which the tests in `tests/released/` check.
"""

import asyncio
import csv
import enum
import functools
import importlib
import inspect
import io
import itertools
import json
import lzma
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from html.parser import HTMLParser
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest import mock

import httpx
import msgspec
import numpy as np
import typer
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.daemon.up.supervisor import reserve_ports
from tools import repeating

FOLDER = Path(__file__).parents[1] / "tests" / "released"

SETTINGS: dict[str, dict[str, Any]] = {
    "usual": {},
    "gossip-ind": {"algorithm": "gossip-ind", "nodes": 4, "overlay": "ring"},
    "gossip-swap": {"algorithm": "gossip-swap", "nodes": 4},
    "gossip-samples": {"algorithm": "gossip-samples", "nodes": 4},
    "gossip-feedback": {"algorithm": "gossip-feedback", "nodes": 4},
    "push-sum": {"algorithm": "push-sum", "nodes": 4, "exchange": {"moments": "travel"}},
    "ad-psgd": {"algorithm": "ad-psgd", "nodes": 4, "exchange": {"fanout": 1}},
    "fl-gan": {"algorithm": "fl-gan", "nodes": 4, "codec": {"format": "int8"}},
    "md-gan": {"algorithm": "md-gan", "nodes": 4},
    "standalone": {"algorithm": "standalone", "nodes": 2, "final": "none"},
    "tracking": {"nodes": 4, "train": {"tracking": True}, "final": "agree"},
    "by-class": {"nodes": 5, "partition": "by-class:2", "model": "mlp-digits", "seed": 7},
}
"""Configurations of which the handshake and the name are recorded."""

STAR = {"overlay": "star.json"}
NODE_OPTIONS: dict[str, dict[str, Any]] = {
    "gossip": {},
    "gossip-ind": {"algorithm": "gossip-ind"},
    "gossip-swap": {"algorithm": "gossip-swap"},
    "gossip-samples": {"algorithm": "gossip-samples"},
    "gosgd": {"algorithm": "gosgd"},
    "push-sum": {"algorithm": "push-sum"},
    "ad-psgd": {"algorithm": "ad-psgd"},
    "moments travel": {"set": ["exchange.moments=travel"]},
    "fl-gan worker": {"algorithm": "fl-gan", **STAR},
    "fl-gan coordinator": {"algorithm": "fl-gan", "id": "coordinator", **STAR},
    "adacomp worker": {"algorithm": "adacomp", **STAR},
    "md-gan worker": {"algorithm": "md-gan", **STAR},
    "md-gan coordinator": {"algorithm": "md-gan", "id": "coordinator", **STAR},
    "own grey images": {"data": "grey32"},
    "own colour images": {"data": "colour64"},
    "own images, gossip-swap": {"data": "grey32", "algorithm": "gossip-swap"},
    "own images, fl-gan": {"data": "grey32", "algorithm": "fl-gan", **STAR},
    "shared grey folder": {"dataset": "folder:grey32"},
    "shared colour folder": {"dataset": "folder:colour64"},
}
"""Options of `p2pgan node start`, added to `--overlay peers.json --id 0`. Unlike `SETTINGS`, they
pass through the defaults that the command chooses. `write_node_files` makes the files they name."""

PROTOCOLS = ("__call__", "__contains__", "__enter__", "__getitem__", "__iter__", "__len__")
"""Special methods that callers use, and that therefore count as public."""


# --------------------------------------------------------------------------------------------------
# Names and parameters


def modules() -> Iterator[ModuleType]:
    root = Path(p2pgan.__file__).parent
    for path in sorted(root.rglob("*.py")):
        parts = path.relative_to(root.parent).with_suffix("").parts
        if not any(part.startswith("_") for part in parts):
            yield importlib.import_module(".".join(parts))


def defined(module: ModuleType) -> list[str]:
    """Public names that a module defines and does not import."""
    source = Path(str(module.__file__)).read_text(encoding="utf-8")
    names = []
    for name, value in vars(module).items():
        if name.startswith("_") or inspect.ismodule(value):
            continue
        if _is_defined_in(module, value) or re.search(rf"^{name}(:| =)", source, re.MULTILINE):
            names.append(name)
    return sorted(names)


def _is_defined_in(module: ModuleType, value: Any) -> bool:
    """Whether a value is a class or function of the module, even behind a decorator."""
    is_code = inspect.isclass(value) or inspect.isfunction(inspect.unwrap(value))
    return is_code and value.__module__ == module.__name__


def parameters(function: Any, *, skip: int = 0) -> str:
    """Returns the parameters in the form `a,/,b=,*,c=,**rest`, where `=` marks a default."""
    if inspect.isclass(function) and issubclass(function, msgspec.Struct):
        return _struct_parameters(function)
    bare = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else 0)
        for each in list(inspect.signature(function).parameters.values())[skip:]
    ]
    return str(inspect.Signature(bare))[1:-1].replace("=0", "=").replace(" ", "")


def _struct_parameters(kind: Any) -> str:
    """Avoids `inspect.signature`, which fails on annotations that only type checkers resolve."""
    fields, defaults = kind.__struct_fields__, kind.__struct_defaults__
    last = zip(reversed(fields), reversed(defaults), strict=False)
    optional = {name for name, default in last if default is not msgspec.NODEFAULT}
    words = [f"{name}=" if name in optional else name for name in fields]
    if len(kind.__match_args__) < len(fields):
        words.insert(len(kind.__match_args__), "*")
    return ",".join(words)


def member_parameters(kind: type, name: str) -> str | None:
    """Returns a method's parameters without `self`, or `None` if the member is not a method."""
    member = inspect.getattr_static(kind, name)
    if isinstance(member, staticmethod | classmethod):
        return parameters(getattr(kind, name))
    return parameters(member, skip=1) if inspect.isfunction(inspect.unwrap(member)) else None


def signatures(module: ModuleType) -> dict[str, str | None]:
    """Returns the parameters of a module's public functions, classes and methods.

    The value is `None` where only the name is promised, as for a property.
    """
    recorded: dict[str, str | None] = {}
    for name in defined(module):
        value = getattr(module, name)
        if not _is_defined_in(module, value):
            continue
        if not inspect.isclass(value) or _has_own_constructor(value):
            recorded[name] = parameters(value)
        if inspect.isclass(value):
            for member in _members(value):
                is_called_by_python = member in PROTOCOLS and member != "__call__"
                accepted = None if is_called_by_python else member_parameters(value, member)
                recorded[f"{name}.{member}"] = accepted
    return recorded


def _members(kind: type) -> list[str]:
    """Returns the public methods and properties that a class has from this package."""
    wrappers = (staticmethod, classmethod, property, functools.cached_property)
    return sorted(
        {
            name
            for base in filter(_is_ours, kind.__mro__)
            for name, member in vars(base).items()
            if not name.startswith("_") or name in PROTOCOLS
            if isinstance(member, wrappers) or inspect.isfunction(inspect.unwrap(member))
        }
    )


def _has_own_constructor(kind: type) -> bool:
    """Whether this package decides a class's parameters; others vary with Python or a library."""
    if issubclass(kind, msgspec.Struct):
        return True
    if issubclass(kind, enum.Enum) or any(vars(base).get("_is_protocol") for base in kind.__mro__):
        return inspect.isfunction(kind.__init__) and _is_ours(kind.__init__)
    owner = next(base for base in kind.__mro__ if {"__init__", "__new__"} & vars(base).keys())
    return owner is object or _is_ours(owner)


def _is_ours(value: Any) -> bool:
    return value.__module__.partition(".")[0] == "p2pgan"


def options(command: Any, path: tuple[str, ...] = ("p2pgan",)) -> Iterator[str]:
    """Every command with its options."""
    yield " ".join(path)
    for parameter in command.params:
        for name in (*parameter.opts, *parameter.secondary_opts):
            yield " ".join((*path, name))
    for name, below in sorted(getattr(command, "commands", {}).items()):
        yield from options(below, (*path, name))


def keys(kind: Any, before: str = "") -> Iterator[str]:
    for field in msgspec.structs.fields(kind):
        if isinstance(field.default, msgspec.Struct):
            yield from keys(type(field.default), f"{before}{field.name}.")
        else:
            yield before + field.name


# --------------------------------------------------------------------------------------------------
# Handshakes


def experiments() -> dict[str, dict[str, str]]:
    """Handshake and name of every configuration in `SETTINGS`."""
    from p2pgan.config.toml import config_from
    from p2pgan.daemon.directory import run_name
    from p2pgan.run.prepare import prepare

    found = {}
    for name, tables in SETTINGS.items():
        tables = {"device": "cpu", **tables}
        experiment = prepare(config_from(tables, at=name), Path("nowhere"))
        found[name] = {"architecture": experiment.architecture, "run_name": run_name(experiment)}
    return found


def write_node_files() -> None:
    """Writes the overlays and images that `NODE_OPTIONS` name into the working directory."""
    ids = ("0", "1", "coordinator")
    nodes = [{"id": id, "address": f"tcp://127.0.0.1:{5550 + n}"} for n, id in enumerate(ids)]
    for name, members, pairs in (
        ("peers.json", nodes[:2], [("0", "1")]),
        ("star.json", nodes, [("0", "coordinator"), ("1", "coordinator")]),
    ):
        edges = [{"source": source, "target": target} for source, target in pairs]
        Path(name).write_text(json.dumps({"nodes": members, "edges": edges}), encoding="utf-8")
    random = np.random.default_rng(0)
    for folder, shape in (("grey32", (32, 32)), ("colour64", (64, 64, 3))):
        for number in range(100):
            path = Path(folder, "ab"[number % 2], f"{number}.png")
            path.parent.mkdir(parents=True, exist_ok=True)
            Image.fromarray(random.integers(256, size=shape, dtype=np.uint8)).save(path)


def node_handshake(given: dict[str, Any]) -> dict[str, str]:
    """Returns the handshake and run name that `p2pgan node start` gets with these options.

    The node is only planned, and meets no other daemon, so it opens no socket.
    """
    from p2pgan.library.node_options import NodeOptions, Role
    from p2pgan.library.node_plan import plan_node
    from p2pgan.library.sources import Sources

    given = {"overlay": "peers.json", **given}
    id, data, assignments = given.pop("id", "0"), given.pop("data", None), given.pop("set", ())
    alone = mock.patch("p2pgan.library._other_sites._overlay_to_meet", return_value=None)
    with tempfile.TemporaryDirectory() as folder, alone:
        own = NodeOptions(id, Role.auto, None, None, None, Path(folder, "run"), False, None, False)
        sources = Sources(given, assignments=assignments)
        plan, experiment = plan_node(sources, own._replace(data=data), None, lambda line: None)
    return {"architecture": experiment.architecture, "run_name": plan.run}


def released() -> dict[str, Any]:
    """Returns the contents of `VERSION.json`. It writes into the working directory."""
    from p2pgan.cli.app import app
    from p2pgan.config.run import RunConfig
    from p2pgan.gan.models import MODELS, model
    from p2pgan.record.schema import KINDS

    write_node_files()
    return {
        "modules": {
            "p2pgan": dir(p2pgan),
            **{module.__name__: defined(module) for module in modules()},
        },
        "signatures": {module.__name__: signatures(module) for module in modules()},
        "options": list(options(typer.main.get_command(app))),
        "keys": sorted(keys(RunConfig)),
        "records": {
            kind.__struct_config__.tag: [field.name for field in msgspec.structs.fields(kind)]
            for kind in KINDS.values()
        },
        "models": {name: model(name).digest() for name in MODELS},
        "settings": SETTINGS,
        "experiments": experiments(),
        "node_options": NODE_OPTIONS,
        "nodes": {name: node_handshake(given) for name, given in NODE_OPTIONS.items()},
    }


# --------------------------------------------------------------------------------------------------
# Views of a run

LOG_VIEWS = ("summary", "exchanges", "traffic", "mixing", "node 0", "tail --last 0")
"""Subcommands of `p2pgan logs` whose text and JSON are recorded."""

DASHBOARD_VIEWS = ("settings", "state", "glance", "matrix", "mix", "nodes/0", "nodes/0/film")
"""The dashboard's routes below `/api/runs/RUN`."""


def invoke(*words: str) -> str:
    """Runs a command of p2pgan in this process, and returns its standard output."""
    from p2pgan.cli.app import app

    result = CliRunner().invoke(app, words, env={"COLUMNS": "100"}, catch_exceptions=False)
    if result.exit_code:
        raise RuntimeError(f"`p2pgan {' '.join(words)}` failed: {result.output}")
    return result.stdout


def views(run: str) -> dict[str, Any]:
    """Returns what each view shows of a run in the working directory, where exports are written.

    A name that ends in `text` has words as its value, and any other has JSON data.
    """
    shown: dict[str, Any] = {}
    for view in LOG_VIEWS:
        name, *rest = view.split()
        shown[f"logs {name} text"] = invoke("logs", name, run, *rest)
        shown[f"logs {name}"] = json.loads(invoke("logs", name, run, *rest, "--json"))
    invoke("logs", "report", run, "--out", "report.html")
    report = _ReportFigures()
    report.feed(Path("report.html").read_text(encoding="utf-8"))
    shown |= {f"report {name} text": " ".join(words) for name, words in report.sections.items()}
    # A thread of its own has no running event loop, which a browser of other tests leaves behind.
    with ThreadPoolExecutor(1) as pool:
        shown |= pool.submit(asyncio.run, _dashboard(run)).result()
    lines = [line for axes in p2pgan.open(run).plot().axes for line in axes.lines]
    shown["plot"] = [line.get_xydata().tolist() for line in lines]
    return shown | _exports(run)


def _exports(run: str) -> dict[str, Any]:
    shown = {}
    for form in ("csv", "chrome-trace", "parquet", "tensorboard"):
        result = invoke("logs", "export", run, "--format", form, "--out", form, "--json")
        shown[f"export {form}"] = json.loads(result)
    for path in sorted(Path("csv").glob("*.csv")):
        with path.open(encoding="utf-8", newline="") as file:
            shown[f"export {path.name}"] = list(csv.DictReader(file))
    invoke("logs", "graph", run, "--out", "graph.json")
    for name, path in (("trace", Path("chrome-trace")), ("graph", Path("graph.json"))):
        shown[f"export {name}"] = json.loads(path.read_text(encoding="utf-8"))
    return shown


async def _dashboard(run: str) -> dict[str, Any]:
    """Calls the dashboard's application directly, without a socket."""
    from p2pgan.dashboard.server import Dashboard, watched

    transport = httpx.ASGITransport(Dashboard(watched([Path(run)])).app("token"))
    routes = {view: f"/api/runs/{run}/{view}" for view in DASHBOARD_VIEWS}
    shown = {}
    async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
        for view, route in {**routes, "overview": "/api/overview"}.items():
            response = await client.get(route, params={"token": "token"})
            shown[f"dashboard {view}"] = response.raise_for_status().json()
    return shown


class _ReportFigures(HTMLParser):
    """Collects the words of a report's tiles, tables and charts, tooltips included, by section.

    Prose and geometry are left out, because they may change while the data stays the same.
    """

    FIGURES = ("dl", "table", "svg")

    def __init__(self) -> None:
        super().__init__()
        self.sections: dict[str, list[str]] = {}
        self._section = ""
        self._depth = 0

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag == "section":
            named = dict(attrs)
            self._section = named.get("aria-labelledby") or named.get("aria-label") or ""
        self._depth += tag in self.FIGURES

    def handle_endtag(self, tag: str) -> None:
        if tag == "section":
            self._section = ""
        self._depth -= tag in self.FIGURES

    def handle_data(self, data: str) -> None:
        if self._section and self._depth:
            self.sections.setdefault(self._section, []).extend(data.split())


# --------------------------------------------------------------------------------------------------
# Stored runs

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
    # The views read an unpacked copy, as the tests do, so that they see the same file times.
    with tarfile.open(fileobj=io.BytesIO(_packed(STORED))) as packed:
        packed.extractall("copy", filter="data")
    with chdir("copy"):
        expected = {"views": views("lockstep"), "resumed": resumed(Path("lockstep"))}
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
        _write_study(small)
        _write_run_with_masks(small)
        _write_group(shared)
    for folder in ("run", "study", "group/run-a"):
        invoke("sample", folder, "--count", "4", "--out", f"{folder}.npy")
    for folder in ("run", "study", "a", "masks", "group"):
        for pattern in ("run.toml", "summary.json", "site.json", "events.jsonl"):
            for path in Path(folder).rglob(pattern):
                _remove_local_paths(path)
        for path in Path(folder).rglob("best.safetensors"):
            path.unlink()
    names = ("images", "run", "run.npy", "study", "study.npy", "a", "masks", "group")
    return _compressed(_packed(names))


def _write_run_with_masks(options: list[str]) -> None:
    """Writes two sites of bright squares, their run and some samples into the folder `masks`."""
    from p2pgan.gan.sites._joint import family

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


def _write_study(options: list[str]) -> None:
    """Runs a study of two sites to its end. Their folders are `a` and `study`."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    invoke("study", "new", "a", "--data", "images/a", "--name", "a", "--address", address, *options)
    ticket = invoke("study", "invite", "a", "b").strip()
    command = [sys.executable, "-m", "p2pgan", "study"]
    joining = ["join", "study", ticket, "--data", "images/b", "--address", "none", "--yes"]
    with subprocess.Popen([*command, "run", "a"]):
        subprocess.run([*command, *joining], check=False)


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
        text, data, sites = compact(released()) + "\n", archive(), site_archive()
    (folder / f"{version}.json").write_text(text, encoding="utf-8")
    (folder / f"{version}.tar.xz").write_bytes(data)
    (folder / f"{version}-sites.tar.xz").write_bytes(sites)


if __name__ == "__main__":
    main(sys.argv[1])
