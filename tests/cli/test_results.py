"""`p2pgan sample` and `p2pgan score`, on a tiny run."""

import json
import re
import shutil
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import ANY, MagicMock

import numpy as np
import pytest
import typer
from PIL import Image

from p2pgan.cli import results, sample, score
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import ConfigError, RecordError
from p2pgan.pixels import to_uint8
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from p2pgan.sim.lockstep.run import simulate
from p2pgan.views.summary import summarise

from .results import complaint, invoke, output
from .saved_runs import CLASSES, initial, save_run


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    config = RunConfig(nodes=2, iterations=40, device="cpu", score=ScoreConfig(samples=50))
    out = tmp_path_factory.mktemp("runs") / "tiny"
    return simulate(config, Path("nowhere"), out, lambda simulation: None).directory.path


@pytest.fixture(scope="module")
def classes(tmp_path_factory):
    """A run whose one generator knows three classes."""
    path = tmp_path_factory.mktemp("runs") / "classes"
    return save_run(path, CLASSES, {"0": {"G": initial(CLASSES)}})


def test_images_as_contracted(run, tmp_path):
    out = tmp_path / "images.npy"
    text = output("sample", run, "--node", 1, "--count", 5, "--seed", 3, "--out", out)
    assert text == f"5 images of node 1: {out}\n"
    images = np.load(out)
    assert (images.dtype, images.shape) == (np.float32, (5, 1, 8, 8))
    assert np.abs(images).max() <= 1


@pytest.mark.slow
def test_a_picture(run, tmp_path):
    out = tmp_path / "images.png"
    output("sample", run, "--node", 0, "--out", out)
    assert out.read_bytes().startswith(b"\x89PNG")


def test_nothing_is_overwritten_unless_forced(run, tmp_path):
    out = tmp_path / "images.npy"
    out.write_text("mine")
    assert "`--force`" in complaint(ConfigError, "sample", run, "--node", 0, "--out", out)
    assert out.read_text() == "mine"
    output("sample", run, "--node", 0, "--out", out, "--force")
    assert np.load(out).shape == (64, 1, 8, 8)


@pytest.mark.parametrize("name", ["images.jpg", "no-folder/images.npy"])
def test_places_that_will_not_do(run, tmp_path, name):
    assert name.split("/")[0] in complaint(
        ConfigError, "sample", run, "--node", 0, "--out", tmp_path / name
    )
    assert list(tmp_path.iterdir()) == []


def test_a_disk_that_refuses(run):
    """Neither half a file nor a traceback."""
    if not Path("/proc/self").is_dir():
        pytest.skip("no folder here that nobody can write to")
    text = complaint(RecordError, "sample", run, "--node", 0, "--out", "/proc/self/images.npy")
    assert "/proc/self/images.npy" in text


def test_without_a_node_the_best_is_taken(run, tmp_path):
    nodes = {node.node: node.fid for node in summarise(RunDirectory(run)).nodes}
    best = min(nodes, key=lambda node: nodes[node] or 0)
    text = output("sample", run, "--count", 3, "--out", tmp_path / "best.npy")
    assert text.startswith(f"3 images of node {best}, one of 2 (FID ")
    assert "by more than its uncertainty" in text
    output("sample", run, "--count", 3, "--node", best, "--out", tmp_path / "named.npy")
    assert (tmp_path / "best.npy").read_bytes() == (tmp_path / "named.npy").read_bytes()


def pixels_of(path):
    with Image.open(path) as image:
        return np.asarray(image)


def test_a_folder_of_images(run, tmp_path):
    """The same images as in a file, to the nearest level."""
    out = tmp_path / "new" / "images"
    output("sample", run, "--node", 1, "--count", 101, "--out", out)
    names = sorted(path.name for path in out.iterdir())
    assert names == [f"{number:03}.png" for number in range(101)]
    output("sample", run, "--node", 1, "--count", 101, "--out", tmp_path / "same.npy")
    pixels = np.stack([pixels_of(out / name) for name in names])
    assert pixels.dtype == np.uint8
    wanted = to_uint8(np.load(tmp_path / "same.npy"))[:, 0]
    np.testing.assert_allclose(pixels.astype(int), wanted, atol=1)
    assert [path.name for path in (tmp_path / "new").iterdir()] == ["images"]


def test_a_folder_with_something_in_it(run, tmp_path):
    (tmp_path / "1.png").write_text("mine")
    (tmp_path / "notes.txt").write_text("mine")
    ask = ("sample", run, "--node", 0, "--count", 3, "--out", tmp_path)
    assert "no earlier sample" in complaint(ConfigError, *ask, "--force")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine"] * 2


def test_a_file_holds_no_more_than_before(run, tmp_path):
    many = ("sample", run, "--node", 0, "--count", 100_001)
    assert invoke(*many, "--out", tmp_path / "images.npy").exception.at == "--count"


