"""A comparison runs on either clock, and applies each setting as `simulate` does or refuses it."""

import csv
import json
import math

import networkx as nx
import numpy as np
import pytest
import tomli_w
from msgspec import inspect
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.cli.compare import _overlays
from p2pgan.comparison.comparing import Planner
from p2pgan.comparison.curves import read_curve
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import names, plan, recipe
from p2pgan.comparison.grids import GivenAxes, grid_from
from p2pgan.comparison.panels import file_name
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import nested, read_tables, value_of
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.compatibility import idle
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.text.notes import unheard

pytestmark = pytest.mark.usefixtures("unrendered")

SMALL = {"iterations": 40, "score": {"samples": 20, "final_samples": 0}, "progress": False}


def other_values(kind, usual):
    match kind:
        case inspect.Metadata():
            return other_values(kind.type, usual)
        case inspect.UnionType():
            return [value for one in kind.types for value in other_values(one, usual)]
        case inspect.LiteralType():
            return [value for value in kind.values if value != usual]
        case inspect.BoolType():
            return [not usual]
        case inspect.IntType():
            return [usual + 1 if isinstance(usual, int) else 2]
        case inspect.FloatType():
            return [usual / 2 if usual and isinstance(usual, float) else 0.25]
    return []


def changes(kind=None, table=""):
    """Yields each setting that is a number, a switch or a choice, with a value besides its own."""
    for field in (kind or inspect.type_info(RunConfig)).fields:
        key = table + field.encode_name
        if isinstance(field.type, inspect.StructType):
            yield from changes(field.type, f"{key}.")
        elif key not in ("minutes", "nodes"):
            for value in other_values(field.type, value_of(RunConfig(), key))[:1]:
                yield key, value


def planned(tmp_path, settings, *, algorithms=("gossip",), nodes=(4,), vary=None, clock=None):
    sources = Sources({}, arguments=settings)
    base = sources.config()
    grid = grid_from(
        base, sources.given(), None, GivenAxes(algorithms, nodes, 1, vary or {}, clock)
    )
    planner = Planner(sources, ComparisonDirectory(tmp_path / "new"), unheard, None)
    return planner.design(base, grid, None)[1].runs


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
@pytest.mark.slow
def test_a_planned_run_has_the_settings_of_its_simulation(tmp_path, clock):
    refused, applied = set(), set()
    for key, value in changes():
        sources = Sources({"algorithm": "gossip", "nodes": 4}, arguments=nested(key, value))
        try:
            ((_, config),) = planned(tmp_path, nested(key, value), clock=clock)
        except P2PGanError:
            refused.add(key)
            continue
        try:
            alone = choose_settings(Request.of(sources, clock), unheard).config
        except ConfigError:  # a comparison finds conflicts when it prepares its runs
            with pytest.raises(ConfigError):
                p2pgan.compare(algorithms=["gossip"], nodes=4, clock=clock, **nested(key, value))
        else:
            assert config == alone, key
            applied.add(key)
    assert len(applied) > 100
    of_faults = {"virtual.loss", "virtual.crash", "membership.preset"}
    assert of_faults <= (refused if clock == "lockstep" else applied)


@pytest.mark.parametrize("clock", ["lockstep", "virtual", "daemons"])
def test_no_command_drops_a_setting_that_another_clock_applies(clock):
    checked = 0
    for key, value in changes():
        sources = Sources({}, arguments=nested(key, value))
        try:
            config = sources.config()
        except ConfigError:
            continue
        unread = [
            bool(idle(config, one, [key])) for one in (clock, "lockstep", "virtual", "daemons")
        ]
        if unread[0] and not all(unread) and not key.startswith(("daemon.", "engine.")):
            checked += 1
            with pytest.raises(ConfigError, match=key):
                sources.unread(config, clock)
    assert checked


