"""Recognizes folders that are named after people, which must not become classes unasked."""

import re
import unicodedata
from collections.abc import Collection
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


def are_people(names: Collection[str]) -> bool:
    """Returns whether some folders seem to be named after people.

    No list has all names, so a fifth of the folders is enough. A single name may be an eponym.
    """
    people = [person for person in map(_person, names) if person]
    are_several = len({*people}) > 1 or len(people) > _GRADES_MAX
    return are_several and len(people) >= len(names) / 5


def _person(name: str) -> tuple[str, ...]:
    """Returns the words of a folder's name that name a person."""
    plain = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    words = [word.lower() for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", plain)]
    if not _TITLES.isdisjoint(words):
        return tuple(words)
    known = [word for word in words if word in _WORDS]
    if surname := _FORM.match(plain):
        known.append(surname.group())
    is_eponym = len(known) == 1 and any(map(_NAMED_THING.fullmatch, words))
    return () if is_eponym else tuple(known)