def test_classes_have_a_folder_each(classes, tmp_path):
    output("sample", classes, "--count", 8, "--out", tmp_path / "all")
    found = {path.relative_to(tmp_path / "all").as_posix() for path in tmp_path.rglob("*.png")}
    assert found == {f"{name}/{number}.png" for name in "abc" for number in range(3)} - {"c/2.png"}
    output("sample", classes, "--count", 2, "--class", "b", "--out", tmp_path / "b")
    assert [path.name for path in (tmp_path / "b").iterdir()] == ["b"]
    for number in range(2):
        name = f"b/{number}.png"
        assert (tmp_path / "b" / name).read_bytes() == (tmp_path / "all" / name).read_bytes()


def test_a_class_that_is_none(run, classes, tmp_path):
    out = tmp_path / "images"
    text = complaint(ConfigError, "sample", classes, "--class", "B", "--out", out)
    assert "`a`, `b`, `c`" in text
    assert "train.conditional" in complaint(ConfigError, "sample", run, "--class", 1, "--out", out)
    assert not out.exists()


def test_scores_are_a_row_per_node(run):
    lines = output("score", run).splitlines()
    assert lines[0].split() == ["node", "FID", "MS"]
    assert [line.split()[0] for line in lines[1:5]] == ["0", "1", "mean", "std"]
    assert re.fullmatch(r"FID [\d.]+ ± [\d.]+ with 95 % confidence", lines[-2])
    assert lines[-1] == "50 samples per generator, scored by `digits`"


def test_scores_as_json_are_those_of_the_summary(run):
    document = json.loads(output("score", run, "--json"))
    summary = json.loads((run / "summary.json").read_text())
    assert document["run"] == "tiny"
    assert document["nodes"].keys() == {"0", "1"}
    for name in ("fid", "ms"):
        for key in ("mean", "min", "max"):
            expected = summary["scores"][name][key]
            assert document["scores"][name][key] == pytest.approx(expected, rel=1e-6)


def test_scores_of_more_samples(run):
    document = json.loads(output("score", run, "--samples", 80, "--json"))
    assert {row["samples"] for row in document["nodes"].values()} == {80}


def test_the_quality_is_a_row_per_node_and_one_of_real_data(run):
    lines = output("score", run, "--quality", "--samples", 40).splitlines()
    assert lines[0].split() == [
        *("node", "fid", "ms", "precision", "recall"),
        *("classes", "class_kl", "nearest", "sure"),
    ]
    assert [line.split()[0] for line in lines[1:6]] == ["0", "1", "mean", "std", "real"]
    assert lines[-1] == (
        "quality of 2 nodes on 40 samples "
        "(precision and recall on 40, nearest training images of 40), scored by `digits`"
    )


def test_another_scorer_than_during_the_run(run):
    lines = output("score", run, "--scorer", "random").splitlines()
    assert lines[0].split() == ["node", "FID"], "it sorts images into no classes"
    assert lines[-1].endswith("scored by `random`")
    assert json.loads(output("score", run, "--scorer", "random", "--json"))["scorer"] == "random"
    assert "did you mean `digits`" in complaint(ConfigError, "score", run, "--scorer", "digit")


def test_the_quality_as_json_is_that_of_the_library(run):
    document = json.loads(output("score", run, "--quality", "--samples", 40, "--json"))
    measured, summary = Run.open(run).quality(Path("nowhere"), 40)
    assert document["run"] == "tiny"
    assert document["quality"]["fid"] == pytest.approx(summary["fid"])
    assert document["quality"]["real"]["nearest"] == pytest.approx(summary["real"]["nearest"])
    for node, quality in measured.items():
        assert document["nodes"][node]["precision"] == pytest.approx(quality.precision)
        assert document["nodes"][node]["samples"] == 40
        assert sum(document["nodes"][node]["histogram"]) == pytest.approx(1)


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--quality"]])
def test_nodes_without_networks_are_named(run, tmp_path, options):
    assert invoke("score", run, "--samples", 40, *options).stderr == ""
    there = shutil.copytree(run, tmp_path / "run")
    (there / "nodes/1/checkpoint.safetensors").unlink()
    result = invoke("score", there, "--samples", 40, "--json", *options)
    assert result.stderr == "not scored, because they have no saved networks: 1\n"
    assert json.loads(result.stdout)["nodes"].keys() == {"0"}


def test_the_device_of_scores_can_be_named(run):
    assert output("score", run, "--device", "cpu") == output("score", run)
    assert "`tpu`" in str(invoke("score", run, "--device", "tpu").exception)


# -- the way of each option to the library ---------------------------------------------------------


