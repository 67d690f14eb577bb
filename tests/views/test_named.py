"""Sites in the subfolders of one folder have their names in every view and call."""

import random

import pytest

import p2pgan
from p2pgan.overlay.files import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import RunStarted, Shard, VectorDropped, VectorSent
from p2pgan.types import SITE_SEPARATOR
from p2pgan.views import run_figures
from p2pgan.views.site_names import named
from p2pgan.views.summary import summarise
from p2pgan.views.vectors.exchanges import tally
from tests.docs.terminal import p2pgan as command
from tests.sites import write_shaded


@pytest.fixture(scope="module", params=["gossip", "fl-gan"])
def run(tmp_path_factory, request):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "north", "dark", side=8)
    write_shaded(root / "south", "light", side=8)
    return p2pgan.simulate(
        dataset=f"sites:{root}",
        algorithm=request.param,
        model="mlp-digits",
        iterations=2,
        exchange_every=1,
        batch_size=2,
        progress=False,
        score={"scorer": "random", "samples": 20, "times": 1, "final_samples": 0},
    )


@pytest.mark.sampled
@pytest.mark.parametrize("view", ["summary {}", "exchanges {}", "mixing {}", "node {} south"])
def test_views_show_the_names(run, view):
    result = command(f"logs {view.format(run.path)}")
    assert result.exit_code == 0, result.output
    assert "south" in result.stdout
    assert "`1`" not in result.stdout


def test_a_name_chooses_the_generator_of_its_site(run, tmp_path):
    assert (run.sample(2, node="south") == run.sample(2, node="1")).all()
    result = command(f"sample {run.path} --node south --count 2 --out {tmp_path / 'a.png'}")
    assert "of south" in result.output


@pytest.mark.slow
def test_the_picture_of_the_overlay_shows_the_names(run, monkeypatch):
    directory, drawn = RunDirectory(run.path), []
    monkeypatch.setattr(run_figures, "overlay_figure", drawn.append)
    monkeypatch.setattr(run_figures, "publish", lambda figure, path: None)
    algorithm = directory.read_run_toml()["algorithm"]
    run_figures.draw_run(directory, read(directory.overlay_json), algorithm, {})
    assert {*drawn[0].nodes} - {"coordinator"} == {"north", "south"}


@pytest.mark.parametrize("seed", range(3))
def test_names_change_no_count_of_vectors(tmp_path, write, seed):
    rng = random.Random(seed)
    config = {"dataset": f"sites:north{SITE_SEPARATOR}south{SITE_SEPARATOR}"}
    shards = dict.fromkeys("01", Shard(images=9, classes=[9]))
    lines = [("0", RunStarted(config=config, versions={}, shards=shards))]
    for number in range(40):
        sender, receiver = rng.sample("01", 2)
        fields = {"round": 1, "nets": ["G"], "exchange": f"{sender}.boot.{number}"}
        fields["purpose"] = rng.choice(["mix", "feedback"])
        if fields["purpose"] == "mix":
            lines.append((sender, VectorSent(peer=receiver, bytes=1, **fields)))
        for node, peer in rng.sample([(sender, receiver), (receiver, sender)], rng.randint(1, 2)):
            lines.append((node, VectorDropped(peer=peer, reason="incomplete", **fields)))
    log = tmp_path / "events.jsonl"
    write(log, lines)
    by_id, by_name = tally(log), tally(named(log))
    assert by_name.nodes() == ["north", "south"]
    assert (by_name.reasons, by_name.refused) == (by_id.reasons, by_id.refused)
    assert len(summarise(named(log)).warnings) == len(summarise(log).warnings)
