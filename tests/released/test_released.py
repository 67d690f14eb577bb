"""What a released version offered works in this one, and what it stored opens, whole.

`tools/make_released.py` records both. Version 0.1.0 has no record of parameters, of the defaults of
`node start` or of views, and its simulations cannot resume.
"""

import importlib
import inspect
import json
import math
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import typer
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat, read_settings, tables_of, told_settings
from p2pgan.daemon.directory import run_name
from p2pgan.daemon.up.supervisor import reserve_ports
from p2pgan.gan.models import model
from p2pgan.inspect._stored_outcome import outcome_of
from p2pgan.library.briefing import Forecast
from p2pgan.record.reader import merged
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import KINDS, NodeStopped
from p2pgan.run.prepare import prepare
from p2pgan.run.results.saved import Run
from tests.released.archives import unpack
from tools import make_released

HERE = Path(__file__).parent
VERSIONS = sorted(path.stem for path in HERE.glob("*.json"))
RELEASED: dict[str, Any] = {
    version: json.loads((HERE / f"{version}.json").read_text("utf-8")) for version in VERSIONS
}
LATER = [version for version in VERSIONS if version != "0.1.0"]
REVISIONS = {"0.4.0": 6, "0.5.0": 7, "0.6.0": 8, "0.7.0": 9}
"""The revision with which a node pairs with one of each version. Earlier versions need 5."""


def unpacked(version: str, folder: Path) -> Path:
    unpack(version, folder)
    return folder


