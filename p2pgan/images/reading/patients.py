"""Finds the images that belong together, such as a patient's, and how certain that is."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.data.datasets import TEST_MIN
from p2pgan.errors import DataError
from p2pgan.images.reading.columns import OF_A_PATIENT
from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.headers import is_of_a_patient
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.sequences import sequence_in
from p2pgan.images.reading.side_files import Mention
from p2pgan.images.reading.tree import ImageEntry, as_text, plain
from p2pgan.images.reading.words import (
    SYNSET,
    is_filler,
    is_id,
    is_part,
    is_person,
    may_be_patients,
    side_of,
    words_of,
)
from p2pgan.text.escaping import shell_word
from p2pgan.text.notes import Say
from p2pgan.text.wording import names_text

_MANY: Final = 16
"""In a run without a limit, so many folders or stems that may be patients are taken for them."""


class PatientIds(NamedTuple):
    """The group of each image. A group is not divided between training and tests."""

    together: str
    """The setting `site.together`, with `auto` resolved to `patient` or `none`."""
    names: list[str]
    """The name of each image's group; empty for an image that has none."""
    sources: list[str]
    """Where each image's patient id comes from; empty if it has no certain id."""
    unit: str = "image"
    """The largest unit that is certain to lie in one group: `image`, `file` or `patient`."""
    is_divided: bool = False
    """Whether the split ignores the groups, because nearly all images are in one."""

    def without(self, places: Collection[int]) -> PatientIds:
        kept = [place for place in range(len(self.names)) if place not in places]
        names, sources = ([values[n] for n in kept] for values in (self.names, self.sources))
        return self._replace(names=names, sources=sources)

    @property
    def text(self) -> str:
        """Says where the ids come from, for the reading plan."""
        sources = " and ".join(sorted({*self.sources} - {""}))
        if self.together == "none" and not self.is_divided:
            known = "images are not grouped" if sources else "no ids are known"
            return f"{known}, so each image counts as a patient"
        if all(self.sources):
            return f"from {sources}"
        if sources:
            return f"from {sources}, for some images; each other file counts as a patient"
        return "no ids (files stay whole), so each file or study counts as a patient"


def grouped(path: Path | str, found: FittedImages, together: str, say: Say) -> PatientIds:
    """Groups images as the setting `site.together` says.

    Raises:
        DataError: if it asks for patients or files, and there are none.
        ChoiceError: if the limit depends on whether some names are patients.
    """
    if together in ("auto", "patient"):
        names, sources = _by_ids(found, guesses=False)
        if together == "auto":
            names, sources = _with_guesses(path, found, (names, sources))
        together = _resolved(found.rules, path, together, names, say)
        is_single = together == "none" and _largest(names) > 1
        if is_single:
            return PatientIds(together, names, sources, is_divided=True)
    else:
        names = [_group(found.rules, file, together) for file in found.files]
        sources = [_source(*pair, together) for pair in zip(found.files, names, strict=True)]
        if together == "folder" and 1 < len({*names}) < len({file.label for file in found.files}):
            say(
                f"warning: `site.together = folder` treats `{max(names)}` as a patient; if the "
                "topmost folders are the patients, list them in a table: `--labels FILE`"
            )
    if together == "none":
        return PatientIds(together, [""] * len(names), sources)
    if all(sources):
        return PatientIds(together, names, sources, "patient")
    if not found.patients:  # they are the rows of arrays
        return PatientIds(together, names, sources)
    loose = Counter(file.inside for file, name in zip(found.files, names, strict=True) if not name)
    pairs = zip(found.files, names, strict=True)
    names = [name or (_file(file) if loose[file.inside] > 1 else "") for file, name in pairs]
    return PatientIds(together, names, sources, "file")


def check_applied(path: Path, found: FittedImages, mentions: Sequence[Mention]) -> None:
    """Asks about a file that names patients, if training images have got none.

    Raises:
        ChoiceError: unless `site.together` says how else the images are grouped.
    """
    if not mentions or found.rules.together not in ("auto", "patient"):
        return
    inside, column, is_certain = min(mentions, key=lambda one: is_of_a_patient(one.column))
    lacking = sum(
        not source or (name.startswith(OF_A_PATIENT) and not is_of_a_patient(column))
        for file, name, source in zip(found.files, *_by_ids(found, guesses=False), strict=True)
        if not file.is_test
    )
    table = as_text("/".join(inside))
    if is_certain:
        message = f"`{table}` has `{column}`, but gives no patient for {lacking:,} images"
        hint = (
            "list the images' present file names and their patients in a CSV file: `--labels FILE`"
        )
    else:
        message = f"cannot tell whether the column `{column}` of `{table}` holds patients"
        hint = f"if it does, use `--set {shell_word(f'site.patient_column={column}')}`"
    if lacking:
        hint += "; if no two files are of one patient, use `--set site.together=file`"
        found.rules.ask(ChoiceError(message=message, at=str(path), hint=hint))


