"""Tells what a column holds by its name, which is matched in lower case and without punctuation."""

import re
from collections.abc import Iterable
from typing import Final

from p2pgan.images.reading.words import words_of
from p2pgan.text.table import column_name

FILE: Final = re.compile(r"(file|image|img)(name|path|file|filename|id|index)?|path|datei(name)?")
LABEL: Final = re.compile(r"(class|label|category|diagnosis|dx|target|findinglabel)(s|name|id)?")
PATIENT: Final = re.compile(
    r"(patient(en)?|subject|participant|person|case|pat)(id|no|nr|number)?|patientname|pid|mrn"
)
_PATIENT_LIKE: Final = re.compile(
    r"(patient(en)?|subject|participant)(s|ids|uid|code|key|hash|identifier|num|nummer)"
    r"|(medical)?record(id|no|number)"
    r"|(pt|subj|donor|proband|pa[cz]iente?)(id|no|nr|number)?|(anon|pseudo|nhs)(id|no|number)"
    r"|pseudonym"
)
_WHOLES: Final = (
    re.compile(r"study(instance)?u?id|(exam|examination|visit)id|accession(no|number)?"),
    re.compile(r"(slide|wsi)(id|no|name)?|video(id|no|name)"),
    re.compile(r"series(instance)?u?id|(lesion|specimen|volume)id"),
)
_BEINGS: Final = re.compile(
    r"(child|kid|infant|baby|mother|volunteer|individual|student|pupil|animal|mouse|rat)"
    r"(u?id|no|nr|number|code)"
)
_WHOSE: Final = (PATIENT, _PATIENT_LIKE, _BEINGS)


def column_key(cell: str) -> str:
    return column_name(cell).replace("_", "")


def patient_header(names: Iterable[str]) -> re.Pattern[str]:
    """Returns the pattern for a table's column of patients. Rare names yield to the usual ones."""
    keys = [*map(column_key, names)]
    return next((kind for kind in (*_WHOSE, *_WHOLES) if any(map(kind.fullmatch, keys))), PATIENT)


def names_patients(name: str) -> bool:
    return any(kind.fullmatch(column_key(name)) for kind in _WHOSE)


def is_of_a_patient(name: str) -> bool:
    """Returns whether a column holds the ids of slides, videos or studies, and not of patients."""
    return any(kind.fullmatch(column_key(name)) for kind in _WHOLES)


def is_id_column(name: str) -> bool:
    """Returns whether a column holds ids of anything, as `visitor_id` does."""
    last = "".join(words_of(name)[-1:]).lower()
    return last in ("id", "ids", "uid", "uuid") or names_patients(name) or is_of_a_patient(name)
