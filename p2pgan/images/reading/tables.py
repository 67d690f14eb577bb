"""Parses a table, as CSV that spreadsheets save or as JSON, and matches its rows to images."""

import json
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from p2pgan.data.archive import refuse_pointer
from p2pgan.errors import DataError
from p2pgan.images.reading.columns import number
from p2pgan.images.reading.headers import FILE, LABEL, PATIENT, column_key
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.tree import ImageEntry, ImageTree, plain
from p2pgan.images.reading.words import side_of, split_words
from p2pgan.text.decoding import decode
from p2pgan.text.reading import limited_depth, shallow
from p2pgan.text.table import Row, table_of
from p2pgan.text.wording import names_text

Inside = tuple[str, ...]

_SUFFIX: Final = re.compile(r"\.(nii\.gz|[a-z][a-z0-9]{1,4})$")

_PROBE_LINES: Final = 500
"""A file is a table of the images only if this many of its first lines name one."""


class UnrelatedError(DataError):
    """A table (such as a CSV file) that was read for labels names none of the images."""


@dataclass
class LabelTable:
    """The rows of a table file, or of several with one header, and the images that they name."""

    rules: Rules
    files: list[Inside]
    at: str
    header: list[str]
    columns: list[list[str]]
    place: int
    """The index of the column of file names."""
    lines: list[str]
    """The file and line of each row, for errors."""
    images: list[list[ImageEntry]]
    """The images that each row may mean."""
    remarks: list[str]
    is_found: bool = False
    """Whether only its content, and neither its name nor a setting, says that it has labels."""

    def __add__(self, other: LabelTable) -> LabelTable:
        return replace(
            self,
            files=self.files + other.files,
            columns=[one + more for one, more in zip(self.columns, other.columns, strict=True)],
            lines=self.lines + other.lines,
            images=self.images + other.images,
            remarks=self.remarks + other.remarks,
        )

    @cached_property
    def named(self) -> set[Inside]:
        """The paths of the images that it names without doubt."""
        return {files[0].inside for files in self.images if len(files) == 1}

    @property
    def others(self) -> dict[int, str]:
        """The headers of the columns that hold something other than file names, by index."""
        return {n: s for n, s in enumerate(self.header) if n != self.place and any(self.columns[n])}

    @property
    def name(self) -> str:
        return Path(self.at).name

    @property
    def title(self) -> str:
        if len(self.files) == 1:
            return f"`{self.name}`"
        return names_text(("/".join(inside) for inside in self.files), 3)


