"""Reads from an image's path whose it is: a patient's, or a part of one video, slide or scan.

Some names leave no doubt, such as `MRN48210/` or `video3_frame12.png`. Others, such as `Okafor/`,
may as well name a kind of image. `_patients` decides about those.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from p2pgan.data.images._people import is_person
from p2pgan.data.images._sequences import sequence_in
from p2pgan.data.images._words import is_filler, is_part, may_be_patients, side_of, words_of
from p2pgan.data.images.tree import ImageEntry, plain

_PATIENT: Final = re.compile(
    r"(?<![a-z])(patient|person|participant|subject|subj|sub|case|pat|pid|mrn)"
    r"(?:[-_ ]?(?:id|no|nr))?[-_ ]?0*([0-9]+)",
    re.IGNORECASE,
)
"""Matches a patient id in the name of a file or folder."""

_BIDS: Final = re.compile(r"(?:^|/)(sub)-(?![0-9]+[_/.])([a-zA-Z0-9]+)[_/]")
"""Matches a BIDS subject whose label has letters, such as `sub-siteA03`."""

_TCGA: Final = re.compile(r"(TCGA[-_][A-Z0-9]{2}[-_][A-Z0-9]{4})")
"""Matches the patient in a barcode of The Cancer Genome Atlas."""

_NNUNET: Final = re.compile(
    r"(?:^|/)imagesT[rs]/([^/]+)_[0-9]{4}\.[^/]+$"
    r"|(?:^|/)([^/]*[-_0-9][0-9])_000[0-9]\.nii(?:\.gz)?$"
)
"""Matches one channel of an nnU-Net case, such as `liver_012_0001.nii.gz`."""

_VOLUME_OF: Final = re.compile(r"(?:^|/)([^/]*[0-9][^/]*)/\1[-_][^/]*\.nii(?:\.gz)?$")
"""Matches a volume that is named after its patient's folder, such as `B_001/B_001_t1.nii`."""

_SOURCE: Final = re.compile(
    r"(?<![a-z])(video|vid|clip|movie|cine|seq|sequence|slide|wsi|volume|vol|scan|exam|study)"
    r"[-_ ]?[0-9]+",
    re.IGNORECASE,
)
"""Matches the number of something that many images are cut from."""

_PIECE: Final = re.compile(
    r"(?<![a-z])((frame|frm|slice|tile|patch)[-_ ]?[0-9]"
    r"|(x|r|row)[-_=]?[0-9]+[-_, ]*(y|c|col)[-_=]?[0-9])",
    re.IGNORECASE,
)
"""Matches the start of what numbers a frame, a slice or a tile."""

_COUNTED: Final = re.compile(r"(.+?)[-_ ]+\(?[0-9]{1,3}\)?")
_PLACED: Final = re.compile(r"(.*[0-9].*?)[-_][0-9]{1,6}[-_][0-9]{1,6}")
"""They match a name that ends in a counter, and in two coordinates."""

_DATE: Final = re.compile(r"(?<![0-9])(19|20)[0-9]{2}([-_.]?[01][0-9][-_.]?[0-3][0-9])?(?![0-9])")

_RECORD: Final = re.compile(r"[a-zA-Z].*[0-9]{4}|[0-9]{4}.*[a-zA-Z]|[0-9]{5}")
"""Matches a number that is long enough for a medical record."""

_VISIT: Final = re.compile(r"(?i)study|series|visit|exam|^se?[0-9]|^[0-9]+(\.[0-9]+){3}")
"""Matches the names of which one patient may have several."""

_NOBODY: Final = re.compile(
    r"(subset|part|batch|shard|chunk|fold|dis[ck]|export|site|cent(er|re)|hospital|clinic|scanner"
    r"|camera|device|year|class|label|category|type|grade|stage|level|view|left|right|axial"
    r"|coronal|sagittal|dicom|raw|original|augmented|extra|more|other|new|old)s?"
)
"""Matches the words that tell where images are from or what they show, but not whose they are."""

_NOBODY_CODE: Final = re.compile(r"[0-9]+[xX]|[0-9]{3}[A-Z_]{5}|(19|20)[0-9]{2}")
"""Matches a magnification, a camera's folder such as `100CANON`, and a year."""


class Owner(NamedTuple):
    """What an image shares with all other images of its patient, video or slide."""

    name: str = ""
    is_certain: bool = False
    is_folder: bool = False