@pytest.mark.parametrize(
    ("command", "setting"),
    [
        ("simulate", "membership.preset=wan"),
        ("compare", "membership.preset=wan"),
        ("up", "virtual.loss=0.3"),
        ("node start --id 0 --insecure", "virtual.loss=0.3"),
    ],
)
def test_a_command_refuses_a_setting_of_another_clock(tmp_path, command, setting):
    words = [
        *command.split(),
        "-n",
        "2",
        "-i",
        "2",
        "--set",
        setting,
        "--out",
        str(tmp_path / "run"),
    ]
    error = CliRunner().invoke(app, words).exception
    assert isinstance(error, ConfigError)
    assert f"cannot apply `{setting.partition('=')[0]}`" in str(error)


@pytest.mark.parametrize(
    "vary",
    [
        {"virtual.loss": [0.0, 0.9]},
        {"membership.preset": ["lan", "wan"]},
        {"fl.fraction": [0.5, 1.0]},
    ],
)
def test_an_axis_that_changes_no_run_is_refused(tmp_path, vary):
    with pytest.raises(ConfigError, match=next(iter(vary)).partition(".")[0]):
        planned(tmp_path, {}, vary=vary)


def test_virtual_time_varies_what_only_a_coordinator_at_its_own_pace_reads(tmp_path):
    vary = {"coordinator.lost_after_s": [5.0, 50.0]}
    runs = planned(tmp_path, {}, algorithms=["fl-gan", "centralised"], vary=vary, clock="virtual")
    found = sorted((cell.algorithm, cell.clock) for cell, _ in runs)
    assert found == [("centralised", "lockstep"), *[("fl-gan", "virtual")] * 2]


def ring_file(path, nodes):
    graph = nx.cycle_graph(nodes)
    nx.set_edge_attributes(graph, 20, "latency_ms")
    files.write(Overlay(path.stem, graph), path)
    return str(path)


def test_families_take_the_size_of_the_files_beside_them_and_files_keep_their_own(tmp_path):
    five, six = (ring_file(tmp_path / f"{nodes}.json", nodes) for nodes in (5, 6))
    for overlays, sizes in (([five, "complete"], [5, 5]), ([five, six], [5, 6])):
        runs = planned(tmp_path, {}, nodes=None, vary={"overlay": overlays}, clock="virtual")
        assert [cell.nodes for cell, _ in runs] == sizes
        assert runs[0].config.virtual.latency_s == "overlay"


@pytest.mark.parametrize(
    ("text", "overlays"),
    [
        ("ring", ["ring"]),
        ("grid:5,8", ["grid:5,8"]),
        ("ring,watts-strogatz:4,0.1,a.gml", ["ring", "watts-strogatz:4,0.1", "a.gml"]),
        ("a,b.json;ring", ["a,b.json", "ring"]),
    ],
)
def test_a_list_of_overlays_is_split_between_overlays(text, overlays):
    assert _overlays(text) == overlays


def test_a_comparison_of_a_newer_version_is_refused(tmp_path):
    (tmp_path / "compare.toml").write_text("format = 99")
    with pytest.raises(RecordError, match="newer version"):
        ComparisonDirectory(tmp_path).read()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*left out")
@pytest.mark.parametrize("cluster", [None, "local"])
def test_each_run_is_the_simulation_with_its_faults(tmp_path, cluster):
    grid = {"algorithms": ["gossip"], "nodes": 3, "vary": {"virtual.loss": [0.0, 0.4]}}
    found = p2pgan.compare(
        **grid, **SMALL, clock="virtual", out=tmp_path / "c", cluster=cluster, engine={"threads": 1}
    )
    alone = p2pgan.simulate(
        nodes=3, clock="virtual", virtual={"loss": 0.4}, engine={"threads": 1}, **SMALL
    )
    calm, lossy = found.scores
    assert calm["virtual.messages_lost"] == 0 < lossy["virtual.messages_lost"]
    assert lossy["scores.fid.mean"] == alone.summary["scores"]["fid"]["mean"]
    assert {"time", "by-virtual.loss"} <= {
        name.partition("-virtual.loss-")[0] for name in found.figures
    }