class TableReader:
    """Reads the tables of one folder of images."""

    def __init__(self, tree: ImageTree) -> None:
        self._rules = tree.rules
        self._root, self._files = tree.root, (*tree.files, *tree.strays)
        self._names: dict[tuple[Inside, str], _Names] = {}

    def read(self, inside: Inside, content: bytes) -> LabelTable | None:
        """Returns the table in the file at `inside`, or `None` for JSON of another tool.

        Raises:
            DataError: if it cannot be read, or names no image.
        """
        at, suffix = str(self._root.joinpath(*inside)), Path(inside[-1]).suffix.lower()
        refuse_pointer(content, at)
        text, scopes = decode(content, at, DataError), [*self._scopes(inside)]
        if suffix == ".json":
            rows = _json_rows(self._rules, text, at)
        elif suffix == ".jsonl":
            rows = _json_lines(text, at)
        else:
            rows = self._list(text, inside) or _table_rows(text, at)
        if rows is None:
            return None
        for scope in scopes[:-1]:
            with suppress(UnrelatedError):
                return _matched(self._rules, rows, self._names_in(*scope), inside, at)
        return _matched(self._rules, rows, self._names_in(*scopes[-1]), inside, at)

    def find(self, inside: Inside, content: bytes) -> LabelTable | None:
        """Returns the table in a file that may be about anything, if it names the images.

        Raises:
            DataError: if it cannot be read.
        """
        lines, table = content.split(b"\n", _PROBE_LINES), None
        try:
            if len(lines) > _PROBE_LINES:
                self.read(inside, b"\n".join(lines[:-1]))
        except UnrelatedError:
            return None
        except DataError:  # the cut may lie within a cell
            pass
        with suppress(UnrelatedError):
            table = self.read(inside, content)
        if table is None:
            return None
        # Any column of small numbers would name images such as `7.png`.
        key, cells = column_key(table.header[table.place]), table.columns[table.place]
        is_meant = FILE.fullmatch(key) or key.endswith("id") or side_of(inside[-1]) is not None
        has_names = any(
            f and not number(c).isdecimal() for c, f in zip(cells, table.images, strict=True)
        )
        return replace(table, is_found=True) if is_meant or has_names else None

    def has_folders(self, inside: Inside) -> bool:
        """Returns whether the images that a table could name are not all in one folder."""
        return not self._names_in(*[*self._scopes(inside)][-1]).are_flat

    def _scopes(self, inside: Inside) -> Iterator[tuple[Inside, str]]:
        """Yields the folders in which a table's names are looked up, from the nearest on.

        `val.csv` is first tried on the images of a folder such as `valid`.
        """
        for depth in reversed(range(len(inside))):
            yield from ((inside[:depth], word[:3]) for word in split_words(Path(inside[-1]).name))
            yield inside[:depth], ""

    def _names_in(self, folder: Inside, split: str) -> _Names:
        if (folder, split) not in self._names:
            files = [file for file in self._files if file.inside[: len(folder)] == folder]
            if split:
                below = {name for file in files for name in file.inside[len(folder) : -1]}
                own = {n for n in below if any(word[:3] == split for word in split_words(n))}
                files = [file for file in files if not own.isdisjoint(file.inside[:-1])]
            self._names[folder, split] = _Names(files, self._root.name, len(folder))
        return self._names[folder, split]

    def _list(self, text: str, inside: Inside) -> list[Row]:
        """Returns the rows of a split's list of bare file names, which may hold spaces."""
        if side_of(Path(inside[-1]).name) is None:
            return []
        lines = [(n, line.strip()) for n, line in enumerate(text.split("\n"), 1) if line.strip()]
        names = self._names_in((), "")
        if 2 * sum(bool(names.find(line)) for _, line in lines[:20]) < len(lines[:20]):
            return []
        return [Row(0, ["file"]), *(Row(n, [line]) for n, line in lines)]


def _table_rows(text: str, at: str) -> list[Row]:
    """Returns a table's rows. Its header may begin with `#`, as NumPy writes it."""
    lines = text.split("\n")
    rows = table_of(lines, at, DataError, has_remarks=False).rows
    above = rows[0].line - 2 if rows else -1
    if above >= 0 and lines[above].startswith("#") and not _known_columns(rows[0]):
        header = re.sub(r"^#\s*(?=\w)", "", lines[above]).replace("#", "number", 1)
        both = table_of([header, lines[above + 1]], at, DataError, has_remarks=False).rows
        if _known_columns(both[0]) and len(both[0].cells) >= len(rows[0].cells):
            return [Row(above + 1, both[0].cells), *rows]
    return rows


def _known_columns(row: Row, given: Collection[str] = ()) -> int:
    """Returns how many kinds of column a row names, counting each of the `given` keys as one."""
    keys = [*map(column_key, row.cells)] if len(row.cells) > 1 else []
    kinds = sum(any(map(kind.fullmatch, keys)) for kind in (FILE, LABEL, PATIENT))
    return kinds + len({*given}.intersection(keys))


def _matched(rules: Rules, rows: list[Row], names: _Names, inside: Inside, at: str) -> LabelTable:
    """Finds the header of some rows, and the images that they name."""
    width = max((len(row.cells) for row in rows), default=0)
    header, rows = _header(rules, rows, width, names, at)
    columns = [[(row.cells[n:] or [""])[0] for row in rows] for n in range(width)]
    place, remarks = _file_column(header, columns, names, at), list[str]()
    are_foreign = _foreign_rows(columns[place], names, remarks)
    found = zip(map(names.find, columns[place]), are_foreign, strict=True)
    images = [[] if is_foreign and len(files) == 1 else files for files, is_foreign in found]
    lines = [f"{at}: line {row.line}" for row in rows]
    return LabelTable(rules, [inside], at, header, columns, place, lines, images, remarks)


