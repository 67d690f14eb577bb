"""Lists the images of a folder or archive, and reads class, split and group from subfolders.

Skipped files are counted, and ambiguous folder structures are errors. `layout.py` finds the split,
and `masks.py` finds further masks.
"""

import io
import os
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any, Final

import numpy as np
from PIL import Image

from p2pgan.data.archive import (
    FETCH,
    HEAD_BYTES,
    POINTER,
    Archive,
    archive_of,
    archive_stem,
    is_pointer,
)
from p2pgan.data.archive import SUFFIXES as ARCHIVES
from p2pgan.errors import DataError, unknown_name
from p2pgan.files import natural
from p2pgan.images.reading import dicom, nifti
from p2pgan.images.reading.decode import SUFFIXES, UNREADABLE
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.side_files import SIDECARS, Mention, SideFile, mentions, sidecar_table
from p2pgan.images.reading.words import MASK, common_folders, is_list_name, side_of, speaks_of_tests
from p2pgan.text.reading import check_size
from p2pgan.text.wording import names_text

TRAINING: Final = ("train", "training")
TESTS: Final = ("val", "valid", "validation", "dev", "eval", "evaluation", "test", "testing")
"""Names of top-level folders that define a split."""

DICOM: Final = ".dcm"
"""The category under which DICOM files are skipped without pydicom."""

DISC: Final = "DICOMDIR"
"""The index of a disc or an export of DICOM files, whose folders are patients and studies."""

IF_MOVED: Final = "check the path; if a run's images have moved, put a link to them here"

CONTACT_SHEET: Final = "contact-sheet.png"
"""The picture that `p2pgan data check` draws, perhaps among the images."""

_TABLE: Final = re.compile(r"(?i)(metadata|labels)\.[ct]sv|metadata\.jsonl|dataset\.json")

_TABLE_SUFFIXES: Final = (".csv", ".tsv", ".jsonl")

_SPLIT_SUFFIXES: Final = (*_TABLE_SUFFIXES, ".txt", ".json", ".lst", ".mat", ".xlsx")
"""The formats in which data sets publish their split."""

_SIDECARS_MIN: Final = 4
"""If at least this many tables are named after images, each describes only its own image."""

_TABLES_MAX: Final = 200
_TABLE_BYTES_MAX: Final = 1 << 27
"""More or larger files are not searched for labels, unless they have a name for it."""

NAMED_TABLE_BYTES_MAX: Final = 1 << 29
"""The size of the largest table that has such a name, or that the user names."""

_SKIPPED: Final = "that `site.skip` matches"

_LABEL_MAP: Final = re.compile(
    r"(?<![a-z])(aseg|aparc|wmparc|parc(ellation)?|atlas|rois?|lesions?|labels?(map)?|truth)(?![a-z])"
    r"|masks?[._]|seg[._]",
    re.IGNORECASE,
)
"""Matches further names that volumes of labels have."""

_DECLARED_MASK: Final = re.compile(r"(^|/)(labelsT[rs]/|sub-[^/]*_(dseg|probseg|mask)\.nii)")
"""Matches the paths that nnU-Net and BIDS reserve for segmentations."""


_KNOWN_MASKS: Final[dict[tuple[tuple[str, ...], tuple[int, int, int]], bool]] = {}
"""The cached results of `_is_mask` by path and stamp, since a start lists a folder several
times."""

_UNREAD: Final = {
    **dict.fromkeys(
        (".h5", ".hdf5", ".hdf"),
        "HDF5 is not read; convert it with `numpy.savez(OUT, images=h5py.File(FILE)[NAME])`",
    ),
    **dict.fromkeys(
        (".parquet", ".arrow"),
        "Parquet and Arrow are not read; open them with Hugging Face's `datasets.load_dataset`, "
        "and save each `row['image']` as a PNG file",
    ),
    **dict.fromkeys(
        (".hdr", ".img"), "Analyze is not read; `nib-convert FILE OUT.nii` converts it"
    ),
    **dict.fromkeys((".mgz", ".mgh"), "MGZ is not read; `nib-convert FILE OUT.nii` converts it"),
    **dict.fromkeys(
        (".nrrd", ".mha", ".mhd"),
        "NRRD and MetaImage are not read; `SimpleITK.WriteImage` converts them to NIfTI",
    ),
}
"""Formats of images that are not read, with a way to convert each."""

