"""Decides which columns of a label table hold classes, patients and the split."""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from p2pgan.errors import DataError, unknown_name
from p2pgan.images.reading.headers import FILE, LABEL, column_key, is_id_column
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.tree import TESTS, TRAINING, plain
from p2pgan.images.reading.words import is_id, may_be_patients, side_of, words_of
from p2pgan.text.escaping import shell_word
from p2pgan.text.wording import names_text

_SPLIT_HEADER: Final = re.compile(
    r"(data|train(val)?test)?(split|set|subset|partition|usage|phase)(name)?"
)
_FLAG: Final = re.compile(r"is(train|training|test|val|valid|validation)(?:ing)?(?:set|image)?")
"""Patterns for column headers, matched in lower case without spaces or punctuation."""

OF_A_PATIENT: Final = "part "
"""Begins an id from a column of slides, videos or studies, of which a patient may have several."""

SIDES: Final = {
    **dict.fromkeys(TRAINING, False),
    **dict.fromkeys((*TESTS, "validate", "holdout"), True),
}
"""Whether each word of a split column marks a test image."""

_SIDE_WORDS: Final[dict[bool | None, str]] = {False: "train", True: "test"}

_SPLITS_MAX: Final = 6
"""A column with more values, and without a header that says so, is no split."""

MISSING: Final = re.compile(r"|n/?a|nan|null|\?|#(n/a|nv|.*[!?])", re.IGNORECASE)

_ATTRIBUTES: Final = frozenset(
    {
        *("age", "sex", "gender", "race", "ethnicity", "site", "hospital", "source", "scanner"),
        *("view", "side", "laterality", "modality", "fold", "kfold", "width", "height", "license"),
    }
)
"""Words for facts about patients and files. Their values look like classes, but rarely are."""

_NOBODY: Final = re.compile(
    "^(cent(er|re)|clinic|camera|device|batch|shard|dataset|annotator|rater|slice|frame|tile)"
)
"""Matches columns of further ids that many patients share."""

_MEASURE: Final = re.compile(r"[-+]?[0-9]+([-/.,:][0-9]+)+.*")
"""Matches fractions, dates and times."""

Header = Mapping[int, str]
"""The names of some columns, by their index."""


def number(cell: str) -> str:
    """Normalizes a whole number that a spreadsheet may have reformatted (`007`, `7.0`) to `7`."""
    return re.sub(r"(?<![^/])0*([0-9]+)([.,]0+)?$", r"\1", cell)


def check_not_merged(rules: Rules, name: str, cells: Sequence[str], at: str) -> None:
    """Asks about a column that names each patient only once, as merged cells are saved."""
    filled = [cell for cell in cells if cell]
    is_merged = len(filled) == len({*filled}) <= len(cells) * 2 / 3 and all(cells[:1])
    if is_merged and rules.together in ("auto", "patient"):
        rules.ask(
            ChoiceError(
                message=f"cannot tell whether the empty cells of the column `{name}` belong to the "
                "patient above them",
                at=at,
                hint="name the patient in every row, or write `n/a` where it is unknown",
            )
        )


def check_not_patients(rules: Rules, name: str, cells: Sequence[str], at: str) -> None:
    """Asks about a column that no header makes classes, if it holds people's names or ids."""
    values = values_of(cells)
    are_codes = _are_codes(cells) and class_like({0: name}, [cells])
    if rules.together in ("auto", "patient", "file") and not are_codes and may_be_patients(values):
        rules.ask(
            ChoiceError(
                message=f"cannot tell whether the column `{name}`, with {names_text(values, 3)}, "
                "holds patients or classes",
                at=at,
                hint=f"use `--set {shell_word(f'site.patient_column={name}')}` if they are "
                "patients, or else name it in `site.label_column`",
            )
        )


def named_column(
    header: Header, kind: re.Pattern[str], given: str | None, setting: str, at: str
) -> int | None:
    """Returns the index of the table column named `given`.

    If no name is given, it returns the column whose header matches the pattern `kind`, or `None`.
    `setting` names the column, for error hints.
    """
    keys = {n: column_key(name) for n, name in header.items()}
    matches = [
        n for n in keys if (keys[n] == column_key(given) if given else kind.fullmatch(keys[n]))
    ]
    if len(matches) > 1:
        message = (
            f"cannot tell which of these columns to use: {names_text(header[n] for n in matches)}"
        )
        raise DataError(message=message, at=at, hint=f"set `{setting}` to the right column's name")
    if given and not matches:
        message = f"column `{given}` is missing or empty; found {names_text(header.values(), 20)}"
        raise DataError(message=message, at=at, hint=f"set `{setting}` to one of these columns")
    return matches[0] if matches else None


