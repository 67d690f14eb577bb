"""Writes one labeled data set, with a split and masks, in the layouts of public data sets.

`Read` reads a folder as a run does.
"""

import json
import shutil
from typing import NamedTuple

import numpy as np
from PIL import Image, ImageDraw

from p2pgan.config.toml import config_from, with_settings
from p2pgan.images.loading import own_images

SIDE = 32
CLASSES = ("crack", "hole", "rust")
POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'0' * 64}\nsize 4711"
CONDITIONAL = {"train.conditional": True}
PRIVATE = {"privacy.epsilon": 1.0}


class Item(NamedTuple):
    id: int
    label: str
    part: str
    """`train`, `val` or `test`."""
    pixels: np.ndarray
    mask: np.ndarray


def photo(rng):
    return rng.integers(40, 220, (SIDE, SIDE), dtype=np.uint8)


def blob(rng):
    """A white disc with a soft edge."""
    y, x = np.mgrid[:SIDE, :SIDE] - rng.integers(12, 20, (2, 1, 1))
    return np.uint8(255 * np.clip(rng.uniform(6, 10) - np.hypot(x, y), 0, 1))


def drawing(rng):
    image = Image.new("L", (SIDE, SIDE))
    ImageDraw.Draw(image).line(rng.integers(0, SIDE, 10).tolist(), fill=255)
    return np.asarray(image)


def scene(rng):
    coarse = Image.fromarray(rng.integers(0, 256, (16, 16), dtype=np.uint8))
    return coarse.resize((4 * SIDE, 4 * SIDE), Image.Resampling.BICUBIC)


def items_of(rng):
    parts = [*["train"] * rng.integers(7, 11), *["val", "test"] * rng.integers(1, 3)]
    kinds = [(label, part) for label in CLASSES for part in parts]
    ids = rng.permutation(200)[: len(kinds)].tolist()
    return [Item(n, *kind, photo(rng), blob(rng)) for n, kind in zip(ids, kinds, strict=True)]


def save(path, pixels):
    path.parent.mkdir(parents=True, exist_ok=True)
    is_exact = path.suffix == ".jpg" and pixels.min() > 0  # so that a photograph stays the same
    Image.fromarray(pixels).save(path, "PNG" if is_exact else None)


def text(path, *lines):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("\n".join(lines) + "\n")


class Read:
    def __init__(self, path, **settings):
        config, lines = with_settings(config_from({"data": str(path)}, at="test"), settings), []
        images = own_images(config, (1, SIDE, SIDE), lines.append)
        self.data, self.classes, self.said = images.dataset, images.classes, "\n".join(lines)
        self.warnings = "\n".join(line for line in lines if line.startswith("warning: "))
        self.counts = len(self.data.images), len(self.data.test_images)

    def side(self, is_test):
        """The pixels and the class of each training or test image."""
        data = self.data
        pairs = (data.test_images, data.test_labels) if is_test else (data.images, data.labels)
        return sorted((x.tobytes(), self.classes[y]) for x, y in zip(*pairs, strict=True))


def fill(root, rng, *patterns, count=10, make=photo):
    """Writes `count` images for each pattern; one without `{}` is a folder."""
    for pattern in patterns:
        for number in range(count):
            name = pattern if "{" in pattern else f"{pattern}/{{}}.png"
            save(root / name.format(number), make(rng))
    return root


def _files(image, mask, table="", header="", row="", **parts):
    """Returns a writer that fills in the patterns for each item; `parts` renames the splits."""

    def write(root, items):
        tables, numbers = {}, {}
        for item in items:
            number = numbers[item.label, item.part] = numbers.get((item.label, item.part), -1) + 1
            flags = ", ".join(str(int(item.label == name)) for name in CLASSES)
            words = item._asdict() | {"n": number, "flags": flags, "age": 20 + item.id % 60}
            words |= {"part": parts.get(item.part, item.part), "sex": "fm"[item.id % 2]}
            save(root / image.format(**words), item.pixels)
            save(root / mask.format(**words), item.mask)
            tables.setdefault(table.format(**words), []).append(row.format(**words))
        for name, rows in tables.items() if table else ():
            text(root / name, *filter(None, [header, *rows]))

    return write


def _kaggle(root, items):
    _files("chest/{part}/{label}/{id}.jpg", "chest/{part}/{label}/{id}.png")(root, items)
    save(root / "preview.png", items[0].pixels.T)
    save(root / "chest" / "train" / "overview.png", items[1].pixels.T)


def _intel(root, items):
    _files("seg_{part}/seg_{part}/{label}/{id}.jpg", "regions/{label}/{id}.png")(root, items)
    for item in items[:12]:
        save(root / "seg_pred" / "seg_pred" / f"p{item.id}x.jpg", item.pixels.T)


def _voc(root, items):
    root /= "VOCdevkit/VOC2012"
    _files("JPEGImages/2007_{id:06}.jpg", "SegmentationClass/2007_{id:06}.png")(root, items)
    for name in ("train", "val", "test", "trainval"):
        listed = (f"2007_{item.id:06}" for item in items if item.part in name)
        text(root / "ImageSets" / "Main" / f"{name}.txt", *listed)
    text(root / "labels.csv", *(f"2007_{item.id:06},{item.label}" for item in items))