ADVICE: Final = {
    "masks": "`--masks` generates masks too; `--set site.keep_masks=true` takes them for images",
    ".xlsx": "saved as `metadata.csv`, a table gives classes and patients",
    ".csv": "`--labels FILE` reads classes and patients from a table of file names",
    **dict.fromkeys(nifti.SUFFIXES, nifti.INSTALL),
    DICOM: dicom.INSTALL,
    f"{POINTER}s": FETCH,
    DISC: "the folders beside it are not classes unless `classes` names them",
    ".heic": "libheif's `heif-convert` turns it into JPEG, which is read",
    **_UNREAD,
    **dict.fromkeys(ARCHIVES, "name the file itself to read it"),
    **dict.fromkeys(
        (".npy", ".npz"),
        "name the file itself to read it; if each holds one image, stack them first with "
        "`numpy.savez(OUT, images=..., labels=...)`",
    ),
}
"""Hints for skipped files, by suffix."""

_SYSTEM: Final = ("__MACOSX", "@eaDir", "#recycle", "$RECYCLE.BIN", "System Volume Information")
"""System folders of macOS, Synology and Windows."""


@dataclass(frozen=True, slots=True)
class ImageEntry:
    """An image file that was found in a folder but not decoded yet, with its class and split."""

    inside: tuple[str, ...]
    """Its path in the folder: subfolders, then the name."""
    stamp: tuple[int, int, int]
    """Size, modification time in ns, and inode; used to detect changes."""
    label: str = ""
    """Name of its class; empty if there are no classes."""
    is_test: bool | None = None
    """`None` if the folder defines no split."""
    others: tuple[str, ...] = ()
    """Its subfolders other than split and class."""
    patient: str = ""
    """Its patient, as a table or an array names it."""

    @property
    def stored(self) -> tuple[str, ...]:
        """The file's relative path with invalid UTF-8 escaped, which is its key in the cache."""
        return tuple(map(as_text, self.inside))

    @property
    def path(self) -> str:
        """The file's relative path as text."""
        return "/".join(self.stored)


@dataclass(frozen=True)
class ImageTree:
    """A listing of the image files in a folder or an archive, including subfolders."""

    root: Path
    rules: Rules
    files: tuple[ImageEntry, ...]
    """In the order of their names, those of a folder before those of its subfolders."""
    passed_over: Counter[str] = field(default_factory=Counter)
    """Counts of skipped files, by suffix."""
    is_disc: bool = False
    """Whether it has a `DISC`."""
    tables: tuple[tuple[tuple[str, ...], bytes], ...] = ()
    """The path and content of each table of labels."""
    masks: tuple[ImageEntry, ...] = ()
    """The files that are skipped as masks."""
    other_tables: tuple[tuple[tuple[str, ...], bytes], ...] = ()
    """The path and content of files whose names do not say whether they describe the images."""
    strays: tuple[ImageEntry, ...] = ()
    """The images that are skipped because they lie outside the splits or classes."""
    remarks: tuple[str, ...] = ()
    """Messages for the user about the listing."""
    split_files: tuple[str, ...] = ()
    """The paths of the files whose names say that they may mark test images."""
    pairs: Mapping[tuple[str, ...], tuple[ImageEntry, ...]] = field(default_factory=dict)
    """The masks of each image by its path, in a run that reads them."""
    mentions: tuple[Mention, ...] = ()
    """The files that name patients, as long as those are not applied."""

    def with_rules(self, **changes: Any) -> ImageTree:
        """Returns this listing, to be read by other `rules` from here on."""
        return replace(self, rules=self.rules._replace(**changes))

    @property
    def names(self) -> tuple[str, ...]:
        """The class names in natural order."""
        return tuple(sorted({file.label for file in self.files if file.label}, key=natural))

    @property
    def passed_over_text(self) -> str:
        """A summary of the skipped files, or empty."""
        kinds = ", ".join(
            f"{count:,} {suffix or 'without a suffix'}"
            + (f" ({ADVICE[suffix]})" if suffix in ADVICE else "")
            for suffix, count in self.passed_over.most_common()
        )
        return f"passed over: {kinds}" if kinds else ""


