"""Pictures are PNGs of a sensible size that show what they were given."""

import math
import sys
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import numpy as np
import numpy.typing as npt
import pytest
from matplotlib.figure import Figure
from PIL import Image

from p2pgan.data.sheets import png_sheet
from p2pgan.errors import RecordError
from p2pgan.inspect import pictures
from p2pgan.inspect.pictures import (
    draw_curves,
    image_grid,
    image_rows,
    save,
    scores_figure,
    smoothed_sheet,
    tiles,
)
from p2pgan.inspect.summary import ConsensusPoint, Curves, summarise
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.scores import ScorePoint, spread


def pixels(path: Path) -> npt.NDArray[Any]:
    """The picture, read back."""
    from matplotlib.image import imread

    assert path.read_bytes().startswith(b"\x89PNG\r\n\x1a\n")
    picture: npt.NDArray[Any] = imread(path)
    return picture[..., :3]


def curves(fid: list[float | None], ms: float = 5.0) -> Curves:
    return Curves(
        scores=[
            ScorePoint(
                iterations=100 * (index + 1),
                nodes=1,
                samples=500,
                fid=spread([value]),
                ms=spread([ms]),
            )
            for index, value in enumerate(fid)
        ],
        consensus=[ConsensusPoint(round=1, iterations=20, g=0.0, d=None)],
    )


def test_tiles_are_enlarged_by_a_whole_factor_and_set_apart() -> None:
    images_KCHW = np.full((3, 1, 8, 8), -1.0)
    images_KCHW[1] = 1.0
    canvas = tiles(images_KCHW, columns=2)
    assert canvas.shape == (4 + 2 * 52, 4 + 2 * 52, 3)
    assert (canvas[4:52, 4:52] == 0).all()
    assert (canvas[4:52, 56:104] == 1).all()
    assert (canvas[56:104, 4:52] == 0).all()
    assert (canvas[56:104, 56:104] == 1).all()
    assert (canvas[52:56] == 1).all()


def test_small_images_are_enlarged_bicubically() -> None:
    image = np.random.default_rng(0).random((8, 6), np.float32)
    wanted = np.asarray(Image.fromarray(image).resize((36, 48), Image.Resampling.BICUBIC))
    drawn = tiles(2 * image[None, None] - 1, 1)[4:-4, 4:-4, 0]
    np.testing.assert_allclose(drawn, wanted.clip(0, 1), atol=1e-5)


@pytest.mark.parametrize("channels", [1, 3])
def test_a_saved_sheet_is_smoothed_image_by_image(tmp_path: Path, channels: int) -> None:
    images = 2 * np.random.default_rng(0).random((5, channels, 8, 8), np.float32) - 1
    sheet = png_sheet(images, 3)
    (tmp_path / "x.png").write_bytes(smoothed_sheet(sheet, 5, 3))
    np.testing.assert_allclose(pixels(tmp_path / "x.png"), tiles(images, 3), atol=0.01)
    for file, count, columns in [(sheet[:60], 5, 3), (sheet, 5, 5), (sheet, 5, 0)]:
        assert smoothed_sheet(file, count, columns) == file


def test_colors_keep_their_channels_and_rows_their_order() -> None:
    images_KCHW = np.zeros((1, 3, 48, 48))
    images_KCHW[0, 0, 0, :] = 1.0
    canvas = tiles(images_KCHW, columns=1)
    assert canvas[4, 4].tolist() == [1.0, 0.5, 0.5]
    assert canvas[5, 4].tolist() == [0.5, 0.5, 0.5]


def test_values_beyond_the_range_are_cut_and_nan_is_black() -> None:
    images_KCHW = np.array([math.nan, math.inf, -7.0, 0.0]).reshape(4, 1, 1, 1)
    assert tiles(images_KCHW, columns=4)[10, [10, 62, 114, 166], 0].tolist() == [0, 1, 0, 0.5]


@pytest.mark.parametrize(("count", "rows", "columns"), [(1, 1, 1), (5, 2, 3), (9, 3, 3)])
def test_an_image_grid_is_near_square(tmp_path: Path, count: int, rows: int, columns: int) -> None:
    image_grid(np.zeros((count, 1, 8, 8), dtype=np.float32), tmp_path / "x.png")
    picture = pixels(tmp_path / "x.png")
    assert picture.shape == (4 + rows * 52, 4 + columns * 52, 3)
    np.testing.assert_allclose(picture[10, 10], 0.5, atol=0.01)


def test_each_label_gets_a_row_of_images_in_order(tmp_path: Path) -> None:
    images = {f"n{index}": np.full((4, 1, 8, 8), level) for index, level in ((2, -0.9), (10, 0.9))}
    image_rows(images, tmp_path / "x.png", "what they are")
    picture = pixels(tmp_path / "x.png")
    assert 2 * 52 < picture.shape[0] < 2 * 52 + 100
    assert 4 * 52 < picture.shape[1] < 4 * 52 + 150
    right = picture[:, 4 * 52].mean(axis=1)
    dark, bright = np.abs(right - 0.05) < 0.01, np.abs(right - 0.95) < 0.01
    assert dark.sum() == bright.sum() == 48
    assert np.flatnonzero(dark).max() < np.flatnonzero(bright).min()


