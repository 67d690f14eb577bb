"""Finds the images that belong together, such as a patient's, and how certain that is."""

import re
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.data.images._rules import RULES
from p2pgan.data.images._words import is_filler, is_id, is_part
from p2pgan.data.images.fitting import FittedImages
from p2pgan.data.images.sources import TEST_MIN
from p2pgan.data.images.tree import ImageEntry, plain
from p2pgan.data.types import Say
from p2pgan.errors import DataError

_PATIENT: Final = re.compile(
    r"(?<![a-z])(patient|person|subject|sub|case)[-_ ]?0*([0-9]+)", re.IGNORECASE
)
"""Matches a patient id in the name of a file or folder."""

_BIDS: Final = re.compile(r"(?:^|/)(sub)-(?![0-9]+[_/.])([a-zA-Z0-9]+)[_/]")
"""Matches a BIDS subject whose label has letters, such as `sub-siteA03`."""

_TCGA: Final = re.compile(r"TCGA[-_][A-Z0-9]{2}[-_][A-Z0-9]{4}")
"""Matches the patient in a barcode of The Cancer Genome Atlas."""

_NNUNET: Final = re.compile(
    r"(?:^|/)imagesT[rs]/([^/]+)_[0-9]{4}\.[^/]+$"
    r"|(?:^|/)([^/]*[-_0-9][0-9])_000[0-9]\.nii(?:\.gz)?$"
)
"""Matches one channel of an nnU-Net case, such as `liver_012_0001.nii.gz`."""

_VOLUME_OF: Final = re.compile(r"(?:^|/)([^/]*[0-9][^/]*)/\1[-_][^/]*\.nii(\.gz)?$")
"""Matches a volume that is named after its patient's folder, such as `B_001/B_001_t1.nii`."""


class Groups(NamedTuple):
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

    def without(self, places: Collection[int]) -> "Groups":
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


def grouped(path: Path | str, found: FittedImages, together: str, say: Say) -> Groups:
    """Groups images as the setting `site.together` says.

    Raises:
        DataError: if it asks for patients or files, and there are none.
    """
    if together in ("auto", "patient"):
        names, sources = _by_ids(found)
        together = _resolved(path, found, together, names, say)
        is_single = together == "none" and _largest(names) > 1 and not RULES.get().is_private
        if is_single:
            return Groups(together, names, sources, is_divided=True)
    else:
        names = [_group(file, together) for file in found.files]
        sources = [_source(*pair, together) for pair in zip(found.files, names, strict=True)]
        if together == "folder" and 1 < len({*names}) < len({file.label for file in found.files}):
            say(
                f"warning: `site.together = folder` treats `{max(names)}` as a patient; if the "
                "topmost folders are the patients, list them in a table: `--labels FILE`"
            )
    if together == "none":
        return Groups(together, [""] * len(names), sources)
    if all(sources):
        return Groups(together, names, sources, "patient")
    loose = Counter(file.inside for file, name in zip(found.files, names, strict=True) if not name)
    if found.patients:
        pairs = zip(found.files, names, strict=True)
        names = [name or (_file(file) if loose[file.inside] > 1 else "") for file, name in pairs]
    else:
        return Groups(together, names, sources)
    return Groups(together, names, sources, "file")


def _by_ids(found: FittedImages) -> tuple[list[str], list[str]]:
    """Returns each image's patient, or else its study or file, and where a certain id is from."""
    tags = found.patients or [""] * len(found.files)
    ids = {tag for tag in tags if tag and not tag.startswith(("file", "study"))}
    if len(ids) == 1 and not RULES.get().is_private:  # anonymized scans may all have one id
        ids = set()
    names, sources = [], []
    for file, tag in zip(found.files, tags, strict=True):
        if file.patient:
            name, source = file.patient, "the table" if found.patients else "the array"
        elif tag in ids:
            name, source = tag, "DICOM tags"
        elif named := _patient_in("/".join(file.stored)):
            name, source = named, "the names of files or folders"
        else:
            name, source = tag, ""
        names.append(name)
        sources.append(source)
    return names, sources


def _resolved(
    path: Path | str, found: FittedImages, together: str, names: list[str], say: Say
) -> str:
    """Returns whether images are grouped by their ids (`patient`) or not (`none`)."""
    largest = _largest(names)
    if together == "patient":
        if not largest:
            hint = "list the patients in a table with `--labels FILE`, or change `site.together`"
            raise DataError(message="found no patient ids to group by", at=str(path), hint=hint)
        return together
    if largest > 1 and RULES.get().is_private:
        say("warning: privacy protects single images; `site.together = patient` protects patients")
    elif largest > 1 and len(names) - largest < TEST_MIN:
        say("warning: training and test images come from the same single patient or volume")
    elif largest > 1:
        return "patient"
    elif folder := next((n for f in found.files for n in f.others[:1] if _may_be_patient(n)), ""):
        say(f"if folders such as `{folder}` are patients, set `site.together = folder`")
    return "none"


def _may_be_patient(folder: str) -> bool:
    return bool(folder) and not (is_part(folder) or (RULES.get().masks and is_filler(folder)))


def _largest(names: Sequence[str]) -> int:
    return max(Counter(filter(None, names)).values(), default=0)


def _patient_in(path: str) -> str:
    if match := _BIDS.search(path) or _PATIENT.search(path):
        return f"{match[1].casefold()}-{match[2]}"
    if match := _VOLUME_OF.search(path):
        return match[1]
    if match := _NNUNET.search(path):
        return match[1] or match[2]
    if match := _TCGA.search(path):
        return match[0]
    return ""


def _group(file: ImageEntry, together: str) -> str:
    """Returns the name of an image's group by its folder or file name, or "" if it has none."""
    if together == "folder":
        rules = RULES.get()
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
    return f"file {'/'.join(file.stored)}"


def _source(file: ImageEntry, name: str, together: str) -> str:
    if not name or together == "file":
        return ""
    if file.patient == name:
        return "the array"
    if together == "folder":
        return "folders"
    return "file names" if name != plain(file.inside[-1]) else ""


def tell(groups: Groups, is_test: Sequence[bool], say: Say, *, is_given: bool) -> None:
    """Tells the user what the split really keeps together."""
    if groups.together == "none":
        return
    sizes = Counter(filter(None, groups.names))
    tested = Counter(name for name, each in zip(groups.names, is_test, strict=True) if each)
    unknown = groups.sources.count("")
    if both := sorted(name for name, count in tested.items() if count < sizes[name]):
        cause = "the given split, or a duplicate,"
        remedy = "with `site.split=none`, a given split is not used"
        if not is_given and RULES.get().least > 1:
            cause = "a duplicate, or a lack of patients to spare for tests,"
            remedy = "scores will be too good"
        say(
            f"warning: {cause} divides {len(both):,} of the "
            f"{len(sizes):,} patients or volumes, such as `{both[0]}`; {remedy}"
        )
    elif max(sizes.values(), default=0) < 2:
        say(f"warning: `site.together = {groups.together}` finds no images that belong together")
    elif groups.together == "file":
        say(f"the images of each of {len(sizes):,} files are on one side of the split")
    elif not unknown:
        say(f"the images of each of {len(sizes):,} patients stay together")
    if unknown and groups.together != "file":
        say(
            f"warning: {unknown:,} of {len(groups.names):,} images have no patient id, so a "
            "patient with several files may be in both training and tests; `--labels FILE` or "
            "`site.together` names the patients"
        )