Ids = tuple[list[str], list[str]]
"""Each image's patient, or else its study or file, and where a certain id is from."""


def _by_ids(found: FittedImages, *, guesses: bool) -> Ids:
    rules, tags = found.rules, found.patients or [""] * len(found.files)
    ids = {tag for tag in tags if tag and not tag.startswith(("file", "study"))}
    if len(ids) == 1 and not rules.is_private:  # anonymized scans may all have one id
        ids = set()
    owners = [Owner()] * len(tags)
    if found.patients:  # the rows of arrays have no names
        owners = owners_of(found.files, uses_classes=rules.needs_labels, guesses=guesses)
    names, sources = [], []
    for file, tag, owner in zip(found.files, tags, owners, strict=True):
        is_outranked = file.patient.startswith(OF_A_PATIENT) and (tag in ids or owner.is_certain)
        if file.patient and not is_outranked:
            name, source = file.patient, "the table" if found.patients else "the array"
        elif tag in ids:
            name, source = tag, "DICOM tags"
        elif owner.is_certain or (owner.name and not tag.startswith("study")):
            name, source = owner.name, "the names of files or folders"
        else:
            name, source = tag, ""
        names.append(name)
        sources.append(source)
    return names, sources


def _with_guesses(path: Path | str, found: FittedImages, certain: Ids) -> Ids:
    """Takes the names that may be patients for patients, if that costs no class and no test image.

    Raises:
        ChoiceError: if it would, since ignoring them could then give a patient away.
    """
    rules, guessed = found.rules, _by_ids(found, guesses=True)
    pairs = zip(guessed[0], certain[0], strict=True)
    doubtful = [name if name != known else "" for name, known in pairs]
    if _largest(doubtful) < 2:
        return certain
    least = rules.least if rules.least > 1 else _MANY
    fewest, most = (_counts(found.rules, found.files, names) for names, _ in (guessed, certain))
    short = {label for label in most if fewest[label] < least <= most[label]}
    at_stake = {
        name
        for name, file in zip(doubtful, found.files, strict=True)
        if name and file.label * rules.spares_classes in short
    }
    if 2 * len(divided := _divided(found.rules, found.files, doubtful)) > len({*doubtful} - {""}):
        at_stake |= divided
    if not at_stake:
        return guessed if max(fewest.values(), default=0) >= least else certain
    if not rules.asks or rules.least == 1:
        return certain
    are_folders = any(
        min(at_stake).split("/")[-1] in map(plain, f.inside[:-1]) for f in found.files
    )
    if_so = "use `--set site.together=folder`" if are_folders else "name them with `--labels FILE`"
    if ending := _ending(found.files, guessed[0]):
        if_so = f"use `--set site.together=name:{ending}`"
    what = "files in" if min(at_stake).endswith("/") else "files that begin with"
    other = "patient" if any(certain[1]) else "file" if any(certain[0]) else "none"
    raise ChoiceError(
        message=f"cannot tell whether the {'folders' if are_folders else what} "
        f"{names_text(at_stake, 3)} are each of one patient, video or slide",
        at=str(path),
        hint=f"if they are, {if_so}; if not, use `--set site.together={other}`",
    )


def _ending(files: Sequence[ImageEntry], names: Sequence[str]) -> str:
    """Returns the sign that ends these names in all file names and is in none of them, if any."""
    for sign in "_-.":
        if [plain(file.inside[-1]).partition(sign)[0] for file in files] == [*names]:
            return sign
    return ""


def _counts(rules: Rules, files: Sequence[ImageEntry], names: Sequence[str]) -> Counter[str]:
    """Counts the groups of the training images, in each class that the limit holds for."""
    by_class, has_marks = rules.spares_classes, rules.split != "none"
    patient_ids = {
        (file.label * by_class, name or place)
        for place, (file, name) in enumerate(zip(files, names, strict=True))
        if not (has_marks and file.is_test)
    }
    return Counter(label for label, _ in patient_ids)