@pytest.mark.slow
def test_a_long_title_is_broken_and_does_not_widen_the_picture(tmp_path: Path) -> None:
    images = {"a": np.zeros((4, 1, 8, 8)), "b": np.zeros((4, 1, 8, 8))}
    for name, title in (("short", "what"), ("long", "what they are, at length, " * 4)):
        image_rows(images, tmp_path / f"{name}.png", title)
    short, long = (pixels(tmp_path / f"{name}.png").shape for name in ("short", "long"))
    assert long[1] == short[1]
    assert long[0] > short[0] + 40


def drawn(curves: dict[str, Curves], path: Path) -> None:
    figure = Figure(figsize=(9.6, 3.1), dpi=125, layout="constrained")
    draw_curves(figure, curves, "a run")
    save(figure, path)


@pytest.mark.slow
def test_score_curves_of_a_run(tmp_path: Path, run: RunDirectory) -> None:
    """One of the two points has no FID, since a node diverged."""
    drawn({"gossip": summarise(run).curves}, tmp_path / "deep" / "x.png")
    picture = pixels(tmp_path / "deep" / "x.png")
    height, width = picture.shape[:2]
    assert 300 < height < 600
    assert 900 < width < 1600
    for third in range(3):
        panel = picture[:, third * width // 3 : (third + 1) * width // 3]
        blue = (panel[..., 2] > 0.6) & (panel[..., 0] < 0.1)
        assert blue.sum() > 20


@pytest.mark.slow
@pytest.mark.parametrize(
    "several",
    [
        {},
        {"nothing": Curves(scores=[], consensus=[])},
        {"one point": curves([20.0])},
        {"a narrow range": curves([20.0, 21.0, 22.0])},
        {"a wide range": curves([1e-3, 1e9])},
        {"diverged": curves([None, None], ms=math.nan), "fine": curves([5.0, 6.0])},
        {"no logarithm": curves([0.0, -1e-9])},
        {f"label {index}": curves([10.0 + index, 5.0]) for index in range(9)},
    ],
    ids=lambda several: next(iter(several), "no curve"),
)
def test_any_curves_can_be_drawn(tmp_path: Path, several: dict[str, Curves]) -> None:
    drawn(several, tmp_path / "x.png")
    assert pixels(tmp_path / "x.png").std() > 0.01


def test_a_place_that_takes_no_picture_is_named() -> None:
    with pytest.raises(RecordError, match=r"at /proc/none/x\.png"):
        image_grid(np.zeros((1, 1, 8, 8)), Path("/proc/none/x.png"))


def test_nothing_global_is_used() -> None:
    """pyplot keeps figures, and may look for a display."""
    assert "matplotlib.pyplot" not in sys.modules


@pytest.mark.slow
@pytest.mark.parametrize(("last", "more"), [(50.0, []), (None, ["diverged"])])
def test_scores_have_the_line_of_real_images(last: float | None, more: list[str]) -> None:
    axes = scores_figure(curves([300.0, 100.0, last]), real_fid=9.0).axes[0]
    legend = axes.get_legend()
    assert legend is not None
    assert [text.get_text() for text in legend.get_texts()] == ["real images", *more]
    assert axes.get_ylim()[0] < 9


@pytest.fixture
def pens(monkeypatch: pytest.MonkeyPatch) -> MagicMock:
    """Stands in for everything that draws, and keeps what it was asked to."""
    pens = MagicMock()
    for name in ("new_figure", "draw_line", "finish", "from_zero", "key_above", "color_bar"):
        monkeypatch.setattr(pictures, name, getattr(pens, name))
    return pens


@pytest.mark.parametrize(("has_ms", "names"), [(True, ["FID", "MS"]), (False, ["FID"])])
def test_each_panel_has_its_own_score_and_only_fid_a_log_scale(pens, has_ms, names) -> None:
    figure = MagicMock()
    figure.subplots.side_effect = lambda _, count, **__: MagicMock(flat=[MagicMock()] * count)
    pictures.draw_curves(figure, {"x": curves([20.0])}, "trial", has_ms=has_ms)
    panels = [(call.kwargs["y"], call.kwargs["log"]) for call in pens.finish.call_args_list]
    assert panels == [(name, name == "FID") for name in (*names, "consensus distance")]
    firsts = [call.args[1][0][:2] for call in pens.draw_line.call_args_list if call.args[1]]
    assert firsts == [[100, 20], *[[100, 5]] * has_ms, [20, 0]]
    assert figure.suptitle.call_args.args[0].startswith("trial: Scores on 500 samples")


def test_a_forgetting_map_has_classes_as_rows_and_times_as_columns(pens) -> None:
    looks = {10: {"a": [0.1, 0.2, 0.3]}, 20: {"a": [0.4, None, 0.6]}}
    pictures.recognition_figure(MagicMock(looks=looks, last=looks[20]))
    axes = pens.new_figure().add_subplot()
    np.testing.assert_equal(axes.imshow.call_args.args[0], [[0.1, 0.4], [0.2, np.nan], [0.3, 0.6]])
    axes.set_xticks.assert_called_once_with([0, 1], ["10", "20"])
