"""Every way to start a run gets its settings from one resolver, and `config` shows them."""

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.comparison.comparing import Planner
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import Grid
from p2pgan.comparison.play import WAYS
from p2pgan.config.toml import flat, read_settings, to_tables, to_toml
from p2pgan.daemon import joining
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.daemon.up.processes import NodeProcesses
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan import compatibility, prepare
from p2pgan.protocol.links.charter import Charter
from p2pgan.request.planning import Daemon, Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.types import Role
from tests.ports import free_addresses
from tests.sites import write_shaded

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("pretrained", "no_forecasts"),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]

FOLDERS = {"gray": 1, "color": 3, "labeled": 1}
"""The channels of each kind of folder."""

NEED_A_PLAIN_MODEL = {"gossip-swap", "gossip-feedback", "gossip-samples"}

QUICK = {"scorer": "random", "times": 1, "samples": 8, "final_samples": 0}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("ways")
    for site, shade in (("north", "dark"), ("south", "light")):
        write_shaded(root / "gray" / site, shade)
        write_shaded(root / "color" / site, shade, mode="RGB")
        for name in ("both", site):
            write_shaded(root / "labeled" / site / name, shade, count=30)
    return {kind: [root / kind / "north", root / kind / "south"] for kind in FOLDERS}


def assert_fits(name, kind):
    channels, side, _ = model(name).image_shape
    assert channels == FOLDERS[kind]
    assert 24 <= side <= 32


@pytest.mark.parametrize("kind", FOLDERS)
@pytest.mark.parametrize("algorithm", [None, *ALGORITHMS])
@pytest.mark.parametrize("way", ["all nodes", "daemon"])
@pytest.mark.thinned
def test_the_model_fits_the_images(sites, way, algorithm, kind):
    sources = Sources({"algorithm": algorithm})
    if way == "all nodes":
        request = Request.of(sources.with_sites(sites[kind]), "lockstep")
    else:
        sources = Sources({"algorithm": algorithm, "data": str(sites[kind][0]), "nodes": 2})
        request = replace(Request.of(sources, "daemons"), daemon=Daemon("0"))
    if algorithm in NEED_A_PLAIN_MODEL:
        with pytest.raises(ConfigError, match="`--model res-"):
            choose_settings(request, print)
        return
    result = choose_settings(request, print)
    assert_fits(result.config.model, kind)
    assert result.reasons.keys() == result.values.keys()
    compatibility.check(result.config, None)


@pytest.mark.parametrize("kind", FOLDERS)
def test_each_run_of_a_comparison_gets_the_settings_of_a_simulation(sites, tmp_path, kind):
    sources = Sources({}).with_sites(sites[kind])
    planner = Planner(sources, ComparisonDirectory(tmp_path), print, None)
    names = [name for name in ALGORITHMS if name not in NEED_A_PLAIN_MODEL]
    grid = Grid(algorithms=("default", *names) if kind == "labeled" else WAYS, nodes=(2,))
    runs = planner.design(sources.config(), grid, None)[1].runs
    assert {cell.algorithm for cell, _ in runs} >= {*grid.algorithms} - {"default"}
    (default,) = (run for run in runs if run.cell.is_default)
    for name, config in [(None, default.config), *((c.algorithm, config) for c, config in runs)]:
        alone = Sources({"algorithm": name, "nodes": config.nodes}).with_sites(sites[kind])
        assert config == choose_settings(Request.of(alone, "lockstep"), print).config
        assert_fits(config.model, kind)


def shown_by_config(*words):
    answer = CliRunner().invoke(app, ["config", "--json", *map(str, words)])
    assert answer.exit_code == 0, answer.output
    return {one["key"]: one["value"] for one in json.loads(answer.stdout)}


def assignments(settings):
    return [word for key, value in flat(settings).items() for word in ("--set", f"{key}={value}")]


def data_options(paths):
    return [word for path in paths for word in ("--data", str(path))]


def by_simulate(paths, settings, out):
    p2pgan.simulate(data=paths, out=out, progress=False, **settings)
    return out, data_options(paths), {"dataset"}


def by_train(paths, settings, out):
    p2pgan.train(*paths, out=out, progress=False, **settings)
    return out, ["--for", "train", *data_options(paths)], set()