def one_hot(header: Header, columns: list[list[str]]) -> list[str]:
    """Returns each row's class if these columns hold one 1 a row and else 0, or an empty list."""
    if len(header) < 2:
        return []
    classes = []
    for row in zip(*(columns[n] for n in header), strict=True):
        flags = [*map(number, row)]
        if flags.count("1") != 1 or flags.count("0") != len(flags) - 1:
            return []
        classes.append([*header.values()][flags.index("1")])
    return classes


def only_column(header: Header, at: str, notes: list[str]) -> int:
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
    return sides.get(number(cell.casefold()), cell)


def _sides_of(
    rules: Rules, name: str, cells: Sequence[str], notes: list[str]
) -> dict[str, bool | None]:
    """Returns whether each value of a column marks a test image, or nothing for another column."""
    key, values = column_key(name), {*cells}
    is_chosen = key == column_key(rules.split)
    if is_chosen and (code := _training_code(cells)):
        notes.append(f"`{code}`, the most frequent value of `{name}`, marks the training images")
        return {cell: number(cell) != code for cell in values if not MISSING.fullmatch(cell)}
    if is_chosen or _SPLIT_HEADER.fullmatch(key):
        return {cell: side_of(cell) for cell in values}
    is_label = LABEL.fullmatch(key) or key == column_key(rules.label_column or "")
    if is_label or len(values) > _SPLITS_MAX:
        return {}
    sides = {cell: side_of(cell) for cell in values if not MISSING.fullmatch(cell)}
    return sides if {*sides.values()} == {False, True} else {}


def _training_code(cells: Sequence[str]) -> str:
    """Returns the number that over half of a column of several whole numbers holds, or ""."""
    if not (len(values_of(cells)) > 1 and _are_codes(cells)):
        return ""
    [(code, count)] = Counter(map(number, cells)).most_common(1)
    return code if 2 * count > len(cells) and code.isdecimal() else ""


def _are_codes(cells: Sequence[str]) -> bool:
    return all(map(str.isdecimal, values_of(cells)))


def is_numbered_split(name: str, cells: Sequence[str]) -> bool:
    """Returns whether a column gives a split as numbers, which must not be taken for classes."""
    return bool(_SPLIT_HEADER.fullmatch(column_key(name))) and _are_codes(cells)


def split_column(
    rules: Rules, header: Header, columns: list[list[str]], at: str, notes: list[str]
) -> int | None:
    """Returns the column that marks images as `train` or `test`, whatever its name, or `None`.

    A column of flags, such as `is_test`, is rewritten in those words.
    """
    for n, name in header.items():
        if flag := _FLAG.fullmatch(column_key(name)):
            columns[n] = [_side(cell, flag[1]) for cell in columns[n]]
        elif sides := _sides_of(rules, name, columns[n], notes):
            columns[n] = [_SIDE_WORDS.get(sides.get(cell), cell) for cell in columns[n]]
    words = {
        n: {cell.casefold() for cell in columns[n] if not MISSING.fullmatch(cell)} for n in header
    }
    if rules.split not in ("auto", "none"):
        places = [n for n in header if column_key(header[n]) == column_key(rules.split)]
        if not places:
            raise unknown_name(ChoiceError, "a column", rules.split, header.values(), "site.split")
    else:
        named = [
            n
            for n in header
            if any(p.fullmatch(column_key(header[n])) for p in (_SPLIT_HEADER, _FLAG))
        ]
        places = [n for n in named if words[n] & SIDES.keys()]
        taken = column_key(rules.label_column or "")
        places = places or [
            n
            for n, name in header.items()
            if len(words[n]) > 1 and words[n] <= SIDES.keys() and column_key(name) != taken
        ]
        if named and not places and rules.split == "auto":
            _doubt_split(rules, header[named[0]], columns[named[0]], at, notes)
    if not places or rules.split == "none":
        return places[0] if places else None
    if len(places) > 1:
        message = f"several columns give a split: {names_text(header[n] for n in places)}"
        raise ChoiceError(message=message, at=at, hint="set `site.split` to one of them")
    if odd := words[places[0]] - SIDES.keys():
        raise ChoiceError(
            expected=f"`train`, `val` or `test` in the column `{header[places[0]]}`",
            got=names_text(odd, 3),
            at=at,
            hint="rename these values, or set `site.split=none` to choose test images by content",
        )
    return places[0]


