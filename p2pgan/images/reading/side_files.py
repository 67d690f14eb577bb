"""Reads the small files that go with one image each, and notices any file that names patients.

Without its patients, each image counts as one, and a class of two people passes for a large one.
So whatever names them is either applied, or else a `Mention`, about which the user is asked.
"""

import csv
import io
import json
import re
import warnings
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
from zipfile import ZipFile

from p2pgan.images.reading.headers import column_key, is_id_column, is_of_a_patient, names_patients

Inside = tuple[str, ...]

SIDECARS: Final[Inside] = ("files beside the images",)
"""The name of the table that they make together."""

_TABLES: Final = (".csv", ".tsv", ".jsonl", ".xlsx")
_TEXTS: Final = (".json", ".xml", ".txt", ".yaml", ".yml")
_HEAD_BYTES, _SIDECAR_BYTES_MAX, _WORKBOOK_BYTES_MAX = 1 << 13, 1 << 20, 1 << 27
_UNPACKED_BYTES_MAX, _COLUMNS_MAX = 1 << 30, 1000

_PROBED: Final = 20
"""So many files of one folder and suffix stand for all. Every table is looked at, however."""

_KEY: Final = re.compile(r'"([^"\n]{1,40})"\s*:|<(\w{1,40})>')
_KEY_OF_LINE: Final = re.compile(r"(?m)^ *(\w[\w ]{0,40})[:=]")
_EVERYDAY: Final = ("person", "case", "subject", "patients", "subjects", "participants")
"""Outside a header, these are as often a class or a count."""


class SideFile(NamedTuple):
    """A file among the images that is none. `read` returns up to so many of its bytes."""

    inside: Inside
    read: Callable[[int], bytes]

    @property
    def suffix(self) -> str:
        return Path(self.inside[-1]).suffix.lower()

    def text(self, most_bytes: int) -> str:
        """Returns its start, whose Latin letters are legible in any encoding."""
        with suppress(OSError):
            return self.read(most_bytes).replace(b"\0", b"").decode("utf-8-sig", "ignore")
        return ""

    def heads(self) -> list[str]:
        """Returns its first lines, or those of each sheet of a workbook."""
        if self.suffix != ".xlsx":
            return [self.text(_HEAD_BYTES)]
        with suppress(Exception):  # the parsers of a damaged workbook raise errors of any kind
            return _first_rows(io.BytesIO(self.read(_WORKBOOK_BYTES_MAX)))
        return []


def _first_rows(workbook: io.BytesIO) -> list[str]:
    import openpyxl  # few folders have a workbook

    if sum(part.file_size for part in ZipFile(workbook).infolist()) > _UNPACKED_BYTES_MAX:
        return []
    with warnings.catch_warnings(action="ignore"):  # of styles and extensions that it drops
        sheets = openpyxl.load_workbook(workbook, read_only=True, data_only=True).worksheets
        heads = [[*one.iter_rows(1, _PROBED, 1, _COLUMNS_MAX, values_only=True)] for one in sheets]
    return ["\n".join(",".join(map(str, filter(None, row))) for row in rows) for rows in heads]


class Mention(NamedTuple):
    """A column or a key that names patients, and the file that has it."""

    inside: Inside
    column: str
    is_certain: bool = True
    """If not, the column can be read, but its name does not say whose ids it holds."""


def mentions(files: Iterable[SideFile], images: Iterable[Inside]) -> Iterator[Mention]:
    """Yields the files whose beginnings name patients."""
    stems, seen = {(one[:-1], Path(one[-1]).stem) for one in images}, Counter[object]()
    for file in files:
        folder, stem = file.inside[:-1], Path(file.inside[-1]).stem
        seen[folder, file.suffix] += 1
        is_probed = file.suffix in _TEXTS and seen[folder, file.suffix] <= _PROBED
        if is_probed or file.suffix in _TABLES:
            is_sidecar = (folder, stem) in stems
            named = (_patients_in(one, file.suffix, is_sidecar=is_sidecar) for one in file.heads())
            if column := next(filter(None, named), ""):
                yield Mention(file.inside, column)