def by_compare(paths, settings, out):
    named = ["--algorithms", settings.get("algorithm", "default"), "--out", str(out)]
    others = {key: value for key, value in settings.items() if key != "algorithm"}
    with patch("p2pgan.cli.compare._show"):
        done("compare", *data_options(paths), *named, *assignments(others))
    (run,) = (out / "runs").iterdir()
    return run, ["--for", "compare", *data_options(paths)], set()


def by_up(paths, settings, out):
    """Stops where the daemons would start, after the run directory has been written."""
    with patch.object(NodeProcesses, "start", side_effect=KeyboardInterrupt):
        words = ["up", *data_options(paths), *assignments(settings), "--out", str(out)]
        assert CliRunner().invoke(app, words).exit_code == 130
    return out, ["--for", "up", *data_options(paths)], set()


def by_node_start(paths, settings, out):
    out.mkdir()
    folders = dict(zip("ab", map(str, paths), strict=True))
    if ALGORITHMS[settings.get("algorithm", "gossip")].has_coordinator:
        folders["coordinator"] = None
    overlay = write_overlay(out / "overlay.json", [*folders])

    def start(node):
        own = {} if folders[node] else {"dataset": "own"}
        return planned(out, overlay, node, folders[node], **settings, **own)

    with ThreadPoolExecutor(3) as pool:
        [*pool.map(start, folders)]
    return out / "a", ["--for", "node", *data_options(paths), "--set", f"overlay={overlay}"], set()


def done(*words):
    answer = CliRunner().invoke(app, words)
    assert answer.exit_code == 0, (answer.output, answer.exception)


STORED = {
    by_simulate: [("gray", "fl-gan"), ("labeled", None)],
    by_train: [("color", None)],
    by_compare: [("gray", "standalone"), ("labeled", None)],
    by_up: [("labeled", "gossip-ind")],
    by_node_start: [("color", "md-gan"), ("labeled", None)],
}
"""Each way starts a run, and returns its folder, the options of `config`, and keys to pass over."""


@pytest.mark.parametrize(
    ("way", "kind", "algorithm"), [(way, *case) for way in STORED for case in STORED[way]]
)
def test_config_shows_what_a_run_stores(sites, tmp_path, way, kind, algorithm):
    settings = {"iterations": 2, "score": QUICK} | ({"algorithm": algorithm} if algorithm else {})
    run, words, passed_over = way(sites[kind], settings, tmp_path / "run")
    stored = json.loads(json.dumps(flat(read_settings(run / "run.toml"))))
    shown = shown_by_config(*words, *assignments(settings))
    assert_fits(stored["model"], kind)
    differing = {key for key, value in shown.items() if value != stored.get(key)}
    assert {key: (shown[key], stored.get(key)) for key in differing - passed_over} == {}


def test_train_prepares_its_run_once(sites, tmp_path, monkeypatch):
    calls, real = [], prepare.basis_of
    monkeypatch.setattr(prepare, "basis_of", lambda *a, **k: calls.append(1) or real(*a, **k))
    p2pgan.train(*sites["color"], iterations=2, score=QUICK, out=tmp_path / "run", progress=False)
    assert len(calls) == 1


def write_overlay(path, nodes):
    listed = [{"id": node, "address": at} for node, at in free_addresses(nodes).items()]
    edges = [{"source": nodes[0], "target": other} for other in nodes[1:]]
    path.write_text(json.dumps({"nodes": listed, "edges": edges}))
    return str(path)


def planned(tmp_path, overlay, node, data, **options):
    wish = NodeOptions(node, Role.auto, *[None] * 3, tmp_path / node, False, None, False, data)
    sources = Sources({"overlay": overlay, "iterations": 2, "score": QUICK, **options})
    return plan_node(sources, wish, None, lambda line: None)


def test_daemons_with_unlike_folders_get_the_settings_of_a_simulation(sites, tmp_path):
    large = tmp_path / "east"
    for name in ("both", "east"):
        write_shaded(large / name, "dark", count=100, side=32, mode="RGB")
    folders = {"a": sites["labeled"][0], "b": sites["labeled"][1], "c": large}
    overlay = write_overlay(tmp_path / "three.json", "abc")
    with ThreadPoolExecutor(3) as pool:
        nodes = [*pool.map(lambda n: planned(tmp_path, overlay, n, str(folders[n])), folders)]
    assert len({(plan.run, experiment.architecture) for plan, experiment in nodes}) == 1
    given = {"iterations": 2, "overlay": "star", "score": QUICK}
    sources = Sources(given).with_sites([*folders.values()])
    simulated = prepare.prepare_all(
        choose_settings(Request.of(sources, "lockstep"), print).config, tmp_path
    )
    assert simulated.config.classes == ("both", "east", "north", "south")
    assert simulated.model.image_shape == (3, 32, 32)
    wanted, own = (
        flat(to_tables(simulated.config)),
        ("dataset", "overlay", "samples.", "daemon.", "site."),
    )
    for plan, _ in nodes:
        found = flat(to_tables(plan.config))
        assert not [key for key in wanted if wanted[key] != found[key] and not key.startswith(own)]


