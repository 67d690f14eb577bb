"""File names, checksums and mirrors of MNIST and CIFAR-10.

Checksums are SHA-256. Those of the files as served verify a download. Those of the unpacked
contents show whether a file on disk is the original.
"""

from dataclasses import dataclass

MNIST_FOLDER = "mnist"
MNIST_TRAIN = ("train-images-idx3-ubyte", "train-labels-idx1-ubyte", 60_000)
MNIST_TEST = ("t10k-images-idx3-ubyte", "t10k-labels-idx1-ubyte", 10_000)
"""Names of the image and label files, and how many images the publishers' files hold."""

CIFAR_FOLDER = "cifar-10-batches-bin"
CIFAR_TRAIN = tuple(f"data_batch_{number}.bin" for number in range(1, 6))
CIFAR_TEST = ("test_batch.bin",)
CIFAR_BATCH_IMAGES = 10_000
CIFAR_BATCH_BYTES = CIFAR_BATCH_IMAGES * (1 + 3 * 32 * 32)

LABELS = {
    "mnist": tuple(map(str, range(10))),
    "cifar10": (
        *("airplane", "automobile", "bird", "cat", "deer"),
        *("dog", "frog", "horse", "ship", "truck"),
    ),
}
"""Names of each data set's classes, by label."""

CONTENTS = {
    "mnist": {
        "train-images-idx3-ubyte": (
            "ba891046e6505d7aadcbbe25680a0738ad16aec93bde7f9b65e87a2fc25776db"
        ),
        "train-labels-idx1-ubyte": (
            "65a50cbbf4e906d70832878ad85ccda5333a97f0f4c3dd2ef09a8a9eef7101c5"
        ),
        "t10k-images-idx3-ubyte": (
            "0fa7898d509279e482958e8ce81c8e77db3f2f8254e26661ceb7762c4d494ce7"
        ),
        "t10k-labels-idx1-ubyte": (
            "ff7bcfd416de33731a308c3f266cc351222c34898ecbeaf847f06e48f7ec33f2"
        ),
    },
    "cifar10": {
        "data_batch_1.bin": "cee916563c9f80d84e3cc88e17fdc0941787f1244f00a67874d45b261883ada5",
        "data_batch_2.bin": "a591ca11fa1708a91ee40f54b3da4784ccd871ecf2137de63f51ada8b3fa57ed",
        "data_batch_3.bin": "bbe8596564c0f86427f876058170b84dac6670ddf06d79402899d93ceea26f67",
        "data_batch_4.bin": "014e562d6e23c72197cc727519169a60359f5eccd8945ad5a09d710285ff4e48",
        "data_batch_5.bin": "755304fc0b379caeae8c14f0dac912fbc7d6cd469eb67a1029a08a39453a9add",
        "test_batch.bin": "8e2eb146ae340b09e24670f29cabc6326dba54da8789dab6768acf480273f65b",
    },
}
"""SHA-256 of each file's unpacked contents, by data set and name."""

FOLDERS = {"mnist": MNIST_FOLDER, "cifar10": CIFAR_FOLDER}
"""Each downloadable data set's folder in the data directory."""

OTHER_FOLDERS = {
    "mnist": ("raw", "datasets", "mnist-dataset", "mnist-in-csv", "mnist_data"),
    "cifar10": (
        *("cifar-10-batches-py", "cifar-10-batches-py-target", "cifar-10-binary"),
        *("cifar-10-python", "cifar10-python", "cifar10", "cifar-10", "datasets"),
    ),
}
"""Folder names used by torchvision, Keras, Kaggle and unpacked archives."""

ARCHIVES = {
    "mnist": ("mnist.zip", "mnist.tar.gz", "mnist-dataset.zip", "mnist-in-csv.zip"),
    "cifar10": (
        *("cifar-10-binary.tar.gz", "cifar-10-python.tar.gz", "cifar-10-batches-py.tar.gz"),
        *("cifar-10-binary.tar", "cifar-10-python.tar", "cifar10-python.zip", "cifar10.zip"),
    ),
}
"""Customary archive names of each data set."""

MNIST_NPZ = "mnist.npz"
MNIST_TRAIN_CSV = ("mnist_train.csv", "fashion-mnist_train.csv")
MNIST_TEST_CSV = ("mnist_test.csv", "fashion-mnist_test.csv")

FILE_NAMES = {
    "mnist": (*CONTENTS["mnist"], MNIST_NPZ, *MNIST_TRAIN_CSV, *MNIST_TEST_CSV),
    "cifar10": (*CONTENTS["cifar10"], *(stem.removesuffix(".bin") for stem in CONTENTS["cifar10"])),
}
"""File names of each data set in all supported formats."""


@dataclass(frozen=True)
class Remote:
    """A file to download, with its checksum and the mirrors that serve it."""

    name: str
    sha256: str
    mirrors: tuple[str, ...]
    """Folders to try in this order; the file's name is appended."""


_MNIST_MIRRORS = (
    "https://ossci-datasets.s3.amazonaws.com/mnist/",
    "https://storage.googleapis.com/cvdf-datasets/mnist/",
    "https://yann.lecun.com/exdb/mnist/",
)
_CIFAR_MIRRORS = (
    "https://www.cs.toronto.edu/~kriz/",
    "https://storage.googleapis.com/s4tf-hosted-binaries/datasets/CIFAR10/",
)

REMOTES = {
    "mnist": (
        Remote(
            "train-images-idx3-ubyte.gz",
            "440fcabf73cc546fa21475e81ea370265605f56be210a4024d2ca8f203523609",
            _MNIST_MIRRORS,
        ),
        Remote(
            "train-labels-idx1-ubyte.gz",
            "3552534a0a558bbed6aed32b30c495cca23d567ec52cac8be1a0730e8010255c",
            _MNIST_MIRRORS,
        ),
        Remote(
            "t10k-images-idx3-ubyte.gz",
            "8d422c7b0a1c1c79245a5bcf07fe86e33eeafee792b84584aec276f5a2dbc4e6",
            _MNIST_MIRRORS,
        ),
        Remote(
            "t10k-labels-idx1-ubyte.gz",
            "f7ae60f92e00ec6debd23a6088c31dbd2371eca3ffa0defaefb259924204aec6",
            _MNIST_MIRRORS,
        ),
    ),
    "cifar10": (
        Remote(
            "cifar-10-binary.tar.gz",
            "c4a38c50a1bc5f3a1c5537f2155ab9d68f9f25eb1ed8d9ddda3db29a59bca1dd",
            _CIFAR_MIRRORS,
        ),
    ),
}
"""The files to download for each data set."""
