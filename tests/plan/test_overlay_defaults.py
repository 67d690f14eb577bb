"""New runs in virtual time use the links and machines that their overlay file describes."""

import math
import random

import networkx as nx
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import OverlayError
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import link_values
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.sim.virtual.run import physics_of, prepared, simulate


def written(graph, path):
    files.write(Overlay("net", graph), path)
    return str(path)


def settings(overlay, *typed, file=None):
    said = []
    sources = Sources({"overlay": overlay}, file, typed)
    return choose_settings(Request.of(sources, "virtual"), said.append).config, "\n".join(said)


@pytest.fixture
def measured(tmp_path):
    graph = nx.complete_graph("abcd")
    graph.edges["a", "b"].update(loss="1")
    graph.edges["c", "d"].update(latency_ms=50, bandwidth_mbps=1)
    nx.set_node_attributes(graph, {"a": 0.1, "b": 0.1, "c": "0.5"}, "iteration_s")
    return written(graph, tmp_path / "net.json")


@pytest.mark.parametrize("seed", range(12))
def test_any_stated_properties_are_simulated(seed, tmp_path):
    rng, graph = random.Random(seed), nx.cycle_graph("abcde")
    for edge in graph.edges.values():
        stated = {"latency_ms": rng.uniform(1, 90), "bandwidth_mbps": rng.uniform(1, 9), "loss": 1}
        edge.update(rng.sample([*stated.items()], rng.randrange(3)))
    times = {node: rng.uniform(0.1, 2) for node in rng.sample("abcde", rng.randrange(5))}
    nx.set_node_attributes(graph, times, "iteration_s")
    path = written(graph, tmp_path / f"net.{rng.choice(['json', 'graphml', 'gexf'])}")
    plan = prepared(settings(path, "virtual.train=none")[0], tmp_path)
    physics = physics_of(plan, plan.overlay)
    assert {node: physics.iteration_s[node] for node in times} == pytest.approx(times)
    for sender, receiver, edge in graph.to_directed().edges(data=True):
        took_s = edge.get("latency_ms", 0) / 1000 + 8 / edge.get("bandwidth_mbps", math.inf)
        arrivals = physics.links.passage(sender, receiver, 1_000_000, 0.0, vector=None)
        assert [one.at_s for one in arrivals] == pytest.approx([] if "loss" in edge else [took_s])


def test_a_run_with_a_dead_link_ends(measured, tmp_path):
    config, _ = settings(measured, "virtual.train=none", "exchange.draw=pairs", "iterations=100")
    assert simulate(config, tmp_path, tmp_path / "run").summary["virtual"]["duration_s"] >= 50


def test_settings_win_even_at_their_plain_values(measured):
    plain = ("latency_s='0'", "bandwidth_mbps=unlimited", "loss=0", "iteration_s=0.01")
    assert settings(measured, *(f"virtual.{one}" for one in plain))[0].virtual == VirtualConfig()
    assert settings(measured, "virtual.preset=extreme")[0].virtual.loss != "overlay"


def test_a_loss_may_be_a_number_in_text():
    assert Sources({}, environment={"P2PGAN_VIRTUAL__LOSS": "0.5"}).config().virtual.loss == 0.5


def test_stored_settings_change_only_with_a_new_overlay(measured, tmp_path):
    stored = tmp_path / "run.toml"
    stored.write_text(to_toml(RunConfig(overlay=measured), run={"name": "old"}))
    assert settings(None, file=stored)[0].virtual == VirtualConfig()
    assert settings(measured, file=stored)[0].virtual.speeds == "overlay"


def test_a_run_says_what_it_leaves_out(measured):
    config, said = settings(measured, "algorithm=fl-gan")
    assert config.virtual.loss == 0
    assert "`virtual.latency_s`, `virtual.loss`" in said


@pytest.mark.parametrize("loss", [5, -0.1, "high", True])
def test_a_bad_value_names_its_edge(loss, tmp_path):
    with pytest.raises(OverlayError, match=r"from 0 to 1 as `loss`.* edge `a` - `b`"):
        settings(written(nx.Graph([("a", "b", {"loss": loss})]), tmp_path / "net.json"))


def test_a_run_says_that_one_time_replaces_the_measured_ones(measured):
    assert "virtual.speeds=overlay" in settings(measured, "virtual.iteration_s=2")[1]
    assert (
        "replaces" not in settings(measured, "virtual.iteration_s=2", "virtual.speeds=overlay")[1]
    )


@pytest.mark.parametrize("text", ["1,000", "high", "-1"])
@pytest.mark.parametrize("name", ["loss", "iteration_s"])
def test_odd_text_is_refused_only_where_it_is_used(name, text, tmp_path):
    graph = nx.Graph([("a", "b", {name: text})])
    graph.nodes["a"][name] = text
    path = written(graph, tmp_path / "net.json")
    read = files.read(path).graph
    assert read.nodes["a"][name] == read["a"]["b"][name] == text
    settings(path, f"virtual.{name}=0.5")
    with pytest.raises(OverlayError, match=name):
        settings(path)