def test_a_coordinator_without_images_learns_the_model_from_its_workers(sites, tmp_path):
    folders = {"coordinator": None, "a": str(sites["labeled"][0]), "b": str(sites["labeled"][1])}
    overlay, options = write_overlay(tmp_path / "hub.json", [*folders]), {"algorithm": "fl-gan"}
    with ThreadPoolExecutor(3) as pool:
        nodes = [
            *pool.map(
                lambda n: planned(tmp_path, overlay, n, folders[n], dataset="own", **options),
                folders,
            )
        ]
    assert len({(plan.run, experiment.architecture) for plan, experiment in nodes}) == 1
    assert nodes[0][1].model.image_shape == (1, 24, 24)
    assert nodes[0][0].config.classes == ("both", "north", "south")


def write_strips(folder, **sizes):
    """Writes each site's 12-bit images, given their number, height and width."""
    for site, size in sizes.items():
        np.save(folder / site, np.random.default_rng(size).integers(4000, size=size, dtype="u2"))
    return {site: str(folder / f"{site}.npy") for site in sizes}


def test_a_coordinator_and_workers_with_a_named_model_agree_on_the_form(tmp_path):
    folders = {"coordinator": None} | write_strips(tmp_path, a=(40, 8, 20), b=(20, 12, 9))
    overlay = write_overlay(tmp_path / "hub.json", [*folders])
    options = {"algorithm": "fl-gan", "dataset": "own", "model": "joint-8-gray"}
    options["train"] = {"conditional": False}
    with ThreadPoolExecutor(3) as pool:
        nodes = [*pool.map(lambda n: planned(tmp_path, overlay, n, folders[n], **options), folders)]
    for plan, experiment in nodes:
        assert (plan.config.site.aspect, plan.config.site.units) == ("5:2", "0..4095")
        assert "5:2" in experiment.images_told


def test_a_late_daemon_with_a_new_class_names_the_option_that_settles_it(sites, tmp_path):
    overlay, (north, south) = write_overlay(tmp_path / "two.json", "ab"), sites["labeled"]
    common = {"overlay": overlay, "score": QUICK, "progress": False, "model": "joint-24-gray"}
    with p2pgan.Node("a", data=north, out=tmp_path / "a", daemon={"wait_s": 0}, **common) as first:
        first.pause()
        with pytest.raises(ConfigError, match="classes=both,north,south"):
            p2pgan.Node("b", data=south, out=tmp_path / "b", **common).start()


def test_the_score_gate_keeps_the_best_model(sites, tmp_path):
    gated = {"robust": {"score_gate": 1}, "iterations": 2, "exchange_every": 1, "score": QUICK}
    by_simulate(sites["gray"], gated, tmp_path / "run")
    stored = read_settings(tmp_path / "run" / "run.toml")
    assert (stored["model"], stored["algorithm"]) == ("joint-24-gray", "gossip-sites")


def test_a_node_that_joins_gets_the_defaults_of_the_run(sites, tmp_path, monkeypatch):
    overlay, (north, south) = write_overlay(tmp_path / "two.json", "ab"), sites["labeled"]
    first, running = planned(tmp_path, overlay, "a", str(north), daemon={"wait_s": 0})
    assert (running.model.kind.is_joint, first.config.final) == (True, "average")
    told = {"config": to_toml(first.config), "overlay": first.overlay_file.read_text()}
    monkeypatch.setattr(joining, "ask", lambda *_, **__: Charter(run=first.run, members=(), **told))

    def joined(node, data):
        places = ("tcp://127.0.0.1:*", None, None, tmp_path / node)
        wish = NodeOptions(node, Role.auto, *places, False, None, False, str(data))
        return plan_node(Sources({}), wish, "tcp://127.0.0.1:1", lambda line: None)[1]

    assert joined("c", north).architecture == running.architecture
    with pytest.raises(P2PGanError, match=r"start all nodes again.*classes=both,north,south"):
        joined("d", south)
