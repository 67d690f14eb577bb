"""Reads classes, patients and splits from a table: CSV as spreadsheets save it, or JSON."""

import json
import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from p2pgan.data.images._rules import RULES, ChoiceError, unless_unused
from p2pgan.data.images.tree import TESTS, TRAINING, ImageEntry, ImageTree, plain
from p2pgan.errors import DataError, unknown_name
from p2pgan.text.decoding import decode
from p2pgan.text.table import Row, column_name, table_of
from p2pgan.text.wording import names_text

_FILE: Final = re.compile(r"(file|image|img)(name|path|file|filename|id|index)?|path|datei(name)?")
_LABEL: Final = re.compile(r"(class|label|category|diagnosis|dx|target|findinglabel)(s|name|id)?")
_PATIENT: Final = re.compile(
    r"(patient(en)?|subject|participant|person|case|pat)(id|no|nr|number)?|patientname|pid|mrn"
)
_SPLIT: Final = re.compile(
    r"(data|train(val)?test)?(split|set|subset|partition|usage|phase)(name)?"
)
_FLAG: Final = re.compile(r"is(train|training|test|val|valid|validation)(?:ing)?(?:set|image)?")
"""Patterns for column headers, matched in lower case without spaces or punctuation."""

_SIDES: Final = {
    **dict.fromkeys(TRAINING, False),
    **dict.fromkeys((*TESTS, "validate", "holdout"), True),
}
"""Whether each word of a split column marks a test image."""

_MISSING: Final = re.compile(r"|n/?a|nan|null|\?|#(n/a|nv|.*[!?])", re.IGNORECASE)
_SUFFIX: Final = re.compile(r"\.(nii\.gz|[a-z][a-z0-9]{1,4})$")


class _UnrelatedError(DataError):
    """A table (such as a CSV file) that was read for labels names none of the images."""


def with_tables(tree: ImageTree, notes: list[str]) -> dict[tuple[str, ...], ImageEntry] | None:
    """Reads each image's class and patient from label tables, such as a `metadata.csv`.

    Returns the listed images by their path, or `None` if no table applies. Messages for the user
    are appended to `notes`.

    Raises:
        DataError: if a table cannot be read, names no image, or is ambiguous.
    """
    entries: dict[tuple[str, ...], ImageEntry] | None = None
    for inside, content in _chosen(tree):
        at, folder = str(tree.root.joinpath(*inside)), inside[:-1]
        text = decode(content, at, DataError)
        if inside[-1].lower().endswith(".json"):
            if (rows := _json_rows(text, at)) is None:
                continue
        elif inside[-1].lower().endswith(".jsonl"):
            rows = _json_lines(text, at)
        else:
            rows = table_of(text.split("\n"), at, DataError).rows
        files = [file for file in tree.files if file.inside[: len(folder)] == folder]
        names = _Names(files, tree.root.name)
        try:
            entries = (entries or {}) | _listed(rows, names, at, notes)
        except _UnrelatedError as error:
            if RULES.get().labels or names.are_flat:
                raise
            notes.append(f"warning: the table is ignored, and subfolders are used: {error}")
    if entries is None and (column := RULES.get().split) not in ("auto", "none"):
        hint = "name the table with `--labels FILE`, or leave the setting out"
        raise ChoiceError(message=f"no table has a column `{column}`", at="site.split", hint=hint)
    return entries


def _chosen(tree: ImageTree) -> Sequence[tuple[tuple[str, ...], bytes]]:
    """Returns the path and content of each label table to read.

    That is the file named by the setting `site.labels`, or else the tables in the image folder.
    """
    if (name := RULES.get().labels) is None:
        folders = [inside[:-1] for inside, _ in tree.tables]
        if twice := [one for one, _ in tree.tables if folders.count(one[:-1]) > 1]:
            message = f"found several label tables: {names_text('/'.join(one) for one in twice)}"
            raise DataError(message=message, at=str(tree.root), hint="choose one with `--labels`")
        return tree.tables
    path = Path(name).expanduser()
    path = (tree.root / path if (tree.root / path).is_file() else path).absolute()
    try:
        return [((str(path),), path.read_bytes())]
    except OSError as error:
        raise DataError(message=f"cannot read the labels: {error.strerror}", at=str(path)) from None


def _json_rows(text: str, at: str) -> list[Row] | None:
    """Converts a StyleGAN `dataset.json` to rows of file name and label.

    Returns `None` if the file seems to come from another tool.
    """
    try:
        pairs = json.loads(text)["labels"]
        if pairs is None:
            raise DataError(message="this StyleGAN data set has no class labels", at=at)
        if isinstance(pairs, list):
            rows = [["file", "label"], *([str(name), str(label)] for name, label in pairs)]
            if all(isinstance(label, int | str) for _, label in pairs):
                return [Row(1, cells) for cells in rows]
        elif RULES.get().labels is None:
            return None
    except (ValueError, TypeError, KeyError):
        pass
    expected = '`{"labels": [["NAME", CLASS], …]}` with one class for each image'
    raise DataError(expected=expected, got="a file with another structure", at=at)