@dataclass
class _Listing:
    """Collects image files and counts skipped files while a folder tree is traversed."""

    rules: Rules
    files: list[ImageEntry] = field(default_factory=list)
    others: Counter[str] = field(default_factory=Counter)
    discs: set[tuple[str, ...]] = field(default_factory=set)
    """Folders with a `DISC`."""
    tables: list[tuple[tuple[str, ...], bytes]] = field(default_factory=list)
    masks: list[ImageEntry] = field(default_factory=list)
    texts: list[tuple[ImageEntry, Callable[[], bytes]]] = field(default_factory=list)
    """Files that may be tables, each with the function that reads it."""
    other_tables: list[tuple[tuple[str, ...], bytes]] = field(default_factory=list)
    matched: set[str] = field(default_factory=set)
    """The patterns of `site.skip` that a file has matched."""
    split_files: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    side_files: list[SideFile] = field(default_factory=list)
    mentions: list[Mention] = field(default_factory=list)

    def add(self, file: ImageEntry, head: Callable[[], bytes], read: Callable[..., bytes]) -> None:
        """Adds a file as an image or a label table, or counts it as skipped.

        `head` returns the file's first bytes, and `read` all of them or so many. DICOM is detected
        by content, not by name.
        """
        name = file.inside[-1]
        suffix, rules = _suffix(name), self.rules
        is_volume = suffix in nifti.SUFFIXES and nifti.is_installed()
        if patterns := {one for one in rules.skip if _matches(file.inside, one)}:
            self.matched |= patterns
            self.others[_SKIPPED] += 1
        elif name == CONTACT_SHEET:
            self.others["contact sheet"] += 1
        elif _TABLE.fullmatch(name):
            check_size(file.stamp[0], file.path, DataError, NAMED_TABLE_BYTES_MAX)
            self.tables.append((file.inside, read()))
            self.side_files.append(SideFile(file.inside, read))
        elif (is_volume or suffix in SUFFIXES) and _is_mask(self.rules, file, read):
            self.others["masks"] += 1
            self.masks.append(file)
        elif name.upper() == DISC:
            self.discs.add(file.inside[:-1])
            self.others[DISC] += 1
        elif is_volume or suffix in SUFFIXES:
            self.files.append(file)
        elif is_pointer(start := head()):
            if suffix in dicom.SUFFIXES:
                self.files.append(file)  # it counts as an image that cannot be read
            else:
                self.others[f"{POINTER}s"] += 1
        elif not dicom.is_dicom(start):
            self.side_files.append(SideFile(file.inside, read))
            if suffix in _TABLE_SUFFIXES or (suffix == ".txt" and is_list_name(name)):
                self.texts.append((file, read))
            if suffix in _SPLIT_SUFFIXES and speaks_of_tests(name):
                self.split_files.append(file.path)
            self.others[
                f"{suffix} not in DICOM's format" if suffix in dicom.SUFFIXES else suffix
            ] += 1
        elif dicom.is_installed():
            self.files.append(file)
        else:
            self.others[DICOM] += 1

    def read_side_files(self) -> None:
        """Reads what the other files say of the images, and notes those that name patients."""
        if not self.side_files:
            return
        self._read_tables()
        images, rules = [file.inside for file in self.files], self.rules
        self.mentions += mentions(self.side_files, images)
        asked = (rules.label_column, rules.patient_column)
        content, used = sidecar_table(self.side_files, images, asked)
        if used:
            self.other_tables.append((SIDECARS, content))
            self.others -= Counter(file.suffix for file in used)

    def _read_tables(self) -> None:
        """Reads the files that may describe the images, but none that goes with a single image."""
        if not self.texts:
            return
        stems = {Path(file.inside[-1]).stem for file in self.files}
        # A sample submission's labels are placeholders.
        texts = {f: read for f, read in self.texts if "submission" not in f.inside[-1].lower()}
        sidecars = {file for file in texts if Path(file.inside[-1]).stem in stems}
        files = [file for file in texts if file not in sidecars or len(sidecars) < _SIDECARS_MIN]
        small = [file for file in files if file.stamp[0] <= _TABLE_BYTES_MAX]
        small.sort(key=lambda file: (side_of(file.inside[-1]) is None, -file.stamp[0]))
        chosen, unread = {*small[:_TABLES_MAX]}, []
        for file in files:
            with suppress(OSError):
                if file in chosen:
                    self.other_tables.append((file.inside, texts[file]()))
                    continue
            unread.append(file.path)
        if unread:
            self.remarks.append(
                f"warning: these tables are too many, too large or unreadable, and are not "
                f"searched for labels: {names_text(unread, 3)}; `--labels FILE` reads one"
            )

    def tree(self, root: Path, *, is_archive: bool) -> ImageTree:
        """Returns the collected images as an `ImageTree`.

        Ordinary pictures in a DICOM export (a folder with a `DICOMDIR` file) are left out, since
        they are the previews and icons of its viewer program.
        """
        scans = [file for file in self.files if _suffix(file.inside[-1]) not in SUFFIXES]
        discs = self.discs if self.others[DICOM] else {d for f in scans for d in self._discs_of(f)}
        files = []
        for file in self.files:
            if (
                discs
                and (suffix := _suffix(file.inside[-1])) in SUFFIXES
                and self._discs_of(file) & discs
            ):
                self.others[f"{suffix} beside a {DISC}"] += 1
            else:
                files.append(file)
        common = common_folders({file.inside[:-1] for file in files})
        # Unpacking and packing again leaves `scans/scans/`.
        wrapping = tuple(takewhile(lambda name: is_archive and name == common[0], common))
        is_disc = bool({(), wrapping} & discs)
        idle = (one for one in self.rules.skip if one not in self.matched)
        warnings = (f"warning: `{one}` in `site.skip` matches no file" for one in idle)
        return ImageTree(
            root,
            self.rules,
            tuple(files),
            self.others,
            is_disc,
            tables=tuple(self.tables),
            masks=tuple(self.masks),
            other_tables=tuple(self.other_tables),
            remarks=(*self.remarks, *warnings),
            split_files=tuple(self.split_files),
            mentions=tuple(self.mentions),
        )

    def _discs_of(self, file: ImageEntry) -> set[tuple[str, ...]]:
        return self.discs & {file.inside[:depth] for depth in range(len(file.inside))}