@pytest.mark.slow
def test_curves_end_at_the_summary_and_the_clock_is_kept(tmp_path):
    out = tmp_path / "c"
    faults = {"speeds": "lognormal:0.5", "latency_s": 0.01}
    found = p2pgan.compare(
        algorithms=["gossip", "fl-gan", "md-gan"],
        nodes=3,
        overlay=["ring", "star"],
        clock="virtual",
        virtual=faults,
        out=out,
        **SMALL,
    )
    assert "overlays" in found.figures
    for run in found.runs.values():
        end = read_curve(run.path / "events.jsonl", 3).points[-1]
        assert math.isclose(end.bytes_per_node, run.summary["traffic"]["bytes_per_node"])
        assert math.isclose(end.fid, run.summary["scores"]["fid"]["mean"])
    logs = {path: path.read_bytes() for path in out.rglob("events.jsonl")}
    assert p2pgan.compare(out=out, progress=False).scores == found.scores
    assert logs == {path: path.read_bytes() for path in out.rglob("events.jsonl")}
    with pytest.raises(P2PGanError, match="clock"):
        p2pgan.compare(out=out, clock="lockstep", progress=False)


def test_settings_that_no_longer_exist_do_not_keep_a_comparison_from_opening(tmp_path):
    cell = {"run": "gossip-n2-s0", "algorithm": "gossip", "nodes": 2, "seed": 0}
    tables = {"base": {"revision": 5}, "cells": [cell | {"defaults": {"gone": 1, "batch_size": 8}}]}
    (tmp_path / "compare.toml").write_text(tomli_w.dumps(tables))
    manifest = ComparisonDirectory(tmp_path).read()
    assert (manifest.base, manifest.cells[0].defaults) == ({}, {"batch_size": 8})
    assert read_tables(tmp_path / "compare.toml") == tables


@pytest.mark.slow
def test_scenarios_are_an_axis_that_can_be_resumed(tmp_path):
    vary = {"virtual.scenario": [[], ["0.1 split 0", "0.3 heal"]]}
    grid = {"algorithms": ["gossip"], "nodes": 3, "clock": "virtual", "vary": vary, "out": tmp_path}
    found = p2pgan.compare(**grid, **SMALL)
    assert [bool(run.events("fault_injected")) for run in found.runs.values()] == [False, True]
    with (tmp_path / "table.csv").open() as file:
        cells = [json.loads(row["virtual.scenario"]) for row in csv.DictReader(file)]
    assert cells == vary["virtual.scenario"]
    assert p2pgan.compare(**grid, **SMALL).scores == found.scores
    assert p2pgan.compare(out=tmp_path, progress=False).scores == found.scores


@pytest.mark.parametrize("source", ["file", "recipe", "variant", "one value"])
def test_a_setting_of_the_other_clock_is_refused_from_any_source(tmp_path, source):
    setting, file = {"membership": {"preset": "wan"}}, tmp_path / "mine.toml"
    grid = {"algorithms": ["mine"], "variants": {"mine": {"algorithm": "gossip", **setting}}}
    tables, arguments = {
        "file": (setting, {"config": file}),
        "recipe": ({**setting, "recipe": {"about": ""}}, {"recipe": file}),
        "variant": ({"recipe": {"about": "", "grid": grid}}, {"recipe": file}),
        "one value": ({}, {"vary": {"membership.preset": ["wan"]}}),
    }[source]
    file.write_text(tomli_w.dumps(tables))
    with pytest.raises(ConfigError, match=r"`membership\.preset`"):
        p2pgan.compare(**arguments, **SMALL, nodes=2)


def test_a_variant_with_its_own_scorer_is_refused(tmp_path):
    variants = {"mine": {"algorithm": "gossip", "score": {"scorer": "random"}}}
    table = {"about": "", "grid": {"algorithms": ["gossip", "mine"], "variants": variants}}
    (tmp_path / "mine.toml").write_text(tomli_w.dumps({"recipe": table}))
    with pytest.raises(ConfigError, match=r"need the same scorer.* at variant `mine`"):
        p2pgan.compare(recipe=tmp_path / "mine.toml", **SMALL, nodes=2)