@pytest.mark.parametrize("is_measured", [False, True])
def test_a_run_in_virtual_time_keeps_its_tuned_defaults(measured, is_measured):
    sources = Sources({"overlay": measured if is_measured else "ring"})
    config = choose_settings(Request.of(sources, "virtual"), print).config
    tuned = choose_settings(Request.of(sources, "lockstep"), print).config
    assert config.train == tuned.train != RunConfig().train
    assert (config.virtual.loss == "overlay") == is_measured


@pytest.mark.parametrize(
    ("column", "cell", "name", "value"),
    [
        ("rtt_ms", 80, "latency_s", 0.04),
        ("lat_ms", 80, "latency_s", 0.08),
        ("bandwidth_MBps", 2, "bandwidth_mbps", 16),
        ("Avg. RTT (ms)", 80, "latency_s", 0.04),
        ("ping_s", 1, "latency_s", 0.5),
        ("delay_us", 500, "latency_s", 0.0005),
        ("bandwidth_kbps", 512, "bandwidth_mbps", 0.512),
        ("Throughput [Gbit/s]", 2, "bandwidth_mbps", 2000),
        ("Loss (%)", 0.5, "loss", 0.005),
        ("packet_loss", 0.5, "loss", 0.5),
    ],
)
@pytest.mark.sampled
def test_usual_names_of_columns_are_read_in_their_units(column, cell, name, value, tmp_path):
    path = tmp_path / "links.csv"
    path.write_text(f"source,target,{column}\na,b,{cell}\nb,c,{cell}\n")
    config, said = settings(str(path))
    assert (getattr(config.virtual, name), said) == ("overlay", "")
    assert link_values(files.read(path), name)["b", "a"] == pytest.approx(value)


@pytest.mark.parametrize(
    ("columns", "ignored"),
    [
        ("latency,rtt_ms", "`latency`"),
        ("rtt_ms,jitter_ms", "`jitter_ms`"),
        ("distance_km,weight", "`distance_km`"),
        ("distance_km,rtt_ms", ""),
    ],
)
def test_columns_that_may_describe_links_but_are_not_read_are_named(columns, ignored, tmp_path):
    path = tmp_path / "links.csv"
    path.write_text(f"source,target,{columns}\na,b,20,3\nb,c,30,4\n")
    said = settings(str(path))[1]
    assert f"ignore the overlay's {ignored};" in said if ignored else not said


@pytest.mark.parametrize("column", ["latency", "Delay", "RTT", "bandwidth", "capacity"])
def test_a_property_without_a_unit_is_asked_for(column, tmp_path):
    path = tmp_path / "links.csv"
    path.write_text(f"source,target,{column}\na,b,20\nb,c,30\n")
    with pytest.raises(OverlayError, match="has no unit"):
        settings(str(path))
    config, _ = settings(str(path), "virtual.latency_s=0.5", "virtual.bandwidth_mbps=10")
    assert float(config.virtual.latency_s) == 0.5


@pytest.mark.parametrize(
    ("key", "text", "name", "value"),
    [
        ("delay", "10ms", "latency_s", 0.01),
        ("RTT", "0.5 s", "latency_s", 0.25),
        ("bw", "2 Gbit/s", "bandwidth_mbps", 2000),
        ("bandwidth", "1MB/s", "bandwidth_mbps", 8),
        ("loss", "5%", "loss", 0.05),
    ],
)
def test_a_value_may_carry_its_unit(key, text, name, value, tmp_path):
    graph = nx.MultiGraph([("a", "b"), ("b", "c"), ("b", "c")])
    nx.set_edge_attributes(graph, text, key)
    nx.write_graphml(graph, tmp_path / "parallel.graphml")
    nx.write_graphml(nx.Graph(graph), tmp_path / "simple.graphml")
    for file, links in (("simple.graphml", 1), ("parallel.graphml", 2)):
        config, said = settings(str(tmp_path / file))
        assert (getattr(config.virtual, name), said) == ("overlay", "")
        expected = value * links if name == "bandwidth_mbps" else value
        assert link_values(files.read(tmp_path / file), name)["b", "c"] == pytest.approx(expected)


@pytest.mark.parametrize("other", ["3 ticks", "3ms"])
def test_a_value_in_an_unknown_unit_is_refused(other, tmp_path):
    graph = nx.Graph([("a", "b", {"delay": "10 ticks"}), ("b", "c", {"delay": other})])
    with pytest.raises(OverlayError, match="has no unit"):
        settings(written(graph, tmp_path / "net.json"))