def _matches(inside: tuple[str, ...], pattern: str) -> bool:
    """Returns whether a pattern of `site.skip` matches a file or one of its folders."""
    names, pattern = [*map(plain, inside)], plain(pattern).rstrip("/")
    if "/" not in pattern:
        return any(fnmatchcase(name, pattern) for name in names)
    parts = pattern.removeprefix(".").removeprefix("/").split("/")
    return len(parts) <= len(names) and all(map(fnmatchcase, names, parts, strict=False))


def _is_mask(rules: Rules, file: ImageEntry, read: Callable[[], bytes]) -> bool:
    """Returns whether a file is a segmentation mask, judging by both its path and its pixels.

    The path alone is not enough: a folder `with_mask/` may hold photos of faces.
    """
    path = "/".join(file.inside)
    if rules.keep_masks:
        return False
    if _DECLARED_MASK.search(path):
        return True
    is_volume, key = path.lower().endswith(nifti.SUFFIXES), (file.inside, file.stamp)
    if not (MASK.search(path) or (is_volume and _LABEL_MAP.search(path))):
        return False
    if is_volume and rules.is_private and not rules.has_whole_files:
        # One slice must not decide about the others, so the name alone does.
        return bool(MASK.search("/".join(file.inside[-2:])) or _LABEL_MAP.search(file.inside[-1]))
    if key not in _KNOWN_MASKS:
        _KNOWN_MASKS[key] = is_volume and nifti.is_mask(read)
        with suppress(*UNREADABLE), Image.open(io.BytesIO(read())) as image:
            values = np.asarray(image if len(image.getbands()) == 1 else image.convert("L"))
            # JPEG blurs a mask's edges.
            is_stark = image.format == "JPEG" and ((values < 32) | (values > 223)).mean() > 0.97
            _KNOWN_MASKS[key] = bool(is_stark) or len(np.unique(values)) <= min(
                32, values.size / 16
            )
    return _KNOWN_MASKS[key]


def images_below(rules: Rules, root: Path) -> ImageTree:
    """Lists the image files of a folder and all its subfolders, without assigning classes.

    Args:
        root: a folder, an archive, a folder in an archive, or a `DICOMDIR` index file.
    Raises:
        DataError: if it or a subfolder cannot be read.
    """
    listing = _Listing(rules)
    if root.name.upper() == DISC and root.is_file():
        root = root.parent
    if archive := archive_of(root):
        _collect_members(archive, root.relative_to(archive).parts, listing)
    elif root.is_dir():
        _collect(root, (), listing, frozenset())
        listing.read_side_files()
    elif root.is_file():
        is_packed = root.suffix.lower() in (".7z", ".rar", ".zst", ".iso")
        hint = _UNREAD.get(root.suffix.lower(), "give the folder that holds the images")
        raise DataError(
            expected="a folder of images, a zip or tar archive, or a NumPy file",
            got="a file of another kind",
            at=str(root),
            hint="unpack it first" if is_packed else hint,
        )
    else:
        raise DataError(message="no such folder", got="no such folder", at=str(root), hint=IF_MOVED)
    return listing.tree(root, is_archive=archive == root)