def _tiny_imagenet(root, items):
    root /= "tiny-imagenet-200"
    training = [item for item in items if item.part == "train"]
    _files("train/{label}/images/{label}_{n}.jpg", "masks/{label}_{n}.png")(root, training)
    table = ("val/val_annotations.txt", "", "val_{id}.jpg\t{label}\t0\t{age}\t{id}\t62")
    tests = [item for item in items if item.part != "train"]
    _files("val/images/val_{id}.jpg", "masks/val_{id}.png", *table)(root, tests)


def _isic(root, items):
    _files(
        "ISIC_{part}_Input/ISIC_{id:07}.jpg",
        "ISIC_{part}_Truth/ISIC_{id:07}_segmentation.png",
        *("ISIC_{part}_GroundTruth.csv", f"image,{','.join(CLASSES)}", "ISIC_{id:07},{flags}"),
        train="Training",
        val="Validation",
        test="Test",
    )(root, items)
    rows = (f"ISIC_{item.id:07},{'ab'[item.id % 2]}rm" for item in items if item.part == "train")
    text(root / "ISIC_Training_Metadata.csv", "image,anatomy", *rows)


def _hugging_face(root, items):
    _files("data/{part}/{id}.jpg", "data/{part}/{id}_m.png", val="validation")(root, items)
    for part, folder in (("train", "train"), ("val", "validation"), ("test", "test")):
        rows = ({"file_name": f"{i.id}.jpg", "kind": i.label} for i in items if i.part == part)
        text(root / "data" / folder / "metadata.jsonl", *map(json.dumps, rows))


def _zipped(root, items):
    LAYOUTS["Kvasir"](root / "kvasir-v2", items)
    return shutil.make_archive(root, "gztar", root)


LAYOUTS = {
    "ImageFolder": _files("{part}/{label}/{n}.jpg", "{part}/{label}/{n}_mask.png"),
    "MVTec": _files("{label}/{part}/any/{n:03}.png", "{label}/ground_truth/{part}/{n:03}_mask.png"),
    "NEU": _files(
        "{part}/{label}/{label}_{id}.bmp",
        "{part}/{label}/{label}_{id}.png",
        train="IMAGES",
        val="Validation_Images",
        test="Validation_Images",
    ),
    "Kaggle, with previews": _kaggle,
    "Intel scenes": _intel,
    "BUSI": _files(
        "Dataset_BUSI_with_GT/{label}/{part}/{label} ({n}).png",
        "Dataset_BUSI_with_GT/{label}/{part}/{label} ({n})_mask.png",
    ),
    "Kvasir": _files("{part}_set/{label}/images/c{id}x.jpg", "{part}_set/{label}/gt/c{id}x.jpg"),
    "DRIVE": _files(
        "DRIVE/{part}/images/{label}/{id}_{part}.tif",
        "DRIVE/{part}/1st_manual/{label}/{id}_manual1.gif",
        train="training",
    ),
    "Cityscapes": _files(
        "leftImg8bit/{part}/{label}/{label}_{id:06}_000019_leftImg8bit.png",
        "gtFine/{part}/{label}/{label}_{id:06}_000019_gtFine_color.png",
    ),
    "CycleGAN": _files("{part}_{label}/{n}.jpg", "{part}_{label}/{n}.png"),
    "Roboflow": _files(
        "{part}/{label[0]}{n}.jpg",
        "{part}/{label[0]}{n}_mask.png",
        *("{part}/_classes.csv", f"filename, {', '.join(CLASSES)}", "{label[0]}{n}.jpg, {flags}"),
        val="valid",
    ),
    "YOLO": _files(
        "images/{part}2017/{id:012}.jpg",
        "stuff/{part}2017/{id:012}.png",
        *("annotations/{part}.csv", "id,breed", "{id:012},{label}"),
    ),
    "Pascal VOC": _voc,
    "Oxford pets": _files(
        "images/{label}_{id}.jpg",
        "annotations/trimaps/{label}_{id}.png",
        *("annotations/{part}.txt", "#Image CLASS", "{label}_{id} {label}"),
        train="trainval",
    ),
    "tiny-imagenet": _tiny_imagenet,
    "ISIC": _isic,
    "Hugging Face": _hugging_face,
    "CheXpert": _files(
        "small/{part}/patient{id:05}/study1/view1.jpg",
        "small/{part}/patient{id:05}/study1/view1.png",
        "small/{part}.csv",
        "Path,Sex,Age,Finding",
        "CheXpert/{part}/patient{id:05}/study1/view1.jpg,{sex},{age},{label}",
        val="valid",
    ),
    "COVID chest X-rays": _files(
        "images/x{id}.jpg",
        "lungs/x{id}.png",
        "metadata.csv",
        "patientid,sex,age,finding,usage,filename",
        "p{id},{sex},{age},{label},{part},x{id}.jpg",
        train="Training",
        val="PublicTest",
        test="PrivateTest",
    ),
    "nnU-Net": _files(
        "Dataset007/images{part}/case_{id:03}_0000.png",
        "Dataset007/labels{part}/case_{id:03}.png",
        *("Dataset007/classes.tsv", "file\tdiagnosis", "case_{id:03}_0000.png\t{label}"),
        train="Tr",
        val="Ts",
        test="Ts",
    ),
    "Plant Pathology": _files(
        "images/{part}_{id}.jpg",
        "images/{part}_{id}.png",
        *("plants.csv", f"image_id,{','.join(CLASSES)}", "{part}_{id},{flags}"),
    ),
    "an archive": _zipped,
}
