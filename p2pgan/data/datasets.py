"""Loads a data set (digits, MNIST, CIFAR-10 or a folder) as uint8 arrays.

Test images are kept apart from here on, and serve only for scores.
"""

import gzip
import importlib.util
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from p2pgan import optional
from p2pgan.data.types import ImagesU8, Labels
from p2pgan.errors import DataError, unknown_name
from p2pgan.pixels import scaled as scaled
from p2pgan.pixels import to_float as to_float
from p2pgan.pixels import to_uint8 as to_uint8
from p2pgan.seeds import EVERYONE, stream

FOLDER = "folder"
"""Kind of a data set that is any folder of images."""

SITES = "sites"
"""Kind of a data set that is a folder with a subfolder for each node."""

OWN = "own"
"""Data set name for a node's own images."""

MEMORY = "memory"
"""Kind of a data set that a program has handed over (`p2pgan.data.memory`)."""

FOLDER_SHAPE = (3, 128, 128)
"""Default shape of a folder's images: CelebA's size in the thesis."""

_DIGITS_TEST_IMAGES = 197
"""Leaves 1,600 for training: 100 nodes with a batch of 16 each."""


@dataclass(frozen=True, eq=False)
class Dataset:
    """Images of one shape with their labels, cut into a training and a test part."""

    name: str
    images: ImagesU8
    """Training images, uint8, shape `[M, C, H, W]`."""
    labels: Labels
    """Their classes, int64, shape `[M]`."""
    test_images: ImagesU8
    """Test images, uint8, shape `[M', C, H, W]`; never trained on."""
    test_labels: Labels
    """Their classes, int64, shape `[M']`."""
    classes: int
    """Number of classes; labels lie in `0 … classes - 1`."""
    note: str = ""
    """A caveat for the results, such as missing files."""
    class_names: tuple[str, ...] = ()
    """A folder's class names, by label."""
    targets: npt.NDArray[Any] | None = None
    """What a single network learns where that is no labels, `[M, ...]`. Its `images` may be float32
    inputs of any shape."""
    test_targets: npt.NDArray[Any] | None = None
    patients: Labels | None = None
    """A number for each training image, equal within a group of `site.together`."""

    def patients_of(self, shard: Labels) -> Labels:
        """Returns the patients of some training images; without groups, each image is one."""
        return np.arange(len(shard)) if self.patients is None else self.patients[shard]

    @property
    def training_targets(self) -> npt.NDArray[Any]:
        return self.labels if self.targets is None else self.targets

    @property
    def held_out_targets(self) -> npt.NDArray[Any]:
        return self.test_labels if self.test_targets is None else self.test_targets

    @property
    def image_shape(self) -> tuple[int, int, int]:
        """`(C, H, W)`."""
        channels, height, width = self.images.shape[1:]
        return channels, height, width

    def reduced(self, count: int, rng: np.random.Generator) -> "Dataset":
        """A copy with `count` training images, sampled without replacement.

        Raises:
            DataError: if there are fewer.
        """
        if count > len(self.images):
            raise DataError(
                expected=f"at most {len(self.images)}, the training images of `{self.name}`",
                got=f"`{count}`",
                at="images",
            )
        chosen = np.sort(rng.permutation(len(self.images))[:count])
        targets = None if self.targets is None else self.targets[chosen]
        images, labels = self.images[chosen], self.labels[chosen]
        return replace(self, images=images, labels=labels, targets=targets)


def load(
    name: str,
    data_dir: Path,
    *,
    image_shape: tuple[int, int, int] = FOLDER_SHAPE,
    seed: int = 0,
    reading: "optional.folders.ReadOptions | None" = None,
) -> Dataset:
    """A data set, read from its publishers' files and checked, or from a folder of images.

    Args:
        name: one of `DATASETS`, or `folder:PATH`.
        data_dir: the folder that holds one folder per data set, and the start of a relative PATH
            that is not in the working directory; `digits` does not need it.
        image_shape: the target shape of a folder's images; the others have a shape of their own.
        seed: decides which of a folder's images are for tests; the others have a cut of their own.
        reading: how a folder is read.
    Raises:
        DataError: for an unknown name or a damaged file.
        MissingDataError: if a file is not there.
    """
    kind = kind_of(name)
    if kind == FOLDER:
        return _folder(
            name.partition(":")[2],
            data_dir,
            image_shape,
            seed,
            reading or optional.folders.AS_IT_IS,
        )
    if kind not in _LOADERS:
        raise DataError(
            expected="one data set, which can be cut into shards",
            got=f"`{name}`, where every node has images of its own",
            at="--dataset",
        )
    return _LOADERS[kind](data_dir)


def kind_of(name: str) -> str:
    """A data set's name without its path: one of `DATASETS`, `folder`, `sites`, `memory` or `own`.

    Raises:
        DataError: if there is none of that name.
    """
    kind, _, path = name.partition(":")
    if name == OWN or (kind in (FOLDER, SITES, MEMORY) and path):
        return kind
    if name not in _LOADERS:
        known = (*DATASETS, "folder:PATH", "sites:PATH", OWN)
        raise unknown_name(DataError, "a known data set", name=name, known=known, at="--dataset")
    return name