def is_hidden(name: str) -> bool:
    """Returns whether a file or folder is hidden or belongs to the operating system."""
    return name.startswith(".") or name in _SYSTEM


def _suffix(name: str) -> str:
    if (suffix := os.path.splitext(name)[1].lower()) in SUFFIXES:
        return suffix
    if name.lower().endswith(".nii.gz"):
        return ".nii.gz"
    return name.removeprefix(archive_stem(name) or os.path.splitext(name)[0]).lower()


def _collect_members(path: Path, folder: tuple[str, ...], listing: _Listing) -> None:
    """Lists a folder of an archive, in the same order as a folder on disk."""
    with Archive(path) as archive:
        below = [inside for inside in archive.members if inside[:-1][: len(folder)] == folder]
        if folder and not below:
            known = {"/".join(inside[:-1][: len(folder)]) for inside in archive.members} - {""}
            raise unknown_name(
                DataError, "a folder of the archive", "/".join(folder), sorted(known), str(path)
            )
        for inside in sorted(below, key=lambda inside: (inside[:-1], inside[-1])):
            file = ImageEntry(inside[len(folder) :], archive.members[inside].stamp)
            if not any(map(is_hidden, file.inside)):
                listing.add(file, partial(archive.head, inside), partial(archive.read, inside))
        listing.read_side_files()
        if archive.links:
            listing.others["links in the archive"] = archive.links


def _collect(
    folder: Path, inside: tuple[str, ...], listing: _Listing, above: frozenset[tuple[int, int]]
) -> None:
    """Lists a folder's files, then its subfolders. Links are followed unless they form a cycle."""
    below = []
    try:
        own = folder.stat()
        if (own.st_dev, own.st_ino) in above:
            return
        with os.scandir(folder) as scan:
            entries = sorted(scan, key=lambda entry: entry.name)
        if inside and {"run.toml", "overlay.json"} <= {entry.name for entry in entries}:
            listing.others["run directories"] += 1
            return
        for entry in entries:
            if is_hidden(entry.name):
                continue
            if entry.is_dir():
                below.append(entry.name)
            elif entry.is_file():
                stat = entry.stat()
                stamp = (stat.st_size, stat.st_mtime_ns, stat.st_ino)
                file, read = ImageEntry((*inside, entry.name), stamp), partial(_content, entry.path)
                listing.add(file, partial(_head, entry.path), read)
            elif os.path.exists(entry.path):
                listing.others["neither file nor folder"] += 1
            elif suffix := _suffix(entry.name):
                listing.others[f"{suffix} link that leads nowhere"] += 1
            else:
                listing.others[f"link that leads nowhere, `{'/'.join((*inside, entry.name))}`"] += 1
    except OSError as error:
        raise DataError(
            message=f"cannot read the folder: {error.strerror or error}",
            at=str(error.filename or folder),
        ) from None
    above |= {(own.st_dev, own.st_ino)}
    for name in below:
        _collect(folder / name, (*inside, name), listing, above)


def _content(path: str, most_bytes: int = -1) -> bytes:
    with open(path, "rb") as file:
        return file.read(most_bytes)


def _head(path: str) -> bytes:
    """Returns the first bytes of a file, or no bytes if it cannot be read.

    If the file has a DICOM extension, a read error is raised instead.
    """
    try:
        with open(path, "rb") as file:
            return file.read(HEAD_BYTES)
    except OSError:
        if path.lower().endswith(dicom.SUFFIXES):
            raise
        return b""


def classified(tree: ImageTree, agreed: Sequence[str] = ()) -> ImageTree:
    """Assigns a class to every image of a tree that is `placed`, based on its subfolders.

    If `agreed` gives the run's class names, the class is the subfolder with such a name, at any
    depth. Otherwise it is the top-level subfolder.

    Raises:
        DataError: if the subfolders are ambiguous, or an image is in none of the `agreed` classes.
    """
    files = list(tree.files)
    if tree.rules.needs_labels:
        files = _without_unlabeled_tests(files, agreed)
    if agreed:
        names = {plain(name): name for name in agreed}
        return replace(tree, files=tuple(_named(tree.root, file, names) for file in files))
    if tree.is_disc:
        return replace(tree, files=tuple(files))
    tops = {file.others[0] for file in files if file.others}
    beside = [file for file in files if not file.others]
    if tops and beside:
        raise DataError(
            message="the folder has class subfolders, but also images outside them",
            at=f"{tree.root.joinpath(*beside[0].inside)}, beside `{min(tops)}`",
            hint="move every image into the subfolder of its class, or leave it out with "
            "`site.skip`",
        )
    if not tops:
        return replace(tree, files=tuple(files))
    spelled = spellings(tree.root, sorted(tops))
    files = [replace(file, label=spelled[file.others[0]], others=file.others[1:]) for file in files]
    return replace(tree, files=tuple(files))


