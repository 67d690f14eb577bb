"""Says what the names of files and folders mean: a person, an id or a split."""

import re
import unicodedata
from collections import Counter
from collections.abc import Collection
from functools import lru_cache
from itertools import takewhile
from typing import Final

_COMMON: Final = """
    aaron adam ahmed alan albert alex alexander ali alice amanda amy ana andrea andreas andrew
    angela ann anna anne anthony antonio barbara ben bill bob brian carl carla carlos carol charles
    charlie chris christine christopher clara claudia colin dan daniel dave david diana donald
    edward elena elizabeth emily emma eric erin eva eve fatima felix francesco frank fred gary
    george giovanni giuseppe grace hannah hans harry hassan heidi helen henry hiroshi hugo ibrahim
    ivan jacques james jane jason jean jeff jennifer jessica jim joao joe john jonas jorge jose
    joseph juan judy julia julie karen karl kate kevin klaus laura lena liam linda lisa lucas luis
    lukas manuel marco margaret maria marie mario mary matthew mehmet mia michael michelle miguel
    mike mohamed mohammed muhammad nancy nicole nina noah olga oliver olivia omar oscar patricia
    patrick paul pedro peter pierre priya rachel rahul richard robert ryan sam sandra sara sarah
    scott sergei simon sofia sophie stefan stephen steve steven susan thomas tim tom tony victor
    vladimir wei william yuki

    anderson becker chen clark davis dubois fernandez fischer garcia gonzalez harris hernandez
    hoffmann huang ivanov jackson johnson jones khan kim kowalski kumar lee lewis liu lopez martinez
    meier meyer miller moore mueller muller nguyen novak patel perez rodriguez rossi sanchez santos
    sato schmidt schneider schulz sharma silva singh smith tanaka taylor thompson wagner wang weber
    williams wilson yang yilmaz zhang zhao
"""
"""Frequent given names and surnames, without those that are also things, such as `rose`."""

_WORDS: Final = frozenset(_COMMON.split())

_TITLES: Final = frozenset(("frau", "herr", "mme", "mrs"))

_FORM: Final = re.compile(r"[A-Za-z]\w*(?=\^\w)|[A-Z][a-z]+(?=, ?[A-Z][a-z.]*$)")
"""Matches the surname in a name as DICOM or a register writes it, such as `DOE^JO` or `Doe, Jo`."""

_NAMED_THING: Final = re.compile(
    r"(class|type|grade|stage|level|disease|syndrome|fracture|lesion|tumou?r|cyst|cell|sign)s?"
)
"""Matches the words that make a name an eponym, as in `Jones_fracture`."""

_GRADES_MAX: Final = 6
"""How many classes may share one eponym, as `Clark_I` to `Clark_V` do."""


_THINGS: Final = """
    acute adult age airway area artery back benign big black blood blue body bone brain brown cancer
    car cat chest chronic class clean clear closed cold control covid crop cyst damaged dark dead
    defect dog dry early eye face false field fine forest fresh front fruit good grade gray green
    ground hand head healthy heart high hot image kidney lake land large late leaf left light liver
    long low lung malignant mask mass mild moderate muscle nerve new no nodule non not old open
    other plant polyp red retina right ripe river road rot rust scan sea severe sick side skin small
    soft spot stone tissue tree true very water wet white wild with without yellow young

    air animal ant apple aircraft bag ball banana bar bean bear bee beef beetle bike bird blight
    board boat bottle bowl box bread bridge british bug building bulldog bus butterfly cable cake
    can cap card chair cheese cherry chicken chip chocolate city cloud coffee collie corn cow crack
    cream cup curry deer delicious desert dish door duck eagle egg egyptian fire fish flower fly
    food fox french fried frog game german giant glass golden grape grass great hair hat hole horse
    hound house ice insect italian japanese juice lamp leg lemon machine meat metal mildew milk mold
    monkey mountain mouse mushroom night nut oak oil onion orange owl panda paper pasta pepper
    persian phone pie pine pink pizza plane plastic plate poodle pork pot potato purple rabbit rain
    retriever ring rock roll roof room rotten salad sand sandwich sauce scab scratch shark sheep
    shepherd shirt shoe shorthair snake snow soil soup spaniel spider sport squirrel station steak
    steel street sugar surface sweet table tea terrier tiger tomato tool tooth tower toy traffic
    truck turtle vehicle virus waste weed whale wheat wheel window wine wire
"""
_THING: Final = re.compile(
    f"({'|'.join(_THINGS.split())})s?"
    r"|.{3,}(al|ary|ate|ed|emia|ent|ful|ic|ing|ion|itis|ity|ive|less|oma|onia|osis|ous|ular|ure)"
)
"""Matches words that are frequent in the names of classes, and rare in those of people."""

_FULL_NAME: Final = re.compile(r"[A-Z][a-z]+([-_. ]{0,2}[A-Z][a-z]+){1,2}")
_TWO_WORDS: Final = re.compile(r"(?![A-Z][a-z]+[-_. ][a-z])[A-Za-z]{3,}[-_. ][A-Za-z]{3,}")
"""Matches two words, unless they are written as a species is, such as `Acer_rubrum`."""

_FEW: Final = 8
"""Among more folders than this, two words in lower case are the usual name of a class."""


def are_people(names: Collection[str]) -> bool:
    """Returns whether some folders seem to be named after people."""
    return are_known_people(names) or _are_full_names(names)


def are_known_people(names: Collection[str]) -> bool:
    """Returns whether some names are those of people by their words, and not only by their form.

    No list has all names, so a fifth of them is enough. A single name may be an eponym.
    """
    people = [person for person in map(_person, names) if person]
    are_several = len({*people}) > 1 or len(people) > _GRADES_MAX
    return are_several and len(people) >= len(names) / 5


def is_person(name: str) -> bool:
    """Returns whether a name is that of a person, by its form or by two well-known parts."""
    return len(_person(name)) > 1 or bool(_FORM.match(_ascii(name)) and "^" in name)


def _are_full_names(names: Collection[str]) -> bool:
    """Returns whether most names look like a given name and a surname, although none is known."""
    words = {name: _words(name) for name in names}
    counts = Counter(word for own in words.values() for word in {*own})

    def is_odd(word: str) -> bool:
        is_common = 2 * counts[word] > len(names)  # as in `Fuji_Apple` and `Gala_Apple`
        return is_common or bool(_THING.fullmatch(word) or _NAMED_THING.fullmatch(word))

    others = [_ascii(name) for name in names if not any(map(is_odd, words[name]))]
    if len(others) == len(names) <= _FEW and all(map(_TWO_WORDS.fullmatch, others)):
        return len(names) > 1
    return sum(bool(_FULL_NAME.fullmatch(name)) for name in others) >= max(2, 0.6 * len(names))


def _ascii(name: str) -> str:
    return unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()


def _words(name: str) -> list[str]:
    return [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", _ascii(name))]


@lru_cache(maxsize=4096)
def _person(name: str) -> tuple[str, ...]:
    """Returns the words of a folder's name that name a person."""
    words = _words(name)
    if not _TITLES.isdisjoint(words):
        return tuple(words)
    known = [word for word in words if word in _WORDS]
    if surname := _FORM.match(_ascii(name)):
        known.append(surname.group())
    is_eponym = len(known) == 1 and any(map(_NAMED_THING.fullmatch, words))
    return () if is_eponym else tuple(known)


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
