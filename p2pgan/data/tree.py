"""Which images a folder holds, and what its subfolders say of them: class, part, patient.

Nothing is left out without a word: what is no image is counted, and where subfolders can be
understood in two ways, the error names them.
"""

import os
import unicodedata
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from p2pgan.data.image_file import SUFFIXES
from p2pgan.errors import DataError, nearest
from p2pgan.files import natural

TRAINING: Final = ("train", "training")
TESTS: Final = ("val", "valid", "validation", "test", "testing")
"""Names of the topmost folders, where a data set comes with its parts."""

DICOM: Final = ".dcm"
"""What DICOM files are counted as, whatever their names."""

ADVICE: Final = {
    DICOM: "DCMTK's `dcmj2pnm +on2` turns it into 16-bit PNG, which is read",
    ".heic": "libheif's `heif-convert` turns it into JPEG, which is read",
    ".zip": "unpack it first",
}
"""How images that are not read become some that are."""

_SYSTEM: Final = "__MACOSX"
"""Left in unpacked archives; a name that begins with a dot is passed over as well."""


@dataclass(frozen=True, slots=True)
class Found:
    """A file that should hold an image."""

    inside: tuple[str, ...]
    """Its path in the folder: subfolders, then the name."""
    stamp: tuple[int, int, int]
    """Size, time of the last change in ns, and inode: another stamp, another content."""
    label: str = ""
    """Name of its class; empty if there are no classes."""
    is_test: bool | None = None
    """Which part it is in; `None` where the folder does not say."""
    others: tuple[str, ...] = ()
    """Its subfolders but those of its part and its class."""

    @property
    def stored(self) -> tuple[str, ...]:
        """`inside` as a cache has it."""
        return tuple(map(as_text, self.inside))


@dataclass(frozen=True)
class Tree:
    """The images of a folder."""

    root: Path
    files: tuple[Found, ...]
    """In the order of their names, those of a folder before those of its subfolders."""
    passed_over: Counter[str] = field(default_factory=Counter)
    """Files that are no images, by the end of their names."""

    @property
    def names(self) -> tuple[str, ...]:
        """Of the classes that are there, 2 before 10."""
        return tuple(sorted({file.label for file in self.files if file.label}, key=natural))

    @property
    def passed_over_text(self) -> str:
        """Which files are not read; empty if all are."""
        kinds = ", ".join(
            f"{count:,} {suffix or 'without a suffix'}"
            + (f" ({ADVICE[suffix]})" if suffix in ADVICE else "")
            for suffix, count in self.passed_over.most_common()
        )
        return f"passed over: {kinds}" if kinds else ""


def images_below(root: Path) -> Tree:
    """The images of a folder and all its subfolders, without classes.

    Raises:
        DataError: if it or a subfolder cannot be read.
    """
    if not root.is_dir():
        is_image = root.suffix.lower() in SUFFIXES
        hint = ("name its folder" if is_image else "unpack it first") if root.is_file() else ""
        got = "a file" if root.is_file() else "no such folder"
        raise DataError(expected="a folder of images", got=got, at=str(root), hint=hint)
    tree = Tree(root, ())
    files: list[Found] = []
    _collect(root, (), files, tree.passed_over, frozenset())
    return replace(tree, files=tuple(files))


def _collect(
    folder: Path,
    inside: tuple[str, ...],
    files: list[Found],
    others: Counter[str],
    above: frozenset[tuple[int, int]],
) -> None:
    """Adds what a folder holds, then what its subfolders hold; links are followed, once."""
    below = []
    try:
        own = folder.stat()
        if (own.st_dev, own.st_ino) in above:
            return
        with os.scandir(folder) as found:
            entries = sorted(found, key=lambda entry: entry.name)
        for entry in entries:
            if entry.name.startswith(".") or entry.name == _SYSTEM:
                continue
            suffix = os.path.splitext(entry.name)[1].lower()
            if entry.is_dir():
                below.append(entry.name)
            elif suffix in SUFFIXES and entry.is_file():
                stat = entry.stat()
                stamp = (stat.st_size, stat.st_mtime_ns, stat.st_ino)
                files.append(Found((*inside, entry.name), stamp))
            elif not suffix and entry.is_symlink() and not os.path.exists(entry.path):
                others[f"link that leads nowhere, `{'/'.join((*inside, entry.name))}`"] += 1
            else:
                others[DICOM if _is_dicom(folder / entry.name, suffix) else suffix] += 1
    except OSError as error:
        raise DataError(
            expected="a folder that can be read",
            got=error.strerror or str(error),
            at=str(error.filename or folder),
        ) from None
    above |= {(own.st_dev, own.st_ino)}
    for name in below:
        _collect(folder / name, (*inside, name), files, others, above)


def _is_dicom(path: Path, suffix: str) -> bool:
    """Scanners name such files by numbers, without a suffix that tells."""
    if suffix[1:].isalpha():
        return suffix in (DICOM, ".dicom")
    try:
        with path.open("rb") as file:
            return file.read(132)[128:] == b"DICM"
    except OSError:
        return False


