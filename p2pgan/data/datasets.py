"""The `Dataset` that every source of images becomes, and the built-in ones.

Test images are kept apart from here on, and serve only for scores.
"""

import gzip
import hashlib
import importlib.util
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple, Self

import numpy as np
import numpy.typing as npt

from p2pgan.config.image_form import LABELS_MAX, VOID
from p2pgan.config.run import RunConfig
from p2pgan.data.benchmarks.read import (
    MissingDataError,
    elsewhere,
    files_at,
    folder_of,
    note_of,
    read_published,
)
from p2pgan.errors import DataError, unknown_name
from p2pgan.pixels import ImagesU8, Indices, Labels

# Says which images a site held out, in a form that outlasts changes to the images and the reader.
#
# An image is known by a short digest of its source, never by its name or its patient. Only test
# images are listed, since a list of the others would tell whether an image was trained on.

Flags = npt.NDArray[np.bool_]


class Split(NamedTuple):
    """The test images of one site."""

    tests: frozenset[str]
    """The digest of each test image."""
    training: str
    """One digest of all other images together; empty if it is not known."""

    @classmethod
    def of(cls, keys: Sequence[bytes], is_test: Flags) -> Self:
        """Returns the split of the images with these source digests."""
        tests = (key for key, each in zip(keys, is_test, strict=True) if each)
        training = sorted(key for key, each in zip(keys, is_test, strict=True) if not each)
        return cls(frozenset(map(_digest, tests)), _digest(b"".join(training)))

    def flags(self, keys: Sequence[bytes]) -> Flags:
        """Returns which of the images with these source digests it holds out."""
        return np.array([_digest(key) in self.tests for key in keys], bool)


def _digest(content: bytes) -> str:
    return hashlib.blake2b(content, digest_size=8).hexdigest()


def restored(stored: Sequence[Split], keys: Sequence[bytes], is_test: Flags) -> Flags:
    """Returns the test images by the stored split that fits these images best.

    `is_test` is how they would be split now. It stands if no stored split knows two of them, as
    with the images of another site.
    """
    now = Split.of(keys, is_test)
    if now in stored:
        return is_test

    def fit(flags: Flags) -> tuple[bool, int]:
        return Split.of(keys, flags) in stored, int(flags.sum())

    best = max((split.flags(keys) for split in stored), key=fit, default=is_test)
    return best if 2 <= best.sum() < len(keys) else is_test


FOLDER = "folder"
"""Kind of a data set that is any folder of images."""

SITES = "sites"
"""Kind of a data set that is a folder with a subfolder for each node."""

OWN = "own"
"""Data set name for a node's own images."""

MEMORY = "memory"
"""Kind of a data set that a Python program passes in (`p2pgan.data.memory`)."""

FOLDER_SHAPE = (3, 128, 128)
"""Default shape of a folder's images: CelebA's size in the thesis."""

PER_IMAGE = ("images", "labels", "targets", "patients", "masks")
"""The arrays of a `Dataset` with a row for each training image. Each has a twin `test_NAME`."""

_DIGITS_TEST_IMAGES = 197
"""The size of the digits' test split. It leaves 1,600 for training: 16 for each of 100 nodes."""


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
    """A single network's targets, `[M, ...]`, if they are not class labels. `images` may then be
    float32 inputs of any shape."""
    test_targets: npt.NDArray[Any] | None = None
    patients: Labels | None = None
    """The group number of each training image, as `site.together` groups them."""
    test_patients: Labels | None = None
    """The group number of each test image, numbered like `patients`."""
    unit: str = "image"
    """The largest unit that is certain to lie in one group: `image`, `file`, or `patient` if every
    image has a certain id."""
    masks: ImagesU8 | None = None
    """The label number of each pixel of the training images, `[M, H, W]`; 0 is the background,
    and 255 marks the values of `mask_void`."""
    test_masks: ImagesU8 | None = None
    splits: tuple[Split, ...] = ()
    """Which images each site has held out; empty unless they are a user's images."""

    def _without_void(self) -> Dataset:
        """Returns the data set with background in the place of its masks' void pixels."""
        if self.masks is None or self.test_masks is None:
            return self
        masks, test_masks = (one * (one != VOID) for one in (self.masks, self.test_masks))
        return replace(self, masks=masks, test_masks=test_masks)

    def patients_of(self, shard: Labels) -> Labels:
        """Returns the patient number of each training image whose index is in `shard`.

        If the data set has no patient information, each image counts as a separate patient.
        """
        return np.arange(len(shard)) if self.patients is None else self.patients[shard]

    @property
    def training_targets(self) -> npt.NDArray[Any]:
        return self.labels if self.targets is None else self.targets

    @property
    def held_out_targets(self) -> npt.NDArray[Any]:
        return self.test_labels if self.test_targets is None else self.test_targets

    @property
    def image_shape(self) -> tuple[int, int, int]:
        """The shape of one image, as `(channels, height, width)`."""
        channels, height, width = self.images.shape[1:]
        return channels, height, width

    def reduced(self, count: int, rng: np.random.Generator) -> Dataset:
        """Returns a copy with `count` training images, sampled without replacement.

        Raises:
            DataError: if the data set has fewer than `count` training images.
        """
        if count > len(self.images):
            raise DataError(
                expected=f"at most {len(self.images)}, the number of training images in "
                f"`{self.name}`",
                got=f"`{count}`",
                at="images",
            )
        return self.subset(np.sort(rng.permutation(len(self.images))[:count]))

    def subset(self, training: np.ndarray, tests: np.ndarray | slice = slice(None)) -> Dataset:
        """Returns a copy with only these training and test images, and all that goes with them."""
        arrays: dict[str, Any] = {}
        for name in PER_IMAGE:
            for key, chosen in ((name, training), (f"test_{name}", tests)):
                if (values := getattr(self, key)) is not None:
                    arrays[key] = values[chosen]
        return replace(self, **arrays)