def _doubt_split(rules: Rules, name: str, cells: Sequence[str], at: str, notes: list[str]) -> None:
    """Asks about a column that is named as a split and has numbers, and reports any other."""
    if code := _training_code(cells):
        message = f"cannot tell which numbers of the column `{name}` mark test images"
        hint = (
            f"`site.split={name}` trains on `{code}` and tests on the rest, and `site.split=none` "
            "ignores the column"
        )
        rules.ask(ChoiceError(message=message, at=at, hint=hint))
    notes.append(
        f"warning: the column `{name}` is not used as a split, since it holds neither `train` nor "
        "`test`"
    )


def by_values(
    header: Header, columns: Sequence[Sequence[str]], at: str, notes: list[str]
) -> int | None:
    """Returns the one column whose values look like classes, or `None` if none do.

    Raises:
        DataError: if several do, or only a doubtful one, such as `sex` or one of 10, 20 and 30.
    """
    fitting = class_like(header, columns)
    varied = [n for n in header if not is_attribute(header[n]) and len(values_of(columns[n])) > 1]
    if not (doubtful := fitting or [n for n in varied if _repeats(columns[n])]):
        return None
    likely = [n for n in fitting if n in varied]
    if len(likely) != 1:
        names = names_text(header[n] for n in likely or doubtful)
        message = f"cannot tell which column holds the classes, if any: {names}"
        raise DataError(message=message, at=at, hint="set `site.label_column` to its name")
    notes.append(
        f"warning: `{header[likely[0]]}` is taken as classes, judging by its values; "
        "`site.label_column` chooses another column"
    )
    return likely[0]


def is_attribute(name: str) -> bool:
    return not _ATTRIBUTES.isdisjoint(word.lower() for word in words_of(name))


def values_of(cells: Sequence[str]) -> set[str]:
    return {number(cell) for cell in {*cells} if not MISSING.fullmatch(cell)}


def _repeats(cells: Sequence[str]) -> bool:
    """Returns whether a column has few values for its length."""
    return 0 < len(values_of(cells)) <= min(len(cells) / 2, max(10, len(cells) / 5))


def class_like(header: Header, columns: Sequence[Sequence[str]]) -> list[int]:
    """Returns the columns that repeat a few names or codes, without those that repeat another."""
    fitting = []
    for n in header:
        values = values_of(columns[n])
        if not _repeats(columns[n]) or any(map(_MEASURE.fullmatch, values)):
            continue
        if all(value.removeprefix("-").isdecimal() and len(value) < 10 for value in values):
            # Codes count up from about 0, whereas ages and sizes do not.
            if len(values) > 1 and max(map(int, values)) <= len(values) + 1:
                fitting.append(n)
        elif len(values) <= 10 or not all(map(is_id, values)):
            fitting.append(n)
    return distinct(fitting, columns)


def distinct(places: Sequence[int], columns: Sequence[Sequence[str]]) -> list[int]:
    """Keeps one of the columns that group the rows alike, and prefers names to numbers."""
    groupings: dict[tuple[int, ...], int] = {}
    for n in sorted(places, key=lambda n: _are_codes(columns[n])):
        firsts: dict[str, int] = {}
        grouping = tuple(firsts.setdefault(cell, row) for row, cell in enumerate(columns[n]))
        groupings.setdefault(grouping if len(firsts) > 1 else (-1, n), n)
    return sorted(groupings.values())


def may_hold_patients(name: str, cells: Sequence[str], classes: Sequence[str]) -> bool:
    """Returns whether a column repeats ids or people's names, which divide the rows' `classes`."""
    pairs = [pair for pair in zip(classes, cells, strict=True) if not MISSING.fullmatch(pair[1])]
    values, is_finer = values_of(cells), len({label for label, _ in pairs}) < len({*pairs})
    if not is_finer or len(values) == len(pairs):
        return False
    if is_attribute(name) or _NOBODY.search(column_key(name)):
        return False
    if FILE.fullmatch(column_key(name)) or LABEL.fullmatch(column_key(name)):
        return False
    are_numbers = _are_codes(cells) or any(map(_MEASURE.fullmatch, values))
    return is_id_column(name) or (not are_numbers and may_be_patients(values))


def column_of_classes(
    header: Header, columns: Sequence[Sequence[str]], classes: Collection[str]
) -> int | None:
    """Returns the column whose values are all among `classes`, or `None` unless there is one."""
    known = {number(plain(name)) for name in classes}
    places = [n for n in header if set() < values_of(columns[n]) <= known]
    places = [n for n in places if LABEL.fullmatch(column_key(header[n]))] or distinct(
        places, columns
    )
    return places[0] if len(places) == 1 else None