def test_a_variant_with_a_setting_that_its_algorithm_ignores_is_refused(tmp_path):
    variants = {"half": {"algorithm": "gossip", "fl": {"fraction": 0.5}}}
    table = {"about": "", "grid": {"algorithms": ["gossip", "half"], "variants": variants}}
    (tmp_path / "mine.toml").write_text(tomli_w.dumps({"recipe": table}))
    with pytest.raises(ConfigError, match=r"`fl\.fraction` cannot change .* variant `half`"):
        p2pgan.compare(tmp_path / "mine.toml", **SMALL, nodes=2)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("name", names())
def test_the_built_in_recipes_apply_their_settings(tmp_path, name):
    named = recipe(name)
    planner = Planner(Sources({}), ComparisonDirectory(tmp_path / "new"), unheard, None)
    runs = plan(named.config, named.grid)
    assert runs
    planner._check_effects(named.config, runs, named.grid)


def test_the_time_until_a_restart_is_no_axis_without_crashes(tmp_path):
    vary = {"virtual.restart_s": [1.0, 50.0]}
    with pytest.raises(ConfigError, match=r"only for `virtual\.crash`"):
        planned(tmp_path, {}, vary=vary, clock="virtual")
    assert len(planned(tmp_path, {"virtual": {"crash": 0.01}}, vary=vary, clock="virtual")) == 2


def test_long_scenarios_that_differ_in_any_entry_get_their_own_short_names(tmp_path):
    usual = [f"{second} speed 2 0" for second in range(30)]
    scenarios = [[*usual[:at], f"{at} speed 3 0", *usual[at + 1 :]] for at in (0, 15, 29)]
    runs = planned(tmp_path, {}, vary={"virtual.scenario": scenarios}, clock="virtual")
    made = {cell.run for cell, _ in runs} | {file_name("time", cell.vary) for cell, _ in runs}
    assert len(made) == 6
    assert max(map(len, made)) < 220


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*left out")
def test_the_table_names_runs_that_are_left_out_and_faults_that_came_too_late(tmp_path):
    found = p2pgan.compare(
        algorithms=["gossip", "fl-gan"],
        nodes=2,
        clock="virtual",
        vary={"virtual.loss": [0.0, 0.1]},
        virtual={"scenario": ["0.1 speed 2 0", "9000 stop 1"]},
        out=tmp_path,
        **SMALL,
    )
    for text in (str(found), (tmp_path / "table.md").read_text()):
        assert "`fl-gan` with `virtual.loss=0.1` is left out" in text
        assert "`9000 stop 1` never happened" in text
        assert "`0.1 speed 2 0` never" not in text


def test_a_simulation_tells_of_a_fault_that_came_too_late(caplog):
    virtual = {"train": "none", "scenario": ["0.1 speed 2 0", "9000 stop 1"]}
    p2pgan.simulate(clock="virtual", nodes=2, iterations=40, virtual=virtual, progress=False)
    assert "without `9000 stop 1`" in caplog.text


@pytest.mark.parametrize("setting", ["virtual.loss=0.3", "membership.preset=wan"])
def test_training_refuses_a_setting_of_another_clock(tmp_path, setting):
    images = np.random.default_rng(0).integers(256, size=(2, 40, 8, 8), dtype=np.uint8)
    paths = [str(tmp_path / f"{site}.npy") for site in range(2)]
    for path, own in zip(paths, images, strict=True):
        np.save(path, own)
    words = ["train", *paths, "-i", "2", "--set", setting, "--out", str(tmp_path / "run")]
    error = CliRunner().invoke(app, words).exception
    assert isinstance(error, ConfigError)
    assert setting.partition(".")[0] in str(error)


@pytest.mark.slow
def test_a_varied_default_value_overrides_a_preset(tmp_path):
    virtual, vary = {"preset": "extreme"}, {"virtual.loss": [0, 0.1]}
    axes = {"algorithms": ["gossip"], "nodes": [2], "seeds": [0], "vary": vary}
    p2pgan.compare(clock="virtual", virtual=virtual, out=tmp_path / "out", **axes, **SMALL)
    stored = [read_tables(path)["virtual"] for path in (tmp_path / "out").rglob("run.toml")]
    assert sorted((one["loss"], one["delay_rounds"]) for one in stored) == [(0, 10), (0.1, 10)]