def _json_lines(text: str, at: str) -> list[Row]:
    """Converts JSON Lines, with one object for each image, to a header and rows."""
    objects = {}
    for line, content in enumerate(text.split("\n"), start=1):
        if content.strip():
            with suppress(ValueError, RecursionError):
                objects[line] = json.loads(content)
            if not isinstance(objects.get(line), dict):
                expected = 'a JSON object such as `{"file_name": "1.png", "label": "a"}`'
                # The line may mark a test image, so even a run without classes stops.
                raise ChoiceError(expected=expected, got="other text", at=f"{at}: line {line}")
    header = [*dict.fromkeys(key for one in objects.values() for key in one)]
    rows = (Row(line, [_cell(one.get(key)) for key in header]) for line, one in objects.items())
    return [Row(0, header), *rows]


def _cell(value: object) -> str:
    if isinstance(value, list):
        return "|".join(map(_cell, value))
    text = "" if value is None else str(value).strip()
    return text.encode(errors="backslashreplace").decode()  # JSON allows lone surrogates


class _Names:
    """Matches the file names in a label table to image files.

    A name still matches if its leading folders or its file extension differ.
    """

    def __init__(self, files: Sequence[ImageEntry], site: str) -> None:
        self.site = plain(site).casefold()
        self._ends: dict[str, list[ImageEntry]] = defaultdict(list)
        self.are_flat = len({file.inside[:-1] for file in files}) == 1
        for file in files:
            for key in {key for keys in self._keys("/".join(file.inside)) for key in keys}:
                self._ends[key].append(file)

    @staticmethod
    def _keys(path: str) -> list[list[str]]:
        """Returns the lookup keys of a path: `a/b/c`, `b/c` and `c` for the path `a/b/c`.

        There are three such lists: for the path as written, without its file extension, and also
        without leading zeros in a numeric file name.
        """
        whole = plain(path).casefold().replace("\\", "/")
        stem = _SUFFIX.sub("", whole)
        forms = [form.split("/") for form in (whole, stem, _number(stem))]
        return [["/".join(parts[first:]) for first in range(len(parts))] for parts in forms]

    def find(self, cell: str) -> list[ImageEntry]:
        for keys in self._keys(cell):
            for key in keys:
                files = self._ends.get(key, [])
                if key != keys[0] and not self.are_flat:  # `test/1.png` is not `train/1.png`
                    files = [file for file in files if len(file.inside) == key.count("/") + 1]
                if files:
                    return files
        return []

    def folder_above(self, cell: str) -> str | None:
        """Returns the extra folder that precedes an image's path in a table cell, or `None`.

        For the image `cats/1.png`, the cell `clinic/cats/1.png` gives `clinic`.
        """
        parts, files = plain(cell).casefold().replace("\\", "/").split("/"), self.find(cell)
        above = parts[: -len(files[0].inside)] if files else []
        return above[-1] if above and above[-1] != "." else None


def _number(cell: str) -> str:
    """Normalizes a whole number that a spreadsheet may have reformatted (`007`, `7.0`) to `7`."""
    return re.sub(r"(?<![^/])0*([0-9]+)([.,]0+)?$", r"\1", cell)