def load(name: str, data_dir: Path) -> Dataset:
    """Loads and checks one of `DATASETS`, given the folder with the downloaded data sets.

    Raises:
        DataError: for an unknown name or a damaged file.
        MissingDataError: if a file is missing.
    """
    if kind_of(name) not in _LOADERS:
        raise DataError(
            message=f"`{name}` already has separate images for each node, so it cannot be split",
            at="--dataset",
        )
    return _LOADERS[name](data_dir)


def kind_of(name: str) -> str:
    """Returns the part of a data set's name before the colon, such as `folder` for `folder:PATH`.

    The result is one of `DATASETS`, `folder`, `sites`, `memory` or `own`.

    Raises:
        DataError: if the name is not known.
    """
    kind, _, path = name.partition(":")
    if name == OWN or (kind in (FOLDER, SITES, MEMORY) and path):
        return kind
    if name not in _LOADERS:
        known = (*DATASETS, "folder:PATH", "sites:PATH", OWN)
        raise unknown_name(DataError, "a known data set", name=name, known=known, at="--dataset")
    return name


def _digits(data_dir: Path) -> Dataset:
    """Returns scikit-learn's 1,797 digits of 8 x 8 pixels: 1,600 for training and 197 for tests.

    The images are stably sorted by class, and 197 evenly spaced ones become the test split, so
    every class contributes its share. Each split keeps the file order. Values `0 … 16` become `0 …
    255`.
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
    """Returns scikit-learn's digits as rows of 64 pixels and a label.

    It reads the package's CSV file directly if possible, because importing scikit-learn is slow.
    """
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
    """Loads MNIST or CIFAR-10 with its official split."""
    with files_at(folder_of(name, data_dir)) as files:
        if not files.has(name) and (other := elsewhere(name, data_dir)):
            raise MissingDataError(
                message=f"the data set `{name}` is missing, but `{other}` has files in its format",
                got=f"no files, but some of its format in `{other}`",
                at=str(files.place),
                hint=f"run `p2pgan data download {name}`, or use those files with `--dataset "
                f"folder:{other}`",
            )
        training, tests = (read_published(name, files, is_test=each) for each in (False, True))
    return Dataset(
        name=name,
        images=training.images,
        labels=training.labels,
        test_images=tests.images,
        test_labels=tests.labels,
        classes=10,
        note=note_of(training, tests),
    )


_LOADERS: dict[str, Callable[[Path], Dataset]] = {
    "digits": _digits,
    "mnist": partial(_published, "mnist"),
    "cifar10": partial(_published, "cifar10"),
}

DATASETS = tuple(_LOADERS)
"""The names that `load` knows."""


TEST_MIN = 2
"""Fewest test images: FID needs a covariance."""


@dataclass(frozen=True, eq=False)
class RunImages:
    """The images that this process has loaded, with the indices that belong to each node."""

    dataset: Dataset
    whole: Dataset
    """The full data set. `dataset` is a subset of it if the setting `images` limits the count."""
    classes: tuple[str, ...] = ()
    """Class names by label, for a node's own or in-memory images."""
    sites: Mapping[str, tuple[Indices, Indices | None]] = field(default_factory=dict)
    """Positions of the training images of each node, and of the test images that only it has."""
    plan: str | None = None
    """The value of `site.plan` by which the images were read."""


def labels_shown(masks_MHW: ImagesU8) -> np.ndarray:
    """Returns which label numbers each mask has, `[M, 1 + LABELS_MAX]`. No mask has the label 0."""
    shown = np.zeros((len(masks_MHW), 1 + LABELS_MAX), bool)
    for row, mask_HW in zip(shown, masks_MHW, strict=True):
        row[1:] = np.bincount(mask_HW.ravel(), minlength=len(row))[1 : len(row)]
    return shown


def has_own(config: RunConfig) -> bool:
    """Whether each node has a separate data set, rather than a shard of a common one."""
    return config.data is not None or kind_of(config.dataset) in (OWN, SITES)


def is_public(config: RunConfig) -> bool:
    """Whether a run trains on a built-in data set."""
    return config.dataset in DATASETS and config.data is None