def _divided(rules: Rules, files: Sequence[ImageEntry], names: Sequence[str]) -> set[str]:
    """Returns the groups that the data's own split has on both sides."""
    sides = defaultdict[str, set[bool]](set)
    for file, name in zip(files, names, strict=True):
        sides[name].add(bool(file.is_test) and rules.split != "none")
    return {name for name, own in sides.items() if name and len(own) > 1}


def shared_tests(found: FittedImages, patient_ids: PatientIds, say: Say) -> list[int]:
    """Returns the places of the marked test images to leave out, as their patient is trained on."""
    both = (
        set() if patient_ids.is_divided else _divided(found.rules, found.files, patient_ids.names)
    )
    pairs = enumerate(zip(found.files, patient_ids.names, strict=True))
    if places := [place for place, (file, name) in pairs if file.is_test and name in both]:
        say(
            f"left out: {len(places):,} test images of {len(both):,} patients or volumes that are "
            f"also trained on, such as `{found.files[places[0]].path}`; with "
            "`site.split=none`, whole patients are held out instead"
        )
    return places


def _resolved(rules: Rules, path: Path | str, together: str, names: list[str], say: Say) -> str:
    """Returns whether images are grouped by their ids (`patient`) or not (`none`)."""
    largest = _largest(names)
    if together == "patient" and not largest:
        hint = "list the patients in a table with `--labels FILE`, or change `site.together`"
        raise DataError(message="found no patient ids to group by", at=str(path), hint=hint)
    # In a private run, no patient's number of images may decide about the others.
    if together == "patient" or (largest and rules.is_private):
        return "patient"
    if largest > 1 and len(names) - largest < TEST_MIN:
        say("warning: training and test images come from the same single patient or volume")
        return "none"
    return "patient" if largest > 1 else "none"


def _largest(names: Sequence[str]) -> int:
    return max(Counter(filter(None, names)).values(), default=0)


def _group(rules: Rules, file: ImageEntry, together: str) -> str:
    """Returns the name of an image's group by its folder or file name, or "" if it has none."""
    if together == "folder":
        is_top = not rules.needs_labels and file.label in file.inside[:-1]
        if is_top and (is_id(file.label) or (rules.is_private and not file.others)):
            return file.label
        return plain(file.others[0]) if file.others else ""
    if together == "file":
        return _file(file)
    kind, _, separator = together.partition(":")
    if kind == "name" and separator:
        return plain(file.inside[-1]).partition(plain(separator))[0]
    if together != "none":
        raise DataError(
            expected="`auto`, `none`, `patient`, `folder`, `file` or `name:SEPARATOR`",
            got=f"`{together}`",
            at="site.together",
        )
    return ""


def _file(file: ImageEntry) -> str:
    return f"file {file.path}"


def _source(file: ImageEntry, name: str, together: str) -> str:
    if not name or together == "file":
        return ""
    if file.patient == name:
        return "the array"
    if together == "folder":
        return "folders"
    return "file names" if name != plain(file.inside[-1]) else ""


def tell(patient_ids: PatientIds, is_test: Sequence[bool], say: Say) -> None:
    """Tells the user what the split really keeps together."""
    if patient_ids.together == "none":
        return
    sizes = Counter(filter(None, patient_ids.names))
    tested = Counter(name for name, each in zip(patient_ids.names, is_test, strict=True) if each)
    unknown = patient_ids.sources.count("")
    if both := sorted(name for name, count in tested.items() if count < sizes[name]):
        say(
            "warning: a duplicate, or a lack of patients to spare for tests, divides "
            f"{len(both):,} of the {len(sizes):,} patients or volumes, such as `{both[0]}`; scores "
            "will be too good"
        )
    elif max(sizes.values(), default=0) < 2:
        say("no two images belong to one patient or volume (`site.together`)")
    elif patient_ids.together == "file":
        say(f"the images of each of {len(sizes):,} files are on one side of the split")
    elif not unknown:
        say(f"the images of each of {len(sizes):,} patients stay together")
    if unknown and patient_ids.together != "file":
        say(
            f"warning: {unknown:,} of {len(patient_ids.names):,} images have no patient id, so a "
            "patient with several files may be in both training and tests; `--labels FILE` or "
            "`site.together` names the patients"
        )


_PATIENT_WORD: Final = "patient(?:in|e)?|pa[cz]iente?|participant|proband|subject|donor|患者"