@pytest.fixture
def library(monkeypatch):
    """Stands in for the functions that the commands call, and notes their arguments."""
    library = MagicMock()
    library.open_run.return_value.unsaved_nodes = []
    library.quality_document.return_value = {"quality": 1}
    library.write_export.return_value = ""
    for module, names in {
        **{f"cli.{module}": ["open_run"] for module in ("results", "sample", "score")},
        "cli.score_tables": ["print_document", "print_personal"],
        "images.audit.report": ["audit"],
        "results.run_evaluation": ["Evaluation", "quality_document"],
        "results.generators": ["choose", "interpolation", "write_gif"],
        "images.release.exporting": ["write_export"],
        "images.release.gate": ["sampler_for_release"],
        "results.personal": ["personalise"],
    }.items():
        for name in names:
            monkeypatch.setattr(f"p2pgan.{module}.{name}", getattr(library, name))
    library.open_run.return_value.config.mask_labels = ()
    return library


RUN = Path("run")


def test_an_animation_gets_its_sizes_its_seed_and_its_truncation(library, tmp_path, capsys):
    sizes = {"count": 2, "interpolate": 3, "frames": 5, "seed": 7, "truncation": 0.5}
    sample.sample(RUN, out=tmp_path / "a.gif", everybody=True, checkpoint="best", **sizes)
    library.open_run.assert_called_once_with(RUN, None, "best")
    library.choose.assert_called_once_with(ANY, None, everybody=True)
    library.sampler_for_release.assert_called_once_with(
        ANY, library.choose().nodes, 7, 0.5, accept_leak=False
    )
    library.interpolation.assert_called_once_with(ANY, 2, 3, 5, None)
    assert capsys.readouterr().out.startswith("15 frames of 2 images")


@pytest.mark.parametrize("option", [{"frames": 2}, {"interpolate": 2}, {"source_units": True}])
def test_a_grid_can_hold_neither_frames_nor_source_units(tmp_path, option):
    with pytest.raises(ConfigError, match="at --out"):
        sample.sample(RUN, out=tmp_path / "a.png", **option)


def test_a_picture_asks_for_copies_alone(library, tmp_path):
    score.score(RUN, picture=tmp_path / "a.png", node="1", samples=9, data="scans", json=True)
    library.choose.assert_called_once_with(ANY, "1", everybody=False)
    library.Evaluation.assert_called_once_with(library.open_run(), library.choose(), 9, "scans")
    library.Evaluation().copies.assert_called_once_with(tmp_path / "a.png")
    assert library.print_document.call_args.args[0].keys() == {"run", "checkpoint", "copies"}


def test_the_quality_can_be_measured_beside_the_utility(library):
    score.score(RUN, utility=True, quality=True, samples=9, data="scans", checkpoint="best")
    library.open_run.assert_called_once_with(RUN, None, "best")
    library.quality_document.assert_called_once_with(library.open_run(), 9, "scans")
    document = library.print_document.call_args.args[0]
    assert document.keys() == {"run", "checkpoint", "utility", "quality"}


@pytest.mark.parametrize("option", [{"node": "1"}, {"everybody": True}])
def test_plain_scores_take_no_choice_of_generators(option):
    with pytest.raises(ConfigError, match=f"at --{next(iter(option))}"):
        score.score(RUN, **option)


def test_an_export_gets_its_node_its_checkpoint_and_its_images(library, tmp_path):
    out = tmp_path / "a.safetensors"
    results.export(RUN, out=out, node="1", checkpoint="best", data=Path("scans"))
    library.open_run.assert_called_once_with(RUN, None, "best")
    library.write_export.assert_called_once_with(ANY, "1", out, "scans", accept_leak=False)


@pytest.mark.parametrize(
    ("fail_on", "outcome", "fails"),
    [
        (None, "leak", False),
        ("leak", "leak", True),
        ("leak", "inconclusive", False),
        ("inconclusive", "inconclusive", True),
        ("inconclusive", "leak", True),
    ],
)
def test_an_audit_fails_only_on_the_outcomes_that_are_named(
    library, tmp_path, fail_on, outcome, fails
):
    library.audit.return_value = {"outcome": outcome}
    out = tmp_path / "a.html"
    with pytest.raises(typer.Exit) if fails else nullcontext():
        results.audit(RUN, out=out, node="1", data="scans", fail_on=fail_on, json=True)
    library.choose.assert_called_once_with(ANY, "1", everybody=False)
    library.Evaluation.assert_called_once_with(ANY, ANY, None, "scans")
    library.audit.assert_called_once_with(ANY, out, shows_real=False)


def test_fine_tuning_starts_from_the_last_networks_with_the_given_steps(library):
    score.personalise(RUN, iterations=3, learning_rate=0.5, data="scans", json=True)
    library.open_run.assert_called_once_with(RUN, None, "last")
    library.personalise.assert_called_once_with(ANY, ANY, 3, 0.5, "scans")
    library.print_personal.assert_called_once_with(library.personalise(), as_json=True)