def owners_of(
    files: Sequence[ImageEntry], *, uses_classes: bool, guesses: bool = True
) -> list[Owner]:
    """Returns the owner that each file's path names. Without `guesses`, all are certain."""
    folders = [_folders(file, uses_classes=uses_classes) for file in files]
    # The top folders are usually classes, even if the run does not use them.
    tops = {own[0] for own, has_top in folders if has_top and own}
    first = 0 if may_be_patients(tops) else 1
    candidates = [[*filter(_may_be_owner, own[first * has_top :])] for own, has_top in folders]
    views = _views(files, candidates)
    owners = []
    for file, own in zip(files, candidates, strict=True):
        found = _owners(file, [name for name in own if name not in views])
        owners.append(next((one for one in found if guesses or one.is_certain), Owner()))
    return owners


def _folders(file: ImageEntry, *, uses_classes: bool) -> tuple[list[str], bool]:
    """Returns a file's folders but its split and class, and whether the first is a top folder."""
    others = [name for name in map(plain, file.others) if name != file.label]
    if file.label not in map(plain, file.inside[:-1]):
        return others, True
    return (others, False) if uses_classes else ([file.label, *others], True)


def _views(files: Sequence[ImageEntry], folders: Sequence[Collection[str]]) -> set[str]:
    """Returns the words, such as `dorsal` and `ventral`, that subdivide the classes alike."""
    classes = defaultdict[str, set[str]](set)
    for file, own in zip(files, folders, strict=True):
        for name in own:
            classes[name].add(file.label)
    words = [name for name in classes if not (re.search("[0-9]", name) or is_person(name))]
    shared = {name for name in words if len(classes[name]) > 1}
    return shared if 2 * len(shared) > len(words) else set()


def _owners(file: ImageEntry, folders: Sequence[str]) -> list[Owner]:
    """Returns the owners that a file's path names, from the likeliest on."""
    if named := _patient_in("/".join(file.stored)):
        return [Owner(named, is_certain=True)]
    certain = [name for name in folders if _is_record(name) and not _VISIT.search(name)]
    certain += [name for name in folders if is_person(name) or _is_numbered(name)]
    owners = [Owner(name, is_certain=True, is_folder=True) for name in certain[:1]]
    source = _source_in(file)
    if folders:
        holds_pieces = source.is_folder and len(folders) == 1
        owners.append(Owner(_unique(folders[0], file), is_certain=holds_pieces, is_folder=True))
    return [*owners, source]


def _unique(folder: str, file: ImageEntry) -> str:
    """Returns a folder's name, or its path if each class and split may count its folders anew."""
    if not (folder.isdecimal() and len(folder) < 4):
        return folder
    return "/".join(file.stored[: [*map(plain, file.inside)].index(folder) + 1])


def _patient_in(path: str) -> str:
    if match := _BIDS.search(path) or _PATIENT.search(path):
        return f"{match[1].casefold()}-{match[2]}"
    match = _VOLUME_OF.search(path) or _NNUNET.search(path) or _TCGA.search(path)
    return next(filter(None, match.groups())) if match else ""


def _source_in(file: ImageEntry) -> Owner:
    """Returns the video, slide or scan that a file's name says it was cut from."""
    stem = plain(file.inside[-1]).rpartition(".")[0]
    if piece := _PIECE.search(stem):
        if whole := stem[: piece.start()].rstrip("-_. [("):
            return Owner(whole, is_certain=bool(re.search("[0-9]", whole)))
        return Owner("/".join((*file.stored[:-1], "")) or "./", is_folder=True)
    if (source := _SOURCE.search(stem)) and re.search("[0-9]", stem[source.end() :]):
        return Owner(stem[: source.end()], is_certain=True)
    if (placed := _PLACED.fullmatch(stem)) and not _DATE.search(stem):
        return Owner(placed[1])
    counted = _COUNTED.fullmatch(stem)
    if counted and counted[1] != file.label and (_is_record(counted[1]) or is_person(counted[1])):
        return Owner(counted[1])
    return Owner()


def _is_numbered(name: str) -> bool:
    return bool(_SOURCE.fullmatch(name) or re.fullmatch("[pP][-_]?[0-9]+", name))


def _is_record(name: str) -> bool:
    return bool(_RECORD.search(_DATE.sub("", name)))


@lru_cache(maxsize=4096)
def _may_be_owner(folder: str) -> bool:
    """Returns whether a folder may hold the images of one patient, judging by its name alone."""
    words = [word.lower() for word in words_of(folder) if not word.isdigit()]
    if is_person(folder):
        return True
    if is_part(folder) or _NOBODY_CODE.fullmatch(folder) or side_of(folder) is not None:
        return False
    if words and all(map(is_filler, words)):
        return False
    is_kind = any(map(_NOBODY.fullmatch, words)) or bool(sequence_in(folder))
    return not is_kind or _is_record(folder)