_PATIENT: Final = re.compile(
    rf"(?<![a-z])({_PATIENT_WORD}|person|subj|sub|case|pat|pid|mrn)"
    r"(?:[-_ ]?(?:id|no|nr))?[-_ .#]{0,2}0*([0-9]+)",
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

_CUT_FROM: Final = re.compile(
    r"(.+?)[._](mp4|avi|mov|mkv|mpe?g|wmv|webm|svs|ndpi|mrxs|scn|czi|nii|mhd|nrrd)[-_. ].*[0-9]",
    re.IGNORECASE,
)
"""Matches a name that begins with that of a video, slide or scan, as `op7.mp4_0012` does."""

_COUNTED: Final = re.compile(r"(.+?)[-_. ]+\(?[a-zA-Z]{0,5}[0-9]{1,6}\)?")
_PLACED: Final = re.compile(r"(.*[0-9].*?)[-_][0-9]{1,6}[-_][0-9]{1,6}")
"""They match a name that ends in a counter, and in two coordinates."""

_DATE: Final = re.compile(r"(?<![0-9])(19|20)[0-9]{2}([-_.]?[01][0-9][-_.]?[0-3][0-9])?(?![0-9])")

_SIZE: Final = re.compile(r"[0-9]{2,4}[xX][0-9]{2,4}|(?<![0-9])(720p|1080p|1024|2048|4096)$")
"""Matches the size of an image in pixels."""

_UID: Final = re.compile(r"[0-9]+(\.[0-9]+){3}")

_CODE: Final = re.compile(
    r"(?<![a-z0-9])(?P<letters>[a-z]{1,3})([0-9]{1,4}|[-_][0-9]{2,4})(?![a-z0-9])"
    rf"|(?<![a-z])({_PATIENT_WORD}|slide)([-_ ]\w|[a-z][0-9])"
    r"|(?=[a-f]*[0-9])[0-9a-f]{8}-[0-9a-f]{4}-",
    re.IGNORECASE,
)
"""Matches what is too short or too odd for a record's number, such as `P07` or `patient_Lund`."""

_RECORD: Final = re.compile(r"[a-zA-Z].*[0-9]{4}|[0-9]{4}.*[a-zA-Z]|[0-9]{5}")
"""Matches a number that is long enough for a medical record."""

_VISIT: Final = re.compile(rf"(?i)study|series|visit|exam|^se?[0-9]|^{_UID.pattern}")
"""Matches the names of which one patient may have several."""

_NOBODY: Final = re.compile(
    r"(subset|part|batch|shard|chunk|fold|dis[ck]|export|site|cent(er|re)|hospital|clinic|scanner"
    r"|camera|device|year|class|label|category|type|grade|stage|level|view|left|right|axial"
    r"|coronal|sagittal|dicom|raw|original|augmented|extra|more|other|new|old)s?"
)
"""Matches the words that tell where images are from or what they show, but not whose they are."""

_PLAIN: Final = re.compile(
    r"(photo|resized|cropped|(pre)?processed|thumbnail|aug|cam|cls|day|run)s?"
)
"""Matches words that name nobody by themselves, but may stand beside a patient's name."""

_NOBODY_CODE: Final = re.compile(r"[0-9]+[xX][0-9]*|[0-9]+px?|[0-9]{3}[A-Z_]{5}|(19|20)[0-9]{2}")
"""Matches a magnification, a size, a camera's folder such as `100CANON`, and a year."""


class Owner(NamedTuple):
    """What an image shares with all other images of its patient, video or slide."""

    name: str = ""
    is_certain: bool = False
    is_folder: bool = False
    is_code: bool = False
    """Whether the name may as well stand for the class, as in `c3_001.png`."""


def owners_of(
    files: Sequence[ImageEntry], *, uses_classes: bool, guesses: bool = True
) -> list[Owner]:
    """Returns the owner that each file's path names. Without `guesses`, all are certain.

    Some names leave no doubt, such as `MRN48210/` or `video3_frame12.png`. Others, such as
    `Okafor/`, may as well name a kind of image.
    """
    folders = [_folders(file, uses_classes=uses_classes) for file in files]
    # The top folders are usually classes, even if the run does not use them.
    tops = {own[0] for own, has_top in folders if has_top and own}
    first = 0 if may_be_patients(tops) and not _count_from_zero(tops) else 1
    candidates = [[*filter(_may_be_owner, own[first * has_top :])] for own, has_top in folders]
    views = _views(files, candidates)
    owners = []
    for file, own in zip(files, candidates, strict=True):
        found = _owners(file, [name for name in own if name not in views])
        owners.append(next((one for one in found if guesses or one.is_certain), Owner()))
    if _codes_divide_classes(files, owners):
        return owners
    return [Owner() if one.is_code else one for one in owners]


def _codes_divide_classes(files: Sequence[ImageEntry], owners: Sequence[Owner]) -> bool:
    """Returns whether there are more codes than classes, and some images of a class share one."""
    pairs = zip(files, owners, strict=True)
    sizes = Counter((one.name, file.label) for file, one in pairs if one.is_code)
    codes, classes = {code for code, _ in sizes}, {file.label for file in files}
    return len(codes) > len(classes) and max(sizes.values()) > 1


def _count_from_zero(folders: Collection[str]) -> bool:
    """Returns whether folders are numbered as programs number classes and shards."""
    if len(folders) < 2 or not all(map(str.isdecimal, folders)):
        return False
    numbers = sorted(map(int, folders))
    return numbers == [place * numbers[1] for place in range(len(numbers))]


def _folders(file: ImageEntry, *, uses_classes: bool) -> tuple[list[str], bool]:
    """Returns a file's folders but its split and class, and whether the first is a top folder."""
    others = [name for name in map(plain, file.others) if not _repeats(name, file.label)]
    if file.label not in map(plain, file.inside[:-1]):
        return others, True
    return (others, False) if uses_classes else ([file.label, *others], True)


def _repeats(name: str, label: str) -> bool:
    """Returns whether a name says no more than the class does, as `Cat_photos` in `cat`."""
    rest = [*words_of(name.casefold().replace(label.casefold(), " ", 1))]
    is_in_name = bool(label) and label.casefold() in name.casefold()
    return is_in_name and all(map(_names_nobody, rest))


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
    if named := _patient_in(file.path):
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
    if whole_file := _CUT_FROM.match(stem):
        return Owner(whole_file[1], is_certain=True)
    if piece := _PIECE.search(stem):
        whole = stem[: piece.start()].rstrip("-_. [(")
        if whole and not (_repeats(whole, file.label) and not is_id(whole)):
            return Owner(whole, is_certain=bool(re.search("[0-9]", whole)))
        if (piece[2] or "").lower() in ("tile", "patch") and _is_in_class_folder(file):
            return Owner()
        return Owner("/".join((*file.stored[:-1], "")) or "./", is_folder=True)
    source = _SOURCE.search(
        _DATE.sub(lambda date: "?" * len(date[0]) if date[2] else date[0], stem)
    )
    if source and re.search("[0-9]", stem[source.end() :]):
        return Owner(stem[: source.end()], is_certain=True)
    if (placed := _PLACED.fullmatch(stem)) and not _DATE.search(stem):
        return Owner() if placed[1] == file.label else Owner(placed[1])
    counted = _COUNTED.fullmatch(stem)
    if not counted or counted[1] == file.label or _UID.match(stem):
        return Owner()
    if _is_record(counted[1]) or is_person(counted[1]):
        return Owner(counted[1])
    return Owner(counted[1], is_code=True) if _has_code(counted[1], file.label) else Owner()


def _is_in_class_folder(file: ImageEntry) -> bool:
    return bool(file.label) and not file.others and not is_id(file.label)


def _has_code(name: str, label: str) -> bool:
    words = ((code["letters"] or "").lower() for code in _CODE.finditer(_DATE.sub("", name)))
    return any(not (word == label.lower() != "" or _names_nobody(word)) for word in words)


def _names_nobody(word: str) -> bool:
    is_listed = bool(_NOBODY.fullmatch(word) or _PLAIN.fullmatch(word))
    return is_listed or is_filler(word) or side_of(word) is not None


def _is_numbered(name: str) -> bool:
    return bool(_SOURCE.fullmatch(name) or re.fullmatch("[pP][-_]?[0-9]+", name))


def _is_record(name: str) -> bool:
    return bool(_RECORD.search(_DATE.sub("", _SIZE.sub("", SYNSET.sub("", name)))))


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
    if words and all(map(_names_nobody, words)) and not re.search("[1-9][0-9]{4}", folder):
        return False
    is_kind = any(map(_NOBODY.fullmatch, words)) or bool(sequence_in(folder))
    return not is_kind or _is_record(folder)