def _listed(
    rows: list[Row], names: _Names, at: str, notes: list[str]
) -> dict[tuple[str, ...], ImageEntry]:
    rules, width = RULES.get(), max((len(row.cells) for row in rows), default=0)
    header, rows = _header(rows, width, at)
    columns = [[(row.cells[n:] or [""])[0] for row in rows] for n in range(width)]
    place = _file_column(header, columns, names, at)
    others = {n: name for n, name in enumerate(header) if n != place and any(columns[n])}
    try:
        patient = _column(others, _PATIENT, rules.patient_column, "site.patient_column", at)
    except DataError as error:
        raise _error_kind(_split_column(others, columns, at, notes))(**error.fields) from None
    split = _split_column(others, columns, at, notes)
    refusal = _error_kind(split)
    others, label = {n: name for n, name in others.items() if n not in (patient, split)}, None
    with unless_unused(notes):
        label = _column(others, _LABEL, rules.label_column, "site.label_column", at)
        if label is None and patient is None and others and (names.are_flat or rules.labels):
            if classes := _one_hot(others, columns):
                label = len(columns)
                header = [*header, ", ".join(others.values())]
                columns.append(classes)
            else:
                label = _only_column(others, at, notes)
    entries: dict[tuple[str, ...], ImageEntry] = {}
    strangers, conflict = [], None
    are_foreign = _foreign_rows(columns[place], names, notes)
    for number, row in enumerate(rows):
        cell, line = columns[place][number], f"{at}: line {row.line}"
        cells = ["" if n is None else columns[n][number] for n in (label, patient)]
        kind, who = ("" if _MISSING.fullmatch(one) else one for one in cells)
        kind, who = re.sub(r"^(-?[0-9]+)[.,]0+(E\+00)?$", r"\1", kind), _number(who.casefold())
        if len(files := names.find(cell)) > 1:
            some = names_text(("/".join(f.stored) for f in files), 3)
            message = f"`{cell}` matches several images: {some}"
            raise refusal(message=message, at=line, hint="give the full path and file extension")
        if not files or are_foreign[number]:
            strangers.append(cell)
            continue
        is_test = None if split is None else _SIDES.get(columns[split][number].casefold())
        entry = replace(files[0], label=kind, patient=who, is_test=is_test)
        if (earlier := entries.setdefault(entry.inside, entry)) != entry:
            message = f"`{cell}` is listed twice, with different classes, patients or splits"
            conflict = refusal(message=message, at=line, hint="keep one row for each image")
            if (earlier.patient, earlier.is_test) != (who, is_test) or rules.needs_labels:
                raise conflict
    if conflict:  # the patients are still valid
        notes.append(f"warning: the images are read without classes: {conflict}")
        entries, label = {key: replace(one, label="") for key, one in entries.items()}, None
    kinds = {file.label for file in entries.values()}
    if odd := sorted(
        one for one in kinds if (same := _number(one.rstrip("."))) != one and same in kinds
    ):
        notes.append(f"warning: the class `{odd[0]}` may be a misspelling of another class")
    used = {"files": place, "classes": label, "patients": patient}
    if split is not None:
        used["the split"] = split
    taken = (f"no {k}" if n is None else f"{k} in `{header[n]}`" for k, n in used.items())
    level = "warning: " if (label, patient, split) == (None, None, None) else ""
    notes.append(f"{level}`{Path(at).name}` lists {len(entries):,} images: {', '.join(taken)}")
    if strangers:
        notes.append(f"{len(strangers):,} of its rows name no image here, such as `{strangers[0]}`")
    return entries


def _error_kind(split: int | None) -> type[DataError]:
    """Returns the error for a faulty table, given the index of its split column.

    A run without classes can ignore such a table, unless it would then train on test images.
    """
    return DataError if split is None or RULES.get().split == "none" else ChoiceError


def _foreign_rows(paths: list[str], names: _Names, notes: list[str]) -> list[bool]:
    """Returns which rows are about other sites, in a table whose paths begin with their folders."""
    above = [*map(names.folder_above, paths)]
    foreign = {*above} - {None, names.site}
    if foreign and names.site not in above:
        notes.append(
            f"warning: the table's paths lead through `{min(map(str, foreign))}`, which "
            f"is taken to be `{names.site}`"
        )
        foreign = set()
    return [folder in foreign for folder in above]


def _one_hot(header: dict[int, str], columns: list[list[str]]) -> list[str]:
    """Returns each row's class if these columns hold one 1 a row and else 0, or an empty list."""
    if len(header) < 2 or not RULES.get().is_planned:
        return []
    classes = []
    for row in zip(*(columns[n] for n in header), strict=True):
        flags = [*map(_number, row)]
        if flags.count("1") != 1 or flags.count("0") != len(flags) - 1:
            return []
        classes.append([*header.values()][flags.index("1")])
    return classes


def _only_column(header: dict[int, str], at: str, notes: list[str]) -> int:
    """Returns the one column that is left to hold the classes."""
    if len(header) > 1:
        message = f"cannot tell which column holds the classes: {names_text(header.values())}"
        raise DataError(message=message, at=at, hint="set `site.label_column` to its name")
    notes.append(f"warning: `{header[min(header)]}`, the only other column, is taken as classes")
    return min(header)


def _side(cell: str, marked: str) -> str:
    """Converts a cell of a column such as `is_test` to `train` or `test`."""
    other = "test" if marked in TRAINING else "train"
    sides = dict.fromkeys(("true", "yes", "1"), marked) | dict.fromkeys(("false", "no", "0"), other)
    return sides.get(_number(cell.casefold()), cell)


