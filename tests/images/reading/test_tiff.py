"""A TIFF file's images follow from its series and their shapes, not from its pages."""

import numpy as np
import pytest
import tifffile

from p2pgan.errors import DataError
from p2pgan.images.reading import tiff
from p2pgan.images.reading.decode import read_image
from p2pgan.images.reading.rules import Rules

VALUES = np.random.default_rng(0).integers(0, 256, (3, 16, 16, 5), dtype=np.uint8)


def pages(path, **rules):
    return np.array(
        [page.pixels[0] for page in read_image(Rules(**rules), path, (1, 16, 16)).pages]
    )


@pytest.mark.parametrize("values", [VALUES[0], VALUES])
@pytest.mark.parametrize("options", [{}, {"ome": True}, {"compression": "zlib"}])
def test_a_short_last_axis_holds_channels(tmp_path, values, options):
    tifffile.imwrite(path := tmp_path / "a.tif", values, **options)
    assert np.array_equal(pages(path, channels=(4,)), values[..., 3].reshape(-1, 16, 16))
    with pytest.raises(DataError, match=r"5 channels.*site\.channels"):
        pages(path)


def test_declared_axes_are_followed(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", VALUES[0], metadata={"axes": "YXZ"})
    assert np.array_equal(pages(path), np.moveaxis(VALUES[0], 2, 0))


def test_a_stack_is_still_its_pages(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", stack := np.moveaxis(VALUES[0], 2, 0))
    assert np.array_equal(pages(path), stack)


def slide(path, name):
    with tifffile.TiffWriter(path, ome=True) as file:
        file.write(VALUES[2, :8, :, :3], metadata={"Name": name})
        file.write(VALUES[0, ..., 0], metadata={"Name": "scan"})
        file.write(VALUES[1, ..., 0], metadata={"Name": "labeled cells"})
    return path


@pytest.mark.parametrize("name", ["label", "macro image", "Overview"])
def test_the_label_of_a_slide_is_no_image(tmp_path, name):
    path = slide(tmp_path / "a.ome.tif", name)
    assert np.array_equal(pages(path), VALUES[:2, ..., 0])


def test_pillow_decodes_only_the_pages_of_a_series(tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise ValueError("requires imagecodecs")

    monkeypatch.setattr(tifffile.TiffPageSeries, "asarray", refuse)
    assert np.array_equal(pages(slide(tmp_path / "a.ome.tif", "label")), VALUES[:2, ..., 0])


def test_without_tifffile_such_files_are_refused(tmp_path, monkeypatch):
    tifffile.imwrite(tmp_path / "a.tif", VALUES[0])
    monkeypatch.setattr(tiff, "is_installed", lambda: False)
    for path in (tmp_path / "a.tif", slide(tmp_path / "b.tif", "label")):
        with pytest.raises(DataError, match=r"p2pgan\[tiff\]"):
            pages(path)


def test_a_scan_that_cannot_be_decoded_does_not_bring_its_label(tmp_path, monkeypatch):
    def refuse(*_):
        raise ValueError("requires imagecodecs")

    with tifffile.TiffWriter(path := tmp_path / "a.tif") as file:
        for name, values in zip(("scan", "label"), VALUES, strict=False):
            file.write(values[..., :3], photometric="rgb", metadata={"name": name})
    assert len(pages(path)) == 1
    monkeypatch.setattr(tiff, "_decoded", refuse)
    with pytest.raises(DataError, match="imagecodecs"):
        pages(path)


def test_two_chosen_channels_become_red_and_green_in_their_order(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", VALUES[0])
    (page,) = read_image(Rules(channels=(5, 2)), path, (3, 16, 16)).pages
    assert np.array_equal(page.pixels, [VALUES[0, ..., 4], VALUES[0, ..., 1], np.zeros((16, 16))])
    with pytest.raises(DataError, match="5 channels"):
        pages(path, channels=(6,))


def test_complex_pixels_are_refused(tmp_path):
    tifffile.imwrite(path := tmp_path / "a.tif", np.ones((16, 16), np.complex64))
    with pytest.raises(DataError, match="complex64"):
        pages(path)
