"""Samples from checkpoints."""

from pathlib import Path

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.node.saving import save_samples
from p2pgan.run.kept_samples import kept_samples
from p2pgan.run.prepare import prepare


def test_they_are_what_the_node_would_have_saved_by_then(tmp_path):
    experiment = prepare(RunConfig(nodes=2, seed=3, device="cpu"), tmp_path)
    toml, paths = tmp_path / "run.toml", [tmp_path / "last", tmp_path / "best"]
    toml.write_text(to_toml(experiment.config))
    for at, path in [(1, paths[1]), (2, paths[0]), (3, paths[0])]:
        vector_P = at * experiment.first_vectors["G"]
        networks = Checkpoint(vectors={"G": vector_P}, run="r", node="0", iterations=at)
        save(path, networks, experiment.model)
        saved = save_samples(experiment, "0", vector_P, tmp_path, at)
        assert kept_samples(toml, paths, 9).png == Path(saved.path).read_bytes()
    assert kept_samples(toml, paths, 2).iterations == 1
    assert kept_samples(toml, paths, 0) is None

    code, other = tmp_path / "nets.py", tmp_path / "other.toml"
    code.write_text("raise SystemExit('code that a run names was loaded')")
    other.write_text(f"model = '{code}:Pair'")
    assert kept_samples(other, paths, 9) is None