@pytest.fixture(scope="module", params=VERSIONS)
def stored(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with runs of a released version."""
    return unpacked(request.param, tmp_path_factory.mktemp("released"))


@pytest.fixture(scope="module", params=LATER)
def later(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The same for a version after 0.1.0. Tests change only copies of these runs."""
    return unpacked(request.param, tmp_path_factory.mktemp("released"))


def expected(folder: Path) -> dict[str, Any]:
    return json.loads((folder / "expected.json").read_text("utf-8"))


def signature(parameters: str) -> inspect.Signature:
    """Parses the output of `make_released.parameters`."""
    Parameter, words = inspect.Parameter, parameters.split(",") if parameters else []
    kind: Any = Parameter.POSITIONAL_ONLY if "/" in words else Parameter.POSITIONAL_OR_KEYWORD
    parsed = []
    for word in words:
        name = word.strip("*=")
        if word == "/":
            kind = Parameter.POSITIONAL_OR_KEYWORD
        elif word.startswith("**"):
            parsed.append(Parameter(name, Parameter.VAR_KEYWORD))
        elif word.startswith("*"):
            parsed += [Parameter(name, Parameter.VAR_POSITIONAL)] if name else []
            kind = Parameter.KEYWORD_ONLY
        else:
            parsed.append(Parameter(name, kind, default=0 if word[-1] == "=" else Parameter.empty))
    return inspect.Signature(parsed)


def accepts_old_calls(old: str, new: str) -> bool:
    """Whether every call that fits the old parameters binds to the same ones among the new."""
    if old == new:
        return True
    before, after = signature(old).parameters.values(), signature(new)
    variadic = {each.kind for each in before} & {
        inspect.Parameter.VAR_POSITIONAL,
        inspect.Parameter.VAR_KEYWORD,
    }
    if not variadic <= {each.kind for each in after.parameters.values()}:
        return False
    named = [each for each in before if each.kind not in variadic]
    for given in (named, [each for each in named if each.default is each.empty]):
        only = [each.name for each in given if each.kind is each.POSITIONAL_ONLY]
        either = [each.name for each in given if each.kind is each.POSITIONAL_OR_KEYWORD]
        for positional in (only, only + either):
            keywords = {each.name: each.name for each in given if each.name not in positional}
            try:
                bound = after.bind(*positional, **keywords).arguments
            except TypeError:
                return False
            if any(bound.get(name) != name for name in positional if name in either):
                return False
    return True


REWORDED = {
    "training is with everybody after": "training has reached all nodes after",
    "did not reach everybody:": "did not reach all nodes:",
    "Training in each node's networks (row), by who made it (column),": (
        "Share of each node's networks (row) that each node (column) has trained,"
    ),
    "That is ": "On average, nodes are ",
    "such steps apart, on average over the looks.": (
        "times as far from their mean as a round moves them."
    ),
    "such steps from their mean.": "times as far from their mean as a round moves them.",
    "an even share:": "an even share",
}
"""Phrases of released views, and today's words for them. No figure is among them."""


def reworded(text: str) -> str:
    for before, after in REWORDED.items():
        text = text.replace(before, after)
    return text


def changes(old: Any, new: Any, at: str, tolerance: float = 1e-6) -> Iterator[str]:
    """Yields the old values that are gone or different. Tables may have new fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in new:
                yield from changes(value, new[key], f"{at}/{key}", tolerance)
            else:
                yield f"{at}/{key} is missing"
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, (before, after) in enumerate(zip(old, new, strict=True)):
            yield from changes(before, after, f"{at}/{index}", tolerance)
    elif isinstance(old, float) and isinstance(new, float):
        is_close = math.isclose(old, new, rel_tol=tolerance, abs_tol=tolerance)
        if not is_close and not (math.isnan(old) and math.isnan(new)):
            yield f"{at} was {old} and is {new}"
    elif at.endswith(" text") and isinstance(new, str):
        words = iter(new.split())  # the old words stay in order, and new ones may come between
        if lost := next((word for word in reworded(old).split() if word not in words), None):
            yield f"{at} has lost `{lost}`:\n{old}\nis now\n{new}"
    elif old != new:
        yield f"{at} was {old!r} and is {new!r}"


@pytest.mark.filterwarnings("ignore:.* is in .* now:DeprecationWarning")
@pytest.mark.parametrize("version", VERSIONS)
def test_modules_are_found_with_all_their_names(version: str) -> None:
    missing = []
    for name, public in RELEASED[version]["modules"].items():
        module = importlib.import_module(name)
        missing += [f"{name}.{each}" for each in public if not hasattr(module, each)]
    assert missing == []


@pytest.mark.always
@pytest.mark.filterwarnings("ignore:.* is in .* now:DeprecationWarning")
@pytest.mark.parametrize("version", LATER)
def test_functions_classes_and_methods_accept_the_old_calls(version: str) -> None:
    broken = []
    for module, recorded in RELEASED[version]["signatures"].items():
        for path, old in recorded.items():
            name, _, member = path.partition(".")
            value = getattr(importlib.import_module(module), name, None)
            if value is None or (member and not hasattr(value, member)):
                broken.append(f"{module}.{path} is missing")
            elif old is not None:
                new = (
                    make_released.member_parameters(value, member)
                    if member
                    else make_released.parameters(value)
                )
                if new is None or not accepts_old_calls(old, new):
                    broken.append(f"{module}.{path} took ({old}) and takes ({new})")
    assert broken == []


@pytest.mark.parametrize(
    ("old", "new", "is_compatible"),
    [
        ("a,b=", "a,b=,c=,*,d=", True),
        ("a,*,b,c=", "a,c=,b=", True),
        ("a,/", "b", True),
        ("*,a=", "**rest", True),
        ("a,b", "b,a", False),
        ("a,b=", "a,c=", False),
        ("a,b=", "a,b", False),
        ("a,b=", "a,*,b=", False),
        ("a,b=", "a,c=,b=", False),
        ("a", "a,*,b", False),
        ("a", "a,/", False),
        ("a,**rest", "a", False),
    ],
)
def test_only_compatible_parameters_pass(old: str, new: str, is_compatible: bool) -> None:
    assert accepts_old_calls(old, new) == is_compatible


@pytest.mark.sampled
@pytest.mark.parametrize("version", VERSIONS)
def test_commands_keys_and_records_are_all_there(version: str) -> None:
    released = RELEASED[version]
    options = set(make_released.options(typer.main.get_command(app)))
    assert set(released["options"]) <= options
    keys = set(make_released.keys(RunConfig))
    assert set(released["keys"]) <= keys
    fields = {tag: set(kind.__struct_fields__) for tag, kind in KINDS.items()}
    assert {tag for tag, old in released["records"].items() if set(old) - fields[tag]} == set()


@pytest.mark.always
@pytest.mark.parametrize("version", VERSIONS)
def test_networks_and_handshakes_are_the_same(version: str) -> None:
    released = RELEASED[version]
    digests = {name: model(name).digest() for name in released["models"]}
    assert digests == released["models"]
    for name, tables in released["settings"].items():
        experiment = prepare(config_from({"device": "cpu", **tables}, at=name), Path("nowhere"))
        found = {"architecture": experiment.architecture, "run_name": run_name(experiment)}
        assert found == released["experiments"][name], name


@pytest.fixture
def node_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    # Timing the training for the forecast takes long, and has no part in the handshake.
    monkeypatch.setattr(Forecast, "of", lambda experiment, **_: Forecast(experiment, 1.0))
    make_released.write_node_files()


@pytest.mark.slow
@pytest.mark.usefixtures("node_files")
@pytest.mark.parametrize("version", LATER)
def test_a_new_node_pairs_with_an_old_one_of_the_same_options(version: str) -> None:
    """`--set revision` gives it the defaults of the old node."""
    revision = f"revision={REVISIONS.get(version, 5)}"
    nodes = {
        name: make_released.node_handshake(given | {"set": [*given.get("set", ()), revision]})
        for name, given in RELEASED[version]["node_options"].items()
    }
    assert nodes == RELEASED[version]["nodes"]


@pytest.mark.slow
@pytest.mark.usefixtures("node_files")
def test_a_new_node_that_trains_as_an_old_one_pairs_with_it_at_any_revision() -> None:
    unconditional = {"set": ["train.conditional=false", "exchange.draw=auto", "final=none"]}
    assert make_released.node_handshake(unconditional) == RELEASED["0.3.0"]["nodes"]["gossip"]


@pytest.mark.always
def test_settings_and_networks_of_stored_runs_open(stored: Path) -> None:
    assert read_settings(stored / "mine.toml")["train"] == {"loss": "hinge"}
    for name in ("lockstep", "daemons"):
        run = Run.open(stored / name)
        assert run.saved_nodes == ["0", "1"]
        assert run.images("1", 3, 0).shape == (3, 1, 8, 8)


@pytest.mark.slow
def test_a_stored_virtual_run_plays_again(stored: Path, tmp_path: Path) -> None:
    asked = ["simulate", "--replay", str(stored / "virtual"), "--out", str(tmp_path / "again")]
    result = CliRunner().invoke(app, [*asked, "--no-pictures"])
    assert result.exit_code == 0, result.output
    assert "the same as" in result.output


@pytest.mark.slow
def test_the_best_checkpoints_of_a_stored_run_open(later: Path) -> None:
    best = p2pgan.open(later / "lockstep").at_checkpoint("best")
    assert best.nodes == ["0", "1"]
    assert best.sample(3, node="1").shape == (3, 1, 8, 8)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["lockstep", "virtual"])
def test_a_stored_simulation_resumes_with_its_own_settings(
    later: Path, tmp_path: Path, name: str
) -> None:
    run = shutil.copytree(later / name, tmp_path / name)
    settings = read_settings(run / "run.toml") | {"iterations": make_released.RESUMED_ITERATIONS}
    last = make_released.resumed(run)
    assert list(changes(settings, read_settings(run / "run.toml"), "run.toml")) == []
    assert {node["iterations"] for node in last.values()} == {make_released.RESUMED_ITERATIONS}
    if name == "lockstep":  # virtual time trains from the start, which amplifies rounding
        assert list(changes(expected(later)["resumed"], last, "nodes", tolerance=1e-3)) == []


@pytest.mark.slow
def test_views_of_a_stored_run_keep_their_values(
    later: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(later / "lockstep", tmp_path / "lockstep")
    monkeypatch.chdir(tmp_path)
    changed = changes(expected(later)["views"], make_released.views("lockstep"), "views")
    # This run ends far from real images, which the released verdict did not judge.
    verdict = tuple(
        f"views/dashboard glance/{name} " for name in ("trend", "verdict", "tone", "warnings")
    )
    assert [line for line in changed if not line.startswith(verdict)] == []


def test_a_view_may_gain_fields_and_words_but_lose_none() -> None:
    old = {"rows": [{"fid": 2.0}], "a text": "FID 2.0"}
    assert not list(changes(old, {"rows": [{"fid": 2.0, "ms": 1}], "a text": "FID is 2.0"}, ""))
    for change in ({"rows": [{"fid": 2.1}]}, {"rows": [{}]}, {"rows": []}, {"a text": "FID 2.1"}):
        assert len(list(changes(old, old | change, ""))) == 1


@pytest.mark.slow
def test_a_stored_daemon_goes_on(stored: Path) -> None:
    """Its settings, log, keys and checkpoint are those of the old version."""
    run = stored / "daemons"
    overlay = run / "overlay.json"  # somebody else may have the ports of that day
    held, ports = reserve_ports(2)
    fresh = iter(ports)
    overlay.write_text(
        re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda _: str(next(fresh)), overlay.read_text())
    )
    for reserved in held:
        reserved.close()
    result = CliRunner().invoke(app, ["up", "--resume", str(run), "--no-pictures"])
    assert result.exit_code == 0, result.output
    log = merged(RunDirectory(run).event_files())
    stops = [record.body for record in log if isinstance(record.body, NodeStopped)]
    assert len(stops) == 4  # of both starts
    assert max(stop.iterations for stop in stops) == Run.open(run).config.iterations


def test_the_outcome_of_a_stored_run_is_assessed_from_what_it_has(stored):
    runs = [RunDirectory(path.parent) for path in stored.rglob("run.toml")]
    outcomes = {
        str(run.path.relative_to(stored)): outcome_of(run) for run in runs if run.event_files()
    }
    states = {name: outcome.state for name, outcome in outcomes.items()}
    assert "finished" in states.values()
    assert {*states.values()} <= {"finished", "interrupted"}, outcomes


def test_a_released_newcomer_knows_every_key_that_it_takes_over():
    told = flat(tables_of(told_settings(RunConfig(revision=7)), "charter"))
    passed_over = ("daemon.", "engine.", "samples.", "score.")
    assert {key for key in told if not key.startswith(passed_over)} <= {*RELEASED["0.1.0"]["keys"]}
