"""Whose generator is taken when nobody names a node."""

from dataclasses import replace

import networkx as nx
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml, with_settings
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.record.schema import Scores
from p2pgan.results.best_node import taken
from p2pgan.results.saved import Run
from tests.cli.saved_runs import initial


def run_of(path, saved):
    """A run of three nodes, with a file where networks of some would be."""
    path.joinpath("run.toml").write_text(to_toml(RunConfig(model="mlp-digits", dataset="digits")))
    files.write(Overlay("trial", nx.path_graph(3)), path / "overlay.json")
    for node in saved:
        folder = path / "nodes" / node
        folder.mkdir(parents=True)
        folder.joinpath("checkpoint.safetensors").touch()
    return Run.open(path)


def scored(node, iterations, fid):
    return node, Scores(round=iterations, iterations=iterations, fid=fid, ms=fid, samples=500)


def test_the_lowest_of_the_latest_scores(tmp_path, write):
    first = [scored("0", 1, 3.0), scored("1", 1, 90.0), scored("2", 1, 5.0)]
    write(tmp_path / "events.jsonl", [*first, scored("0", 2, 80.0), scored("1", 2, 70.0)])
    best = taken(run_of(tmp_path, "01"), None)
    assert str(best) == "node 1, the best of 2 (FID 70 on 500 images by `digits`)"
    named = taken(Run.open(tmp_path), "0")
    assert str(named) == "node 0 (FID 80 on 500 images by `digits`)"


def test_who_has_diverged_is_not_taken(tmp_path, write):
    write(tmp_path / "events.jsonl", [scored("0", 1, None), scored("1", 1, 90.0)])
    run = run_of(tmp_path, "01")
    assert taken(run, None).node == "1"


def test_nobody_is_the_best(tmp_path, write):
    run = run_of(tmp_path, "01")
    with pytest.raises(RecordError, match="`--node`"):
        taken(run, None)
    write(tmp_path / "events.jsonl", [scored("0", 1, None), scored("1", 1, None)])
    with pytest.raises(CheckpointError, match="diverged"):
        taken(run, None)


def test_one_alone_needs_no_scores(tmp_path):
    assert str(taken(run_of(tmp_path, "2"), None)) == "node 2"


def test_everybody_s_images_decide_where_all_know_them(tmp_path, write):
    def both(own, of_all):
        return Scores(
            round=1,
            iterations=1,
            fid=own,
            ms=1,
            samples=500,
            fid_all=of_all,
            nodes_all=3,
            images_all=900,
        )

    write(tmp_path / "events.jsonl", [("0", both(10, 90)), ("1", both(50, 20))])
    best = taken(run_of(tmp_path, "01"), None)
    assert str(best).startswith("node 1, the best of 2 (FID 50, FID (all) 20 on")


def keep(run, node, iterations):
    vectors = {"G": initial(run.config)}
    networks = Checkpoint(vectors=vectors, run="trial", node=node, iterations=iterations)
    save(run.file(node), networks, run.model)


def test_own_fids_decide_unless_every_node_has_a_shared_one(tmp_path, write):
    shared = Scores(round=1, iterations=1, fid=50, ms=1, samples=500, fid_all=1)
    write(tmp_path / "events.jsonl", [("0", shared), scored("1", 1, 20.0), scored("2", 1, 10.0)])
    assert taken(run_of(tmp_path, "012"), None).node == "2"


@pytest.mark.parametrize(("collapsed", "best", "warnings"), [("0", "1", 0), ("01", "0", 1)])
def test_a_collapsed_generator_is_taken_only_as_a_last_resort(
    tmp_path, write, collapsed, best, warnings
):
    write(tmp_path / "events.jsonl", [scored("0", 1, 10.0), scored("1", 1, 90.0)])
    said = []
    run = replace(run_of(tmp_path, "01"), say=said.append)
    run.directory.write_summary({"unusable": dict.fromkeys(collapsed, "collapsed")})
    assert taken(run, None).node == best
    assert sum("has collapsed" in line for line in said) == warnings


def test_best_checkpoints_are_ranked_by_the_scores_of_their_time(tmp_path, write):
    early = [scored("0", 3, 20.0), scored("1", 3, 10.0), scored("1", 3, 25.0)]
    write(tmp_path / "events.jsonl", [*early, scored("0", 7, 5.0), scored("1", 7, 40.0)])
    run = replace(run_of(tmp_path, "01"), kept="best")
    for node in "01":
        keep(run, node, 3)
    run.directory.write_summary({"unusable": {"1": "collapsed"}})  # only its last generator
    best = taken(run, None)
    assert (best.node, best.fid, best.best_at) == ("1", 10, 3)


def test_a_private_run_takes_the_longest_training_and_ignores_scores(tmp_path, write):
    write(tmp_path / "events.jsonl", [scored("0", 3, 10.0), scored("1", 7, 90.0)])
    run = run_of(tmp_path, "01")
    keep(run, "0", 3)
    keep(run, "1", 7)
    private = with_settings(run.config, {"dataset": "own", "privacy.noise": 1})
    assert taken(replace(run, config=private), None).node == "1"


def test_personalized_generators_need_a_named_node(tmp_path):
    run = replace(run_of(tmp_path, "01"), kept="personal")
    for node in "01":
        run.file(node).touch()
    assert taken(run, "1").node == "1"
    with pytest.raises(ConfigError, match="different data"):
        taken(run, None)