def _split_column(
    header: dict[int, str], columns: list[list[str]], at: str, notes: list[str]
) -> int | None:
    """Returns the column that marks images as `train` or `test`, whatever its name, or `None`.

    A column of flags, such as `is_test`, is rewritten in those words.
    """
    rules = RULES.get()
    if not rules.is_planned:
        return None
    for n, name in header.items():
        if flag := _FLAG.fullmatch(_key(name)):
            columns[n] = [_side(cell, flag[1]) for cell in columns[n]]
    words = {
        n: {cell.casefold() for cell in columns[n] if not _MISSING.fullmatch(cell)} for n in header
    }
    if rules.split not in ("auto", "none"):
        places = [n for n in header if _key(header[n]) == _key(rules.split)]
        if not places:
            raise unknown_name(ChoiceError, "a column", rules.split, header.values(), "site.split")
    else:
        named = [n for n in header if any(p.fullmatch(_key(header[n])) for p in (_SPLIT, _FLAG))]
        places = [n for n in named if words[n] & _SIDES.keys()]
        taken = _key(rules.label_column or "")
        places = places or [
            n
            for n, name in header.items()
            if len(words[n]) > 1 and words[n] <= _SIDES.keys() and _key(name) != taken
        ]
        if named and not places and rules.split == "auto":
            notes.append(
                f"warning: the column `{header[named[0]]}` is not used as a split, since "
                "it holds neither `train` nor `test`"
            )
    if not places or rules.split == "none":
        return places[0] if places else None
    if len(places) > 1:
        message = f"several columns give a split: {names_text(header[n] for n in places)}"
        raise ChoiceError(message=message, at=at, hint="set `site.split` to one of them")
    if odd := words[places[0]] - _SIDES.keys():
        raise ChoiceError(
            expected=f"`train`, `val` or `test` in the column `{header[places[0]]}`",
            got=names_text(odd, 3),
            at=at,
            hint="rename these values, or set `site.split=none` to choose test images by content",
        )
    return places[0]


def _key(cell: str) -> str:
    return column_name(cell).replace("_", "")


def _header(rows: list[Row], width: int, at: str) -> tuple[list[str], list[Row]]:
    """Returns the column names and the data rows. Rows above the header are ignored."""
    given = {_key(name) for name in (RULES.get().label_column, RULES.get().patient_column) if name}

    def known(row: Row) -> int:
        keys = [*map(_key, row.cells)] if len(row.cells) > 1 else []
        kinds = sum(any(map(kind.fullmatch, keys)) for kind in (_FILE, _LABEL, _PATIENT))
        return kinds + len(given.intersection(keys))

    first = max(rows[:20], key=lambda row: (known(row), len(row.cells)), default=None)
    if first is None or width < 2:
        raise _UnrelatedError(
            message="the label table has fewer than two columns",
            at=at,
            hint="give it one column of file names and one column of classes",
        )
    if not known(first):
        return [f"column {n + 1}" for n in range(width)], rows
    rows = [row for row in rows if row.line >= first.line and row.cells != first.cells]
    if wide := next((row for row in rows if len(row.cells) > len(first.cells)), None):
        message = "this row has more cells than the header"
        hint = "name every column, and put quotes around a cell that holds the separator"
        raise DataError(message=message, at=f"{at}: line {wide.line}", hint=hint)
    return first.cells, rows


def _file_column(header: list[str], columns: list[list[str]], names: _Names, at: str) -> int:
    """Returns the index of the table column that holds the image file names.

    A column with a header such as `file` is preferred; then the one that matches the most images.
    """
    ranks = []
    for name, cells in zip(header, columns, strict=False):
        count = sum(bool(names.find(cell)) for cell in {*cells})
        ranks.append((bool(count and _FILE.fullmatch(_key(name))), count))
    best = [n for n, rank in enumerate(ranks) if rank == max(ranks)]
    if not max(ranks)[1]:
        raise _UnrelatedError(message="no column of the table holds the images' file names", at=at)
    meant = ([*map(names.find, columns[n])] for n in best)
    if len(best) > 1 and (first := next(meant)) and any(one != first for one in meant):
        message = f"several columns hold image file names: {names_text(header[n] for n in best)}"
        raise DataError(message=message, at=at, hint="rename the right column to `file`")
    return best[0]


def _column(
    header: dict[int, str], kind: re.Pattern[str], given: str | None, key: str, at: str
) -> int | None:
    """Returns the index of the table column named `given`.

    If no name is given, it returns the column whose header matches the pattern `kind`, or `None`.
    `key` is the setting that names the column, for error hints.
    """
    keys = {n: _key(name) for n, name in header.items()}
    matches = [n for n in keys if (keys[n] == _key(given) if given else kind.fullmatch(keys[n]))]
    if len(matches) > 1:
        message = (
            f"cannot tell which of these columns to use: {names_text(header[n] for n in matches)}"
        )
        raise DataError(message=message, at=at, hint=f"set `{key}` to the right column's name")
    if given and not matches:
        message = f"column `{given}` is missing or empty; found {names_text(header.values(), 20)}"
        raise DataError(message=message, at=at, hint=f"set `{key}` to one of these columns")
    return matches[0] if matches else None
