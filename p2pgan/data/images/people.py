"""Recognizes folders that are named after people, which must not become classes unasked."""

import re
import unicodedata
from collections import Counter
from collections.abc import Collection
from functools import lru_cache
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