def _json_rows(rules: Rules, text: str, at: str) -> list[Row] | None:
    """Converts a StyleGAN `dataset.json` to rows of file name and label.

    Returns `None` if the file seems to come from another tool.
    """
    try:
        with limited_depth(at, DataError):
            pairs = shallow(json.loads(text))["labels"]
        if pairs is None:
            raise DataError(message="this StyleGAN data set has no class labels", at=at)
        if isinstance(pairs, list):
            rows = [["file", "label"], *([str(name), str(label)] for name, label in pairs)]
            if all(isinstance(label, int | str) for _, label in pairs):
                return [Row(1, cells) for cells in rows]
        elif rules.labels is None:
            return None
    except ValueError, TypeError, KeyError:
        pass
    expected = '`{"labels": [["NAME", CLASS], …]}` with one class for each image'
    raise DataError(expected=expected, got="a file with another structure", at=at)


def _json_lines(text: str, at: str) -> list[Row]:
    """Converts JSON Lines, with one object for each image, to a header and rows."""
    objects = {}
    for line, content in enumerate(text.split("\n"), start=1):
        if content.strip():
            with suppress(ValueError, RecursionError):
                objects[line] = shallow(json.loads(content))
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

    A name still matches if its leading folders or its file extension differ. `depth` is the number
    of folders above the table, which its paths need not repeat.
    """

    def __init__(self, files: Sequence[ImageEntry], site: str, depth: int) -> None:
        self.site, self._depth = plain(site).casefold(), depth
        self._found: dict[str, list[ImageEntry]] = {}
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
        forms = [form.split("/") for form in (whole, stem, number(stem))]
        return [["/".join(parts[first:]) for first in range(len(parts))] for parts in forms]

    def find(self, cell: str) -> list[ImageEntry]:
        if cell not in self._found:
            self._found[cell] = self._search(cell)
        return self._found[cell]

    def _search(self, cell: str) -> list[ImageEntry]:
        for keys in self._keys(cell):
            for key in keys:
                files, most = self._ends.get(key, []), self._depth + key.count("/") + 1
                if key != keys[0] and not self.are_flat:  # `test/1.png` is not `train/1.png`
                    files = [file for file in files if len(file.inside) <= most]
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


def _header(
    rules: Rules, rows: list[Row], width: int, names: _Names, at: str
) -> tuple[list[str], list[Row]]:
    """Returns the column names and the data rows. Rows above the header are ignored."""
    given = {column_key(name) for name in (rules.label_column, rules.patient_column) if name}
    known = partial(_known_columns, given=given)
    first = max(rows[:20], key=lambda row: (known(row), len(row.cells)), default=None)
    if first == Row(0, ["file"]):  # it is a list
        return first.cells, rows[1:]
    if first is None or width < 2:
        raise UnrelatedError(
            message="the label table has fewer than two columns",
            at=at,
            hint="give it one column of file names and one column of classes",
        )
    if not (known(first) or _is_header(first, rows, names)):
        return [f"column {n + 1}" for n in range(width)], rows
    rows = [row for row in rows if row.line >= first.line and row.cells != first.cells]
    if wide := next((row for row in rows if len(row.cells) > len(first.cells)), None):
        message = "this row has more cells than the header"
        hint = "name every column, and put quotes around a cell that holds the separator"
        raise DataError(message=message, at=f"{at}: line {wide.line}", hint=hint)
    return first.cells, rows


def _is_header(first: Row, rows: list[Row], names: _Names) -> bool:
    """Returns whether a row of unusual words is a header: it is unlike all rows below it."""
    if any(names.find(cell) or number(cell).isdecimal() for cell in first.cells):
        return False
    below = {cell for row in rows if row.line > first.line for cell in row.cells}
    return below.isdisjoint(first.cells) and not any(map(_SUFFIX.search, first.cells))


def _file_column(header: list[str], columns: list[list[str]], names: _Names, at: str) -> int:
    """Returns the index of the table column that holds the image file names.

    A column with a header such as `file` is preferred; then the one that matches the most images.
    """
    ranks = []
    for name, cells in zip(header, columns, strict=False):
        count = sum(bool(names.find(cell)) for cell in {*cells})
        ranks.append((bool(count and FILE.fullmatch(column_key(name))), count))
    best = [n for n, rank in enumerate(ranks) if rank == max(ranks)]
    if not max(ranks)[1]:
        message = "no column of the table holds the images' file names"
        raise UnrelatedError(message=message, at=at, hint="give it a row for each image file")
    meant = ([*map(names.find, columns[n])] for n in best)
    if len(best) > 1 and (first := next(meant)) and any(one != first for one in meant):
        message = f"several columns hold image file names: {names_text(header[n] for n in best)}"
        raise DataError(message=message, at=at, hint="rename the right column to `file`")
    return best[0]
