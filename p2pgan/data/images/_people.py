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

    frau herr mme mrs
"""
"""Frequent given names, surnames and titles, without those that are also things, such as `rose`."""

_WORDS: Final = frozenset(_COMMON.split())

_FORM: Final = re.compile(r"\w+\^\w.*|[A-Z][a-z]+, ?[A-Z][a-z.]*")
"""Matches a name as DICOM or a register writes it, such as `DOE^JO` or `Doe, Jo`."""


def are_people(names: Collection[str]) -> bool:
    """Returns whether some folders seem to be named after people.

    No list has all names, so a fifth of the folders is enough. A single one may be an eponym.
    """
    return sum(map(_is_person, names)) >= max(2, len(names) / 5)


def _is_person(name: str) -> bool:
    plain = unicodedata.normalize("NFKD", name).encode("ascii", "ignore").decode()
    words = re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", plain)
    return bool(_FORM.fullmatch(plain)) or any(word.lower() in _WORDS for word in words)