def _without_unlabeled_tests(files: list[ImageEntry], agreed: Sequence[str]) -> list[ImageEntry]:
    """Leaves out each test folder that has no class subfolders, if the training folder has some.

    Its images lie in it directly, or all in one subfolder such as `test/unknown`.
    """
    tests: dict[tuple[str, ...], list[ImageEntry]] = {}
    for file in files:
        if file.is_test:
            tests.setdefault(file.inside[: -len(file.others) - 1], []).append(file)
    if not tests:
        return files
    classes = {*agreed} or {file.others[0] for file in files if file.others and not file.is_test}
    known, unlabeled = {*map(loose, classes)}, set()
    for members in tests.values():
        folders = {file.others for file in members}
        has_class = any(loose(name) in known for names in folders for name in names)
        if len(known) > 1 and not has_class and len({names[:1] for names in folders}) == 1:
            unlabeled |= {file.inside for file in members}
    return [file for file in files if file.inside not in unlabeled]


def plain(name: str) -> str:
    """Normalizes a name to NFC, since file systems differ in how they store accents."""
    return unicodedata.normalize("NFC", as_text(name))


def as_text(name: str) -> str:
    """Returns a file name as valid text, with bytes that are not UTF-8 escaped."""
    return name.encode(errors="surrogateescape").decode(errors="backslashreplace")


def visible(name: str) -> str:
    """Returns a name without the spaces around it, and without characters of no width."""
    return re.sub("[\u00ad\u200b\u200e\u200f\u2060\ufeff]", "", name).strip()


def loose(name: str) -> str:
    """Simplifies a name so that different spellings of it compare equal.

    It drops case, accents, spaces, underscores, and hyphens within words. Signs and hyphens between
    digits are kept, so `-1` differs from `1`, `HER2+` from `HER2-`, and `1-10` from `11-0`.
    """
    apart = unicodedata.normalize("NFKD", visible(name)).casefold()
    bare = "".join(sign for sign in apart if not "\u0300" <= sign <= "\u036f")
    return re.sub(r"[\s_]|(?<=[^\W\d])-(?=\w)|(?<=\w)-(?=[^\W\d])", "", bare)


def spellings(root: Path | str, tops: Sequence[str]) -> dict[str, str]:
    """Maps each name in `tops` to its Unicode-normalized form, which is used as the class name.

    Raises `DataError` if two names differ only in case, accents or separators.
    """
    first: dict[str, str] = {}
    for top in tops:
        other = first.setdefault(loose(top) or top, top)
        if plain(other) != plain(top):
            raise DataError(
                message=f"the classes `{other}` and `{top}` differ only in spelling",
                at=str(root),
                hint="if they are one class, give them one name; `site.skip` leaves out a copy",
            )
    return {top: plain(top) for top in tops}


def _named(root: Path, file: ImageEntry, names: dict[str, str]) -> ImageEntry:
    """Returns `file`, labeled with the class that one of its parent folders is named after."""
    labels = [plain(folder) for folder in file.others]
    known = [label for label in labels if label in names]
    if len(set(known)) == 1:
        others = tuple(name for name in file.others if plain(name) != known[0])
        return replace(file, label=names[known[0]], others=others)
    listed = ", ".join(f"`{name}`" for name in names.values())
    if known:
        raise DataError(
            message=f"the images are inside the folders of two classes, `{known[0]}` and "
            f"`{known[1]}`",
            at=str(root.joinpath(*file.inside[:-1])),
        )
    if not labels:
        raise DataError(
            message=f"`{file.inside[-1]}` is not in a class folder",
            at=str(root),
            hint=f"move it into one of {listed}",
        )
    meant = {loose(name): name for name in names.values()}
    depth = next((depth for depth, label in enumerate(labels) if loose(label) in meant), 0)
    near = meant.get(loose(labels[depth]))
    place = root.joinpath(*file.inside[: len(file.inside) - len(file.others) + depth])
    raise DataError(
        expected=f"a subfolder named after one of the run's classes ({listed})",
        got=f"`{labels[depth]}`",
        at=str(place),
        hint=f"did you mean `{near}`? Rename the folder"
        if near
        else "move that folder away, or train a new model with the class in `classes`",
    )
