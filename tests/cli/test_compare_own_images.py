"""`p2pgan compare --data …`: which runs it trains, with what settings, and what its table says."""

import itertools
import json
from pathlib import Path

import pytest

from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.play import WAYS
from p2pgan.config.toml import flat, read_settings
from p2pgan.errors import P2PGanError
from p2pgan.plan import resolver
from p2pgan.plan.defaults import _Row
from tests.docs.terminal import done, p2pgan
from tests.sites import write_shaded, write_sites

pytestmark = pytest.mark.slow

DATA = "--data sites/a --data sites/b --data sites/c"
QUICK = "--set score.times=1 --set score.samples=16 --set score.final_samples=16 --out c"


@pytest.fixture(autouse=True)
def small_sites(tmp_path, monkeypatch):
    write_sites(tmp_path / "sites", count=50)  # enough test images for scores
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda figure, path: None)


def tables(text):
    """Returns each Markdown table as a dictionary of rows by first cell, by column title."""
    found = []
    for block in (block for block in text.split("\n\n") if block.startswith("|")):
        lines = [line for line in block.splitlines() if line.startswith("|")]
        head, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
        found.append({row[0]: dict(zip(head[1:], row[1:], strict=True)) for row in rows})
    return found


def stored():
    return {
        path.parent.name: flat(read_settings(path)) for path in Path().glob("c/runs/*/run.toml")
    }


def cells():
    return ComparisonDirectory(Path("c")).read().cells


def test_all_ways_stand_side_by_side_with_their_models_costs_and_differences():
    ranking, differences = tables(done(f"compare {DATA} -i 4 {QUICK}"))[:2]
    (default,) = (cell.algorithm for cell in cells() if cell.is_default)
    names = {f"{name} (default)" if name == default else name for name in (default, *WAYS[1:])}
    assert ranking.keys() == {*names, "standalone, samples mixed", "real images"}
    fids = [float(ranking[name]["FID"]) for name in ranking if name != "real images"]
    assert fids == sorted(fids)
    runs = {settings["algorithm"]: settings for settings in stored().values()}
    for name in names:
        assert ranking[name]["model"] == runs[name.split()[0]]["model"]
        assert float(ranking[name]["processor seconds"]) > 0
        assert 0 <= float(ranking[name]["recall"]) <= 1
    assert ranking["fl-gan"]["sent per node"].endswith("B")
    assert "diverged" not in Path("c/table.md").read_text()
    for one, other in itertools.combinations(("gossip", "gossip-ind", "fl-gan"), 2):
        differing = {key for key in runs[one] if runs[one][key] != runs[other].get(key)}
        unread = {"exchange.draw"} if other == "fl-gan" else set()
        assert {f"`{key}`" for key in differing - unread - {"algorithm"}} <= differences.keys()
    assert "`final`" in differences
    assert "`train.ema`" not in differences


def test_usefulness_shows_what_a_site_lacks_when_it_trains_alone(monkeypatch):
    monkeypatch.setattr("p2pgan.gan.scoring.utility.STEPS_MIN", 30)
    words = "--algorithms standalone --set train.conditional=true -i 200"
    ranking = tables(done(f"compare {DATA} {words} {QUICK}"))[0]
    alone, mixed, real = (
        float(ranking[name]["usefulness"].removesuffix("%"))
        for name in ("standalone", "standalone, samples mixed", "real images")
    )
    assert alone <= 100 * (2 + 2 + 1) / 3 / 4 + 0.1  # the sites have 2, 2 and 1 of four classes
    assert alone < mixed <= 100
    assert real > 80


def test_runs_get_equal_processor_time_and_keep_it_when_extended(monkeypatch):
    clock = itertools.count()
    monkeypatch.setattr("p2pgan.sim.lockstep.simulation.processor_s", lambda: 0.5 * next(clock))
    words = f"compare {DATA} --algorithms standalone,gossip,md-gan --exchange-every 2 {QUICK}"
    assert "each run trains for 6 s" in p2pgan(f"{words} --minutes 0.1").stderr
    assert "3 runs to train; 3 runs already there" in p2pgan("compare --out c --seeds 2").stderr
    assert "0 runs to train" in p2pgan(f"{words} --minutes 0.1").stderr
    for name, settings in stored().items():
        summary = json.loads(Path("c/runs", name, "summary.json").read_text())
        assert summary["speed"]["processor_s"] == pytest.approx(6, abs=1.5)  # a round
        assert summary["iterations"] == settings["iterations"]
    for other in ("--minutes 0.2", "-i 3000"):
        assert "train for 0.1 minutes" in str(p2pgan(f"{words} {other}").exception)


def test_stored_runs_keep_their_defaults_when_the_table_of_defaults_changes(monkeypatch):
    done(f"compare {DATA} --algorithms default -i 2 {QUICK}")
    ((name, first),) = stored().items()
    row = _Row(("own images",), {"algorithm": "gosgd", "batch_size": 3}, "it is new")
    monkeypatch.setattr(resolver, "TABLE", (row, *resolver.TABLE))
    done("compare --out c --seeds 2")
    assert stored() == {name: first, name.replace("-s0", "-s1"): first | {"seed": 1}}


@pytest.mark.usefixtures("pretrained")
def test_models_share_a_scorer_and_impossible_runs_are_named():
    words = "--algorithms gossip,gossip-swap --vary model=mlp-digits,joint-8-gray -i 2"
    result = p2pgan(f"compare {DATA} {words} {QUICK}")
    why = "`gossip-swap` with `model=joint-8-gray` is left out: "
    assert why in result.stderr
    assert why in result.stdout
    assert len(stored()) == 3
    assert {one["score.scorer"] for one in stored().values()} == {"efficientnet"}
    assert "0 runs to train; 3 runs already there" in p2pgan("compare --out c").stderr


@pytest.mark.usefixtures("pretrained")
def test_a_model_of_another_image_size_gets_its_own_row_of_real_images():
    for shade in ("dark", "light"):
        write_shaded(Path(shade), shade, 120, side=12)
    words = "--algorithms gossip --vary model=joint-8-gray,joint-12-gray --set score.scorer=random"
    shown = done(f"compare --data dark --data light {words} -i 2 {QUICK}")
    assert shown.count("| real images") == 2
    assert "as for joint-12-gray" in shown


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("--minutes 0", "above 0"),
        ("--minutes nan", "above 0"),
        ("--minutes 1 -i 5", "both processor time and iterations"),
        ("--minutes 1 --vary iterations=5,9", "both processor time and iterations"),
        ("--minutes 1 --algorithms gossip --set privacy.noise=1", "`--iterations`"),
        (
            "--algorithms md-gan --vary model=mlp-digits,mixture-8-gray-x3 -i 2",
            "in the run `md-gan",
        ),
        ("--algorithms gossip --vary score.scorer=random,resnet18 -i 2", "the same scorer"),
        ("--data nowhere", "no such file or folder"),
        ("--nodes 2 -i 2", "number of site folders is 3"),
        ("--draw-only", "leave out --data"),
    ],
)
def test_wrong_input_is_refused_before_anything_is_written(words, told):
    error = p2pgan(f"compare {DATA} {words} --out c").exception
    assert isinstance(error, P2PGanError)
    assert told in str(error)
    assert not Path("c").exists()