def classified(tree: Tree, agreed: Sequence[str] = ()) -> Tree:
    """The same with the class and the part of every image.

    With agreed names, the class of an image is the one of its subfolders that has such a name, at
    any depth. Otherwise the topmost subfolders are classes. Topmost folders `train` and `val` or
    `test` are parts, with the classes in them.

    Args:
        tree: as `images_below` gives it.
        agreed: names of classes.
    Raises:
        DataError: if the subfolders can be understood in two ways, or a class has no agreed name.
    """
    files = _parted(tree, agreed)
    if agreed:
        names = {plain(name): name for name in agreed}
        return replace(tree, files=tuple(_named(tree.root, file, names) for file in files))
    tops = {file.others[0] for file in files if file.others}
    beside = [file for file in files if not file.others]
    if tops and beside:
        raise DataError(
            expected="images, or subfolders with the images of a class each",
            got="both",
            at=f"{tree.root.joinpath(*beside[0].inside)}, beside `{min(tops)}`",
        )
    if not tops:
        return replace(tree, files=tuple(files))
    _check_one_folder(tree.root, tops, files)
    spelled = spellings(tree.root, sorted(tops))
    files = [replace(file, label=spelled[file.others[0]], others=file.others[1:]) for file in files]
    return replace(tree, files=tuple(files))


def plain(name: str) -> str:
    """A name in the one form in which its accents count: file systems differ in it."""
    return unicodedata.normalize("NFC", as_text(name))


def as_text(name: str) -> str:
    """A file's name as it can be stored and shown: bytes that are no UTF-8 are spelled out."""
    return name.encode(errors="surrogateescape").decode(errors="backslashreplace")


def loose(name: str) -> str:
    """What is left of a name without case, accents, spaces, hyphens and underscores."""
    apart = unicodedata.normalize("NFKD", name).casefold()
    return "".join(sign for sign in apart if sign.isalnum())


def _parted(tree: Tree, agreed: Sequence[str]) -> list[Found]:
    """Each file with its part, if the topmost folders are parts, and with its other subfolders."""
    files = [replace(file, others=file.inside[:-1]) for file in tree.files]
    tops = {file.others[0] if file.others else "" for file in files}
    training = {top for top in tops if top.lower() in TRAINING}
    tests = {top for top in tops if top.lower() in TESTS}
    if not training or (training | tests) & set(agreed) or not (tests or tops == training):
        return files
    if tops - training - tests:
        beside = min(tops - training - tests) or "images"
        raise DataError(
            expected=f"the parts `{min(training)}` and `{min(tests)}` alone, or classes alone",
            got=f"`{beside}` beside them",
            at=str(tree.root),
            hint="if all are classes, name them: `classes = [...]`",
        )
    return [
        replace(file, is_test=file.others[0] in tests if tests else None, others=file.others[1:])
        for file in files
    ]


def _check_one_folder(root: Path, tops: set[str], files: Sequence[Found]) -> None:
    """Refuses one folder with folders in it: is it the class, or are they?"""
    below = {file.others[1] if len(file.others) > 1 else "" for file in files}
    if len(tops) == 1 and len(below) > 1 and "" not in below:
        (top,) = tops
        some = ", ".join(f"`{name}`" for name in sorted(below, key=natural)[:3])
        more = ", …" if len(below) > 3 else ""
        raise DataError(
            expected="subfolders that are classes",
            got=f"one, `{top}`, with {some}{more} in it",
            at=str(root),
            hint=f"if those are the classes, name the folder `{top}`; if `{top}` is one, say so: "
            f'`classes = ["{top}"]`',
        )


def spellings(root: Path, tops: Sequence[str]) -> dict[str, str]:
    """The class that each folder stands for; two that differ in their writing alone are refused."""
    first: dict[str, str] = {}
    for top in tops:
        other = first.setdefault(loose(top) or top, top)
        if plain(other) != plain(top):
            raise DataError(
                expected="classes with names of their own",
                got=f"`{other}` and `{top}`",
                at=str(root),
                hint="if they are one class, give them one name",
            )
    return {top: plain(top) for top in tops}


def _named(root: Path, file: Found, names: dict[str, str]) -> Found:
    """The file with its class, by the agreed name among its subfolders."""
    labels = [plain(folder) for folder in file.others]
    known = [label for label in labels if label in names]
    if len(set(known)) == 1:
        others = tuple(name for name in file.others if plain(name) != known[0])
        return replace(file, label=names[known[0]], others=others)
    listed = ", ".join(f"`{name}`" for name in names.values())
    if known:
        raise DataError(
            expected="images of one class in a folder",
            got=f"`{known[0]}` and `{known[1]}` in its path",
            at=str(root.joinpath(*file.inside[:-1])),
        )
    if not labels:
        raise DataError(
            expected=f"images in subfolders that are named as the classes, {listed}",
            got=f"`{file.inside[-1]}` beside them",
            at=str(root),
        )
    meant = {loose(name): name for name in names.values()}
    depth = next((depth for depth, label in enumerate(labels) if loose(label) in meant), 0)
    near = meant.get(loose(labels[depth]))
    place = root.joinpath(*file.inside[: len(file.inside) - len(file.others) + depth])
    raise DataError(
        expected=f"subfolders that are named as the classes, {listed}",
        got=f"`{labels[depth]}`",
        at=str(place),
        hint=f"it means `{near}`? Rename it" if near else nearest(labels[0], names.values()),
    )
