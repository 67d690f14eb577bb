"""The benchmarks' images come out alike from every packing of a publisher's files."""

import io
import random
import zipfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from tools.studies import gossip, masks
from tools.studies.prepare import prepare, prepare_masks

REDS = {"AnnualCrop": 0, "Forest": 100, "River": 200}


def encoded(mode, color, form="JPEG"):
    Image.new(mode, (64, 64), color).save(data := io.BytesIO(), form)
    return data.getvalue()


TILES = [
    (f"{name}/{name}_{number}.jpg", encoded("RGB", (red, 20 * number, 0)))
    for name, red in REDS.items()
    for number in range(1, 9)
]


def packed(path, files, top="EuroSAT_RGB"):
    with zipfile.ZipFile(path, "w") as archive:
        for name, data in files:
            archive.writestr(f"{top}/{name}", data)
    return path


@pytest.mark.parametrize("seed", range(3))
def test_the_packing_does_not_change_the_selection(tmp_path, seed):
    shuffled = random.Random(seed).sample(TILES, len(TILES))
    shuffled += [(name.replace("/", "/._"), b"what macOS adds") for name, _ in TILES]
    sources = [packed(tmp_path / "a.zip", TILES), packed(tmp_path / "b.zip", shuffled, "2750")]
    with zipfile.ZipFile(sources[1]) as archive:
        archive.extractall(tmp_path)
    results = set()
    for source in (*sources, tmp_path / "2750"):
        checksum = prepare(source, out := source.with_suffix(".npz"), 12)
        with np.load(out) as arrays:
            results.add((checksum, arrays["images"].tobytes(), arrays["labels"].tobytes()))
    assert len(results) == 1


def test_the_benchmarks_read_shuffled_images_with_their_classes(tmp_path, monkeypatch):
    monkeypatch.setattr(gossip, "JUDGING", 10)
    prepare(packed(tmp_path / "a.zip", TILES), tmp_path / "a.npz", 20)
    for part in gossip.read(tmp_path / "a.npz", 64):
        assert part.pixels.shape == (10, 3, 64, 64)
        assert part.pixels[:, 0].mean((1, 2)) == pytest.approx(100 * part.labels, abs=3)
        assert part.labels.tolist() != sorted(part.labels)


def test_images_keep_their_masks_whatever_their_names(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    checksums = set()
    for source, names in {"first": range(20), "second": range(50, 30, -1)}.items():
        for place, name in enumerate(names):  # a file for each object, as the nuclei have it
            objects = np.zeros((2, 64, 64), np.uint8)
            objects[0, 2:12, place : place + 9] = objects[1, 30:50, 2 * place : 2 * place + 9] = 255
            image = np.random.default_rng(place).integers(90, size=(64, 64)) + objects.sum(0) // 2
            files = {f"images/{name}": image, "masks/1": objects[0], "masks/2": objects[1]}
            for file, pixels in files.items():
                (path := Path(source, str(name), f"{file}.png")).parent.mkdir(
                    parents=True, exist_ok=True
                )
                Image.fromarray(pixels.astype(np.uint8)).save(path)
        checksums.add(prepare_masks(Path(source), out := Path(f"{source}.npz")))
        pairs = masks.read(out)
        assert len(pairs.images) == 20
        assert ((pairs.images[:, 0] > 100) == pairs.masks).all()
    assert len(checksums) == 1
    with pytest.raises(SystemExit, match="absent"):
        prepare_masks(Path("absent"), Path("third.npz"))


def test_a_downloaded_set_gives_its_first_images_however_many_follow(tmp_path, monkeypatch):
    records, checksums = np.random.default_rng(0).integers(10, size=(90, 3073), dtype="u1"), set()
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path))
    with pytest.raises(SystemExit, match="data download cifar10"):
        prepare(Path("cifar10"), tmp_path / "none.npz")
    (folder := tmp_path / "cifar-10-batches-bin").mkdir()
    for count in (60, 90):
        for name in ("data_batch_1.bin", "test_batch.bin"):
            (folder / name).write_bytes(records[:count].tobytes())
        checksums.add(prepare(Path("cifar10"), out := tmp_path / f"{count}.npz", 50))
        with np.load(out) as arrays:
            assert arrays["images"][..., 1].tobytes() == records[:50, 1025:2049].tobytes()
            assert [*map(int, arrays["class_names"][arrays["labels"]])] == [*records[:50, 0]]
    assert len(checksums) == 1


@pytest.mark.parametrize(
    ("last", "words"),
    [
        ([], "at least 25"),
        ([(f"test/{TILES[0][0]}", TILES[0][1])], "repeats file names"),
        ([("River/bands.tif", b"no image")], "bands.tif cannot be read"),
        ([("River/deep.png", encoded("I;16", 999, "PNG"))], "more than 8 bits"),
    ],
)
def test_an_unfit_archive_is_refused(tmp_path, last, words):
    with pytest.raises(SystemExit, match=words):
        prepare(packed(tmp_path / "a.zip", TILES + last), tmp_path / "a.npz", 25)
    assert not (tmp_path / "a.npz").exists()


@pytest.mark.parametrize(
    ("source", "out", "words"),
    [
        ("absent.zip", "a.npz", "neither a folder nor a whole zip"),
        ("cut.zip", "a.npz", "neither a folder nor a whole zip"),
        ("a.zip", "a.zip/a.npz", "cannot write"),
    ],
)
def test_a_wrong_path_is_refused_with_its_reason(tmp_path, source, out, words):
    (tmp_path / "cut.zip").write_bytes(packed(tmp_path / "a.zip", TILES).read_bytes()[:2000])
    with pytest.raises(SystemExit, match=words):
        prepare(tmp_path / source, tmp_path / out, 12)