def _patients_in(head: str, suffix: str, *, is_sidecar: bool) -> str:
    """Returns the name of a column or a key of patients in the beginning of a file, or ""."""
    keys = ["".join(found) for found in _KEY.findall(head)]
    keys += _KEY_OF_LINE.findall(head) if is_sidecar else []
    columns = []
    if suffix in (".csv", ".tsv", ".txt", ".xlsx"):
        lines = head.splitlines()[: 1 if suffix == ".txt" else _PROBED]
        rows = [[cell.strip(' "#') for cell in re.split(r"[,;|\t]", line)] for line in lines]
        rows = [row for row in rows if len(row) > 1]
        columns, keys = rows[0] if rows else [], keys + [cell for row in rows for cell in row]
    named = [key for key in dict.fromkeys(keys) if column_key(key) not in _EVERYDAY]
    found = [*filter(names_patients, (*columns, *named)), *filter(is_of_a_patient, columns)]
    return found[0] if found else ""


def sidecar_table(
    files: Sequence[SideFile], images: Iterable[Inside], asked: Collection[str | None]
) -> tuple[bytes, list[SideFile]]:
    """Returns a CSV table of the classes and ids in files such as `7.cls` and `7.json`, and those.

    Of JSON, it has the keys that hold ids, and those that settings have `asked` for.
    """
    keys, rows = (
        {column_key(name) for name in asked if name},
        defaultdict[str, dict[str, str]](dict),
    )
    used = list[SideFile]()
    for kind, sidecars in _sidecars(files, images).items():
        probed = [*sidecars][:: max(1, len(sidecars) // _PROBED)]
        if not any(_fields(file, kind, keys) for file in probed):
            continue
        used += sidecars
        for file, owners in sidecars.items():
            fields = _fields(file, kind, keys)
            for image in owners:
                rows["/".join((".", *image))] |= fields
    header = []
    for name in dict.fromkeys(name for row in rows.values() for name in row):
        # Scanners write one id of a study or a site into all files.
        is_varied = len({row.get(name) for row in rows.values()}) > 1
        if is_varied or names_patients(name) or column_key(name) in keys:
            header.append(name)
    table = io.StringIO()
    cells = ([path, *(row.get(name, "") for name in header)] for path, row in rows.items())
    csv.writer(table, quoting=csv.QUOTE_ALL).writerows([["file", *header], *cells])
    return table.getvalue().encode(errors="backslashreplace"), used if header else []


def _sidecars(
    files: Sequence[SideFile], images: Iterable[Inside]
) -> dict[str, dict[SideFile, list[Inside]]]:
    """Returns the files that are named after images, and those, by the rest of the files' names."""
    named = defaultdict[Inside, list[Inside]](list)
    for image in images if files else ():
        for start, _ in _splits(f"{image[-1]}."):
            named[*image[:-1], start].append(image)
    kinds = defaultdict[str, dict[SideFile, list[Inside]]](dict)
    for file in files:
        for start, rest in _splits(file.inside[-1]):
            if owners := named.get((*file.inside[:-1], start)):
                kinds[rest.lower()][file] = owners
                break
    return kinds


def _splits(name: str) -> list[tuple[str, str]]:
    """Returns the parts of a name before and after each of its dots, from the last one on."""
    return [(name[:n], name[n + 1 :]) for n in reversed(range(len(name))) if name[n] == "."]


def _fields(file: SideFile, kind: str, asked: Collection[str]) -> dict[str, str]:
    """Returns the class and the ids in a file, whose name ends in `kind`."""
    name = kind.partition(".")[0]
    if kind == "cls" or (names_patients(name) and file.suffix != ".json"):
        return {"class" if kind == "cls" else name: file.text(_SIDECAR_BYTES_MAX).strip()}
    with suppress(ValueError, RecursionError):
        if file.suffix == ".json":
            pairs = _leaves(json.loads(file.text(_SIDECAR_BYTES_MAX)), "")
            return {key: one for key, one in pairs if is_id_column(key) or column_key(key) in asked}
    return {}


def _leaves(value: object, name: str) -> Iterator[tuple[str, str]]:
    """Yields the texts and numbers in JSON objects, by key. `patient.id` is called `patient_id`."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _leaves(inner, f"{name}_id" if key.lower() == "id" else key)
    elif isinstance(value, str | int | float) and name != "_id":
        yield name, str(value)
