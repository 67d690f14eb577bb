"""Splits the names of files and folders into words, and says which of them name a split."""

import re
from collections import Counter
from collections.abc import Collection
from functools import lru_cache
from itertools import takewhile
from typing import Final

from p2pgan.data.images.people import are_people

_HELD_OUT: Final = r"h[eo]ld[-_ ]?out"

_WORD: Final = re.compile(rf"(?i:{_HELD_OUT})|[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[0-9]+|[^\W0-9_a-zA-Z]+")

_FILLERS: Final = (
    r"(image|img|pic|picture|frame|input|file|dataset|set|list|split|folder)s?|data|jpe?g|png|tiff?"
)
_FILLER: Final = re.compile(_FILLERS)
"""Matches words that would fit any images, and so name no class."""

_SPLIT: Final = re.compile(
    rf"(?P<word>train(ing|val)?|test(ing)?|val(id|idation|idate)?|dev|eval(uation)?|{_HELD_OUT})"
    rf"({_FILLERS})?"
)
_NNUNET: Final = re.compile(r"(images|labels)T(?P<side>[rs])")

_EVERYDAY: Final = ("train", "training", "valid", "dev", "eval", "evaluation")
"""Names of splits that are also plausible names of classes."""

_LISTS: Final = ("txt", "csv", "tsv", "jsonl", "label", "labels", "annotations", "metadata")
"""Further words in the name of a list of a split's images."""

MASK: Final = re.compile(
    r"(?<![a-z])(masks?|segs?|segmentations?(class|object)?|gt|ground.?truths?|annotations?"
    r"|labels?(tr|ts|ids)?(?=[./]))(?![a-z])",
    re.IGNORECASE,
)
"""Matches the words for a mask in a path."""

_ID: Final = re.compile(
    r"(patient|person|sub(j|ject|set)?|case|pat|p|id|study|series|part|batch|shard|chunk|fold(er)?"
    r"|dis[ck]|images?|export)[-_ ]?[0-9]+|imagesT[rs]"
    r"|.*[0-9]{4}[-_.0-9]*|[0-9]{3}[a-z_]{5}|(.*[-_])?0[0-9]{2}",
    re.IGNORECASE,
)
"""Matches folder names such as `patient7`, `part_2`, `00003`, `2024-05-01` and `100CANON`."""

SYNSET: Final = re.compile(r"(?<![a-zA-Z0-9])n(0[0-9]|1[0-5])[0-9]{6}(?![0-9])")
"""Matches the name of a class of ImageNet, such as `n01440764`."""

_SUBJECT: Final = re.compile(r"sub-[a-zA-Z0-9]+|derivatives|sourcedata")
"""Matches the folder of a BIDS subject, and those that lie beside it."""

_PART: Final = re.compile(r".*[-_ ](part|batch|shard|chunk|fold)[-_ ]?[0-9]+", re.IGNORECASE)
"""Matches one of the folders that a large data set was cut into."""

_KIND: Final = re.compile(
    r"class|cls|label|category|kind|type|grade|stage|level|score|digit|age|defect", re.IGNORECASE
)
"""Matches the words that make a numbered name, such as `grade_3`, that of a class."""

_CODES_MIN: Final = 5
"""Fewer folders with codes for names, such as `T1` and `T2`, are taken for classes."""


def common_folders(paths: set[tuple[str, ...]]) -> tuple[str, ...]:
    """Returns the folders with which all paths begin."""
    levels = zip(*paths, strict=False)
    return tuple(names[0] for names in takewhile(lambda names: len({*names}) == 1, levels))


def words_of(name: str) -> list[str]:
    """Splits a name at signs, digits and capitals: `trainA_2` gives `train`, `A` and `2`."""
    return _WORD.findall(name)


@lru_cache(maxsize=4096)
def split_words(name: str) -> tuple[str, ...]:
    """Returns the words of a name that stand for a split, such as `val` for `ValImages`."""
    if part := _NNUNET.fullmatch(name):
        return ("train" if part["side"] == "r" else "test",)
    matches = (_SPLIT.fullmatch(word.lower()) for word in words_of(name))
    return tuple(match["word"] for match in matches if match)


def side_of(name: str) -> bool | None:
    """Returns whether a name speaks of test images or of training images, or `None` for neither.

    `train_val` holds training images, whereas `train_test` and `not_valid` name no side.
    """
    if not (words := split_words(name)) or {"no", "non", "not"} & {*words_of(name.lower())}:
        return None
    if any(word.startswith("train") for word in words):
        return None if any(word.startswith("test") for word in words) else False
    return True


def own_words(name: str) -> list[str]:
    """Returns the words of a name other than numbers, fillers and the names of splits."""
    words = [] if _NNUNET.fullmatch(name) else words_of(name)
    return [word for word in words if not (word.isdigit() or is_filler(word) or split_words(word))]


def is_list_name(name: str) -> bool:
    """Returns whether a file's name, such as `test_list.txt`, names a split and nothing else."""
    return side_of(name) is not None and all(word.lower() in _LISTS for word in own_words(name))


def speaks_of_tests(name: str) -> bool:
    """Returns whether a file's name, such as `splits.json`, says that it may mark test images."""
    return bool(side_of(name) or re.search("split|partition", name, re.IGNORECASE))


def is_filler(name: str) -> bool:
    """Returns whether a name, such as `JPEGImages`, says nothing about its images."""
    words = words_of(name)
    return bool(words) and all(_FILLER.fullmatch(word.lower()) for word in words)


def is_everyday(name: str) -> bool:
    """Returns whether a split's name is a plausible class, as `valid` is and `valid_set` is not."""
    words = [word.lower() for word in words_of(name)]
    return any(word in _EVERYDAY for word in words) and not any(map(is_filler, words))


def is_id(name: str) -> bool:
    """Returns whether a name looks like that of a patient, a date or a storage folder."""
    if SYNSET.match(name):
        return False
    return bool(_ID.fullmatch(name) or _SUBJECT.fullmatch(name) or is_part(name))


def may_be_patients(names: Collection[str]) -> bool:
    """Returns whether folders are named after people, or mostly by ids or codes such as `s7`."""
    if are_people(names):
        return True
    words = Counter(word for name in names for word in {*words_of(name)})
    common = {word for word, count in words.items() if 2 * count >= len(names)}
    ids = {name for name in names if is_id(name)}
    codes = ids | {name for name in names if _is_code(name, common)}
    if len(names) <= 10:  # they may be the ten digits, or numbered classes
        codes -= {name for name in codes - ids if name.isdigit()}
    return 2 * len(codes) >= len(names) and (len(ids) > 1 or len(codes) >= _CODES_MIN)


def _is_code(name: str, common: Collection[str]) -> bool:
    """Returns whether a name has a number, and no real word beside those that are `common`."""
    words = words_of(SYNSET.sub("", name))
    if not any(word.isdigit() for word in words) or any(map(_KIND.fullmatch, words)):
        return False
    own = (word for word in words if word.isalpha() and word not in common)
    return not any(len(word) > 3 and word.lower().strip("abcdef") for word in own)


def is_part(name: str) -> bool:
    """Returns whether a name is that of a piece of a large data set, such as `images_part_2`."""
    return bool(_PART.fullmatch(name))