def _digits(data_dir: Path) -> Dataset:
    """The 1,797 images of 8 x 8 in scikit-learn, cut into 1,600 for training and 197 for tests.

    The rule of the cut: images sorted by class (in file order within a class), then 197 evenly
    spaced ones are the test images, so that every class gives its share; each part is in file
    order. Values `0 … 16` become `0 … 255`.
    """
    del data_dir  # they come with the installation
    table = _digits_table()
    pixels, labels = table[:, :-1], table[:, -1].astype(np.int64)
    images = np.rint(pixels * (255 / 16)).astype(np.uint8).reshape(-1, 1, 8, 8)
    total = len(labels)
    every = (2 * np.arange(_DIGITS_TEST_IMAGES) + 1) * total // (2 * _DIGITS_TEST_IMAGES)
    is_test = np.zeros(total, dtype=bool)
    is_test[np.argsort(labels, kind="stable")[every]] = True
    return Dataset(
        name="digits",
        images=images[~is_test],
        labels=labels[~is_test],
        test_images=images[is_test],
        test_labels=labels[is_test],
        classes=10,
    )


def _digits_table() -> npt.NDArray[np.float64]:
    """64 pixel values and a label per row; read without importing scikit-learn, which is slow."""
    spec = importlib.util.find_spec("sklearn")
    if spec is not None and spec.origin is not None:
        path = Path(spec.origin).parent / "datasets" / "data" / "digits.csv.gz"
        if path.is_file() and _is_digits_table(table := _read_csv(path)):
            return table
    from sklearn.datasets import load_digits

    bunch = load_digits()
    return np.column_stack([bunch.data, bunch.target]).astype(np.float64)


@cache
def _read_csv(path: Path) -> npt.NDArray[np.float64]:
    with gzip.open(path, "rt", encoding="ascii") as file:
        return np.loadtxt(file, delimiter=",")


def _is_digits_table(table: npt.NDArray[np.float64]) -> bool:
    if table.shape != (1797, 65):
        return False
    pixels, labels = table[:, :-1], table[:, -1]
    return bool(pixels.min() >= 0 and pixels.max() <= 16 and set(labels) == set(range(10)))


def _published(name: str, data_dir: Path) -> Dataset:
    """MNIST or CIFAR-10, with the publishers' own cut."""
    with optional.benchmarks.files_at(optional.benchmarks.folder_of(name, data_dir)) as files:
        if not files.has(name) and (other := optional.benchmarks.elsewhere(name, data_dir)):
            raise optional.benchmarks.MissingDataError(
                expected=f"the data set `{name}`",
                got=f"no files, but some of its format in `{other}`",
                at=str(files.place),
                hint="move them here, or read them as another data set: `--dataset folder:PATH`; "
                f"`p2pgan data download {name}` fetches it",
            )
        training, tests = (
            optional.benchmarks.read_published(name, files, is_test=each) for each in (False, True)
        )
    return Dataset(
        name=name,
        images=training.images,
        labels=training.labels,
        test_images=tests.images,
        test_labels=tests.labels,
        classes=10,
        note=optional.benchmarks.note_of(training, tests),
    )


def _folder(
    path: str,
    data_dir: Path,
    shape: tuple[int, int, int],
    seed: int,
    reading: "optional.folders.ReadOptions",
) -> Dataset:
    place = folder_at(path, data_dir)
    if not place.exists() and not optional.archives.archive_of(place):
        raise optional.benchmarks.MissingDataError(
            expected="a folder of images", got="no such folder", at=str(place)
        )
    note = ""
    if not Path(path).is_absolute() and Path(path).exists() and (data_dir / path).exists():
        note = "the folder in the working directory, not the one among the data sets"
    if wanted := reading.wanted:
        own = optional.own_images.read_own(place, wanted, store=reading.store, say=reading.say)
        return replace(own.dataset, name=FOLDER, note=note, class_names=own.classes)
    found = optional.folders.read_folder(
        place, shape, stream(seed, EVERYONE, "test-images"), reading
    )
    cut, note = found.test_images, "; ".join(filter(None, [note, found.note]))
    return Dataset(
        name=FOLDER,
        images=found.images[cut:],
        labels=found.labels[cut:],
        test_images=found.images[:cut],
        test_labels=found.labels[:cut],
        classes=found.classes,
        note=note,
        class_names=found.names,
    )


def folder_at(path: str, data_dir: Path) -> Path:
    """The folder in the working directory, or else in that of the data sets."""
    here = Path(path).expanduser()
    return here if here.exists() or optional.archives.archive_of(here) else data_dir / here


_LOADERS: dict[str, Callable[[Path], Dataset]] = {
    "digits": _digits,
    "mnist": partial(_published, "mnist"),
    "cifar10": partial(_published, "cifar10"),
}

DATASETS = tuple(_LOADERS)
"""The names that `load` knows."""
