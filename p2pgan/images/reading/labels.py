"""Chooses the tables that describe a folder's images, and takes classes, patients and splits."""

import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.errors import DataError
from p2pgan.images.reading import columns as _columns
from p2pgan.images.reading.columns import MISSING, SIDES, Header, number
from p2pgan.images.reading.headers import LABEL, column_key, is_of_a_patient, patient_header
from p2pgan.images.reading.layout import folder_classes
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.side_files import Mention, SideFile, mentions
from p2pgan.images.reading.tables import Inside, LabelTable, TableReader, UnrelatedError
from p2pgan.images.reading.tree import (
    NAMED_TABLE_BYTES_MAX,
    ImageEntry,
    ImageTree,
    loose,
    plain,
    visible,
)
from p2pgan.images.reading.words import is_id, is_list_name, side_of, split_words
from p2pgan.text.reading import read_bytes
from p2pgan.text.wording import names_text

_Entries = dict[Inside, ImageEntry]

_ELSEWHERE: Final = "name the table with `--labels FILE`, or leave the setting out"


class _Roles(NamedTuple):
    """The indices of a table's columns, by what they hold."""

    label: int | None
    patient: int | None
    split: int | None
    is_filling: bool = False
    """Whether `label` only gives test images the classes that training images have by folder."""


@dataclass
class _Known:
    """What is known of a data set when the columns of one of its tables are chosen."""

    classes: Collection[str] = ()
    """The run's class names, if it sets any."""
    folders: Collection[str] = ()
    """The top folders of the training images, if there are several."""
    columns: Collection[str] = ()
    """The headers of all tables."""
    source: LabelTable | None = None
    """The first table that gave classes."""
    disputed: ImageEntry | None = None
    """An image to which two tables give different classes."""
    has_test_folder: bool = False
    """Whether `site.split` names a folder."""
    patients: list[tuple[LabelTable, str]] = field(default_factory=list)
    """The tables that gave patients, each with the header of that column."""

    def is_elsewhere(self, column: str | None, header: Header) -> bool:
        """Returns whether a column that a setting names is only in another table."""
        key = column_key(column or "")
        return bool(key) and key in self.columns and key not in map(column_key, header.values())


def with_tables(tree: ImageTree, agreed: Sequence[str], notes: list[str]) -> ImageTree:
    """Returns `tree` with the classes, patients and splits that its tables give.

    `agreed` holds the run's class names, if it sets any. Messages are appended to `notes`.

    Raises:
        DataError: if a table cannot be read, names no image, or is ambiguous.
    """
    rules, reader, declared = tree.rules, TableReader(tree), list[LabelTable]()
    with tree.rules.unless_unused(notes):  # the other tables may still mark test images
        if given := None if rules.labels is None else _given(tree.root, rules.labels):
            own = mentions([SideFile(given[0], lambda most: given[1][:most])], ())
            tree = replace(tree, mentions=(*tree.mentions, *own))
        declared += _declared(tree, reader, given, notes)
    found = [*_found(tree, reader, {table.files[0] for table in declared}, notes)]
    files = {file.inside: file for file in (*tree.files, *tree.strays)}
    used = _mark_by_lists(files, [*declared, *found], notes) if rules.split == "auto" else set()
    if rules.labels:
        found = [replace(one, is_found=False) for one in found if _continues(declared[0], one)]
    training = {file.inside for file in tree.files if not files[file.inside].is_test}
    tables = _ordered([*declared, *found], training)
    headers = {column_key(name) for table in tables for name in table.header}
    known = _Known({*map(plain, agreed)}, folder_classes(tree), headers)
    known.has_test_folder = any(rules.split in file.inside[:-1] for file in tree.files)
    if not (tables or known.has_test_folder or rules.split in ("auto", "none")):
        message = f"no table has a column `{rules.split}`, and no folder has that name"
        raise ChoiceError(message=message, at="site.split", hint=_ELSEWHERE)
    for table in tables:
        with tree.rules.unless_unused(notes):
            if _applied(table, files, known, training, notes):
                used |= {*table.files}
    if known.disputed:
        files = {inside: replace(file, label="") for inside, file in files.items()}
        with tree.rules.unless_unused(notes):
            message = f"the tables give `{known.disputed.path}` different classes"
            raise DataError(message=message, at=str(tree.root), hint="choose one with `--labels`")
    read = Counter(Path(one[-1]).suffix.lower() for one, _ in tree.other_tables if one in used)
    strays = {file.inside for file in tree.strays if not files[file.inside].label}
    return replace(
        tree,
        files=tuple(file for file in files.values() if file.inside not in strays),
        strays=tuple(file for file in tree.strays if file.inside in strays),
        passed_over=tree.passed_over - read,
        mentions=tuple(_unapplied(tree, tables, files, known)),
    )


def _unapplied(
    tree: ImageTree, tables: Sequence[LabelTable], files: _Entries, known: _Known
) -> Iterator[Mention]:
    """Yields what names patients, or may, and could be about images that have not got theirs."""
    named = (table.named for table, column in known.patients if not is_of_a_patient(column))
    listed = set[Inside]().union(*named)
    if all(file.inside in listed or files[file.inside].is_test for file in tree.files):
        return
    for table in tables:  # its header tells more than its first bytes did
        kind = patient_header(table.others.values())
        column = next((s for s in table.others.values() if kind.fullmatch(column_key(s))), "")
        column = next((name for one, name in known.patients if one is table), column)
        is_whole = all(table.images) and any(one is table for one, _ in known.patients)
        if column and not is_whole:
            yield Mention(table.files[0], column)
        rows = [files[images[0].inside] if images else None for images in table.images]
        classes = [(file.label or "".join(file.others[:1])) if file else "" for file in rows]
        for n, name in () if tree.rules.patient_column else table.others.items():
            is_free = not is_of_a_patient(name) and (not column or is_of_a_patient(column))
            if is_free and _columns.may_hold_patients(name, table.columns[n], classes):
                yield Mention(table.files[0], name, is_certain=False)
    parsed = {inside for table in tables for inside in table.files}
    yield from (one for one in tree.mentions if one.inside not in parsed)


def _declared(
    tree: ImageTree, reader: TableReader, given: tuple[Inside, bytes] | None, notes: list[str]
) -> Iterator[LabelTable]:
    """Yields the table that `site.labels` names, or else those with names like `labels.csv`."""
    rules = tree.rules
    for inside, content in [given] if given else tree.tables:
        try:
            if table := reader.read(inside, content):
                yield table
        except UnrelatedError as error:
            if rules.labels or not reader.has_folders(inside):
                raise
            notes.append(f"warning: the table is ignored, and subfolders are used: {error}")
        except DataError as error:
            _check_no_patients(tree, inside, error)
            raise


def _check_no_patients(tree: ImageTree, inside: Inside, error: DataError) -> None:
    """Raises the `error` of an unreadable table as a `ChoiceError` if it names patients."""
    has_patients = bool(tree.rules.patient_column) or any(m.inside == inside for m in tree.mentions)
    if _error_kind(tree.rules, None, has_patients=has_patients) is ChoiceError:
        raise ChoiceError(**error.fields) from None


def _given(root: Path, name: str) -> tuple[Inside, bytes]:
    """Returns the path and content of the table that `site.labels` names."""
    path = Path(name).expanduser()
    path = (root / path if (root / path).is_file() else path).absolute()
    inside: Inside = (str(path),)
    if path.resolve().is_relative_to(root.resolve()):
        inside = path.resolve().relative_to(root.resolve()).parts
    return inside, read_bytes(path, DataError, NAMED_TABLE_BYTES_MAX)


def _found(
    tree: ImageTree, reader: TableReader, taken: set[Inside], notes: list[str]
) -> Iterator[LabelTable]:
    """Yields the tables that name the images, other than those at the paths `taken`."""
    rules = tree.rules
    for inside, content in (*tree.other_tables, *(tree.tables if rules.labels else ())):
        try:
            if inside not in taken and (table := reader.find(inside, content)):
                yield table
        except DataError as error:
            if rules.split == "auto" and is_list_name(inside[-1]) and side_of(inside[-1]):
                hint = "it may list test images, so correct it, or leave it out with `site.skip`"
                raise ChoiceError(**error.fields | {"hint": hint}) from None
            notes.append(f"warning: the table is ignored: {error}")


def _continues(given: LabelTable, other: LabelTable) -> bool:
    """Returns whether a table is like the given one, but for the images of another split."""
    is_named = other.name == given.name or side_of(other.name) is not None
    return is_named and other.header == given.header and given.named.isdisjoint(other.named)


def _mark_by_lists(files: _Entries, tables: Sequence[LabelTable], notes: list[str]) -> set[Inside]:
    """Marks the images that tables such as `test.txt` list, and returns the paths of those."""
    sides = [(table, side_of(table.name)) for table in tables]
    has_both = {side for _, side in sides} >= {False, True}
    tests, training, used = set[Inside](), set[Inside](), dict[Inside, bool]()
    for table, side in sides:
        if side is not None and (has_both or is_list_name(table.name)):
            used[table.files[0]] = side
            if side:
                _check_named(table)
                tests |= table.named
            elif not any("val" in word for word in split_words(table.name)):
                training |= table.named
    if 2 * len(tests & training) > len(training):
        lists = names_text(("/".join(inside) for inside in used), 4)
        raise ChoiceError(
            message=f"most training images are also listed as test images: {lists}",
            at=tables[0].at,
            hint="leave out the lists of all splits but one with `site.skip`, or set "
            "`site.split=none`",
        )
    moved = sum(not files[inside].is_test for inside in tests)
    for table in (table for table in tables if table.files[0] in used):
        for inside in table.named:
            is_test = files[inside].is_test or inside in tests
            files[inside] = replace(files[inside], is_test=is_test)
    lists = names_text(("/".join(inside) for inside, side in used.items() if side), 3)
    if all(used.values()) and 2 * moved > len(files):  # it may list the valid images
        raise ChoiceError(
            message=f"cannot tell whether {lists} marks test images, as it names most images",
            at=tables[0].at,
            hint="if it does, list the others in a `train.txt`; if not, set `site.split=none`",
        )
    if moved:
        notes.append(f"{moved:,} test images are listed in {lists}")
    return {*used}


def _check_named(tests: LabelTable) -> None:
    """Raises `ChoiceError` if a row of a list of test images may also mean a training image."""
    for row, files in enumerate(tests.images):
        if len(files) > 1 and not all(file.is_test for file in files):
            fields = _ambiguous(tests, row)
            fields["hint"] += ", and `site.split=none` ignores the list"
            raise ChoiceError(**fields)


def _ambiguous(table: LabelTable, row: int) -> dict[str, str]:
    """Returns the fields of the error for a row that matches several images."""
    some = names_text((file.path for file in table.images[row]), 3)
    return {
        "message": f"`{table.columns[table.place][row]}` matches several images: {some}",
        "at": table.lines[row],
        "hint": "give the full path and file extension; `site.skip` leaves out copies",
    }


def _ordered(tables: Sequence[LabelTable], training: set[Inside]) -> list[LabelTable]:
    """Joins tables with equal headers, and puts those first that most surely give the classes."""
    joined: dict[tuple[object, ...], LabelTable] = {}
    for table in tables:
        key = (table.is_found, table.place, *table.header)
        joined[key] = joined[key] + table if key in joined else table

    def rank(table: LabelTable) -> tuple[bool, ...]:
        has_header = any(LABEL.fullmatch(column_key(name)) for name in table.header)
        is_certain = has_header or _columns.one_hot(_flags(table.others, table), table.columns)
        is_of_tests = table.named.isdisjoint(training)
        return _is_partial(table, training), is_of_tests, table.is_found, not is_certain

    return sorted(joined.values(), key=rank) if len(joined) > 1 else [*joined.values()]


def _is_partial(table: LabelTable, training: set[Inside]) -> bool:
    """Returns whether a table that no setting asks for describes under half the training images."""
    given = (table.rules.label_column, table.rules.patient_column)
    is_asked = {column_key(name) for name in given if name} & {*map(column_key, table.header)}
    return table.is_found and not is_asked and 0 < 2 * len(table.named & training) < len(training)


def _applied(
    table: LabelTable, files: _Entries, known: _Known, training: set[Inside], notes: list[str]
) -> bool:
    """Adds what a table says to `files`, and returns whether it says anything."""
    try:
        roles = (_partial_roles if _is_partial(table, training) else _roles)(table, known, notes)
        is_of_tests = table.named and table.named.isdisjoint(training)
        if table.is_found and is_of_tests and not (known.source or roles.is_filling):
            roles = roles._replace(label=None)  # the training images would have no class
        if table.is_found and roles[:3] == (None, None, None):
            return False
        entries = _listed(table, roles, notes)
    except DataError as error:
        if not table.is_found or isinstance(error, ChoiceError) or table.rules.label_column:
            raise
        notes.append(f"warning: the table is ignored: {error}")
        return False
    _check_split(table, roles, [files[one] for one in entries if entries[one].is_test is False])
    folders = {number(name): name for name in known.folders}
    is_outranked = table.is_found and known.source and not known.source.is_found
    for inside, entry in entries.items():
        file = files[inside]
        if roles.is_filling:
            if entry.label and file.is_test and not folders.keys() & map(number, file.others):
                file = replace(file, others=(folders[number(entry.label)], *file.others))
            entry = replace(entry, label="")
        if file.label and entry.label not in ("", file.label) and not is_outranked:
            known.disputed = file
        files[inside] = replace(
            file,
            label=file.label or entry.label,
            patient=_patient_of(file, entry),
            is_test=file.is_test if entry.is_test is None else entry.is_test,
        )
    if roles.patient is not None:
        known.patients.append((table, table.header[roles.patient]))
    if roles.label is not None and not roles.is_filling:
        known.source = known.source or table
    return True


def _check_split(table: LabelTable, roles: _Roles, training: Sequence[ImageEntry]) -> None:
    """Objects if a table gives to `training` images that a folder or another table holds out."""
    tests = [file for file in training if file.is_test]
    if tests and roles.split is not None and table.rules.split == "auto":
        error = ChoiceError(
            message=f"the table marks {len(tests):,} test images, such as "
            f"`{tests[0].path}`, for training",
            at=table.at,
            hint=f"`site.split={table.header[roles.split]}` follows the table, and `site.split` "
            "can also name the folder or the column that holds them out",
        )
        table.rules.ask(error)


def _split(table: LabelTable, known: _Known, notes: list[str]) -> tuple[int | None, bool]:
    """Returns the column of a table that gives a split, and whether the run follows it."""
    split = table.rules.split
    is_used = not (known.has_test_folder or known.is_elsewhere(split, table.others))
    rules = table.rules._replace(split=split if is_used else "none")
    return _columns.split_column(rules, table.others, table.columns, table.at, notes), is_used


def _patient_of(*entries: ImageEntry) -> str:
    """Returns the first id of a patient that the tables give, or else that of a slide or study."""
    ids = [entry.patient for entry in entries if entry.patient]
    return min(ids, key=lambda one: one.startswith(_columns.OF_A_PATIENT), default="")


def _partial_roles(table: LabelTable, known: _Known, notes: list[str]) -> _Roles:
    """Takes no classes from a table of a few images, since they would cost the others."""
    split, is_used = _split(table, known, notes)
    kind = patient_header(table.others.values())
    patient = next((n for n, s in table.others.items() if kind.fullmatch(column_key(s))), None)
    if split is None and patient is None and not (known.source or known.folders):
        notes.append(
            f"warning: {table.title} is not used, as it names only {len(table.named):,} of the "
            "images; `--labels FILE` uses it"
        )
    return _Roles(None, patient, split if is_used else None)


def _roles(table: LabelTable, known: _Known, notes: list[str]) -> _Roles:
    """Chooses the columns of a table. One that it derives from several is appended to the table."""
    rules, others, patient = table.rules, table.others, None
    split, has_split = _split(table, known, notes)
    try:
        if not known.is_elsewhere(given := rules.patient_column, others):
            kind = patient_header(others.values())
            patient = _columns.named_column(others, kind, given, "site.patient_column", table.at)
    except DataError as error:
        raise _error_kind(table.rules, split, has_patients=True)(**error.fields) from None
    others = {n: name for n, name in others.items() if n not in (patient, split)}
    roles = _Roles(None, patient, split if has_split else None)
    with table.rules.unless_unused(notes):
        if (filling := _filling(table, others, known)) is not None:
            roles = roles._replace(label=filling, is_filling=True)
        elif not known.is_elsewhere(rules.label_column, others):
            roles = roles._replace(label=_label(table, others, patient, known, notes))
    return roles


def _filling(table: LabelTable, others: Header, known: _Known) -> int | None:
    """Returns the column that puts test images into the class folders of the training images."""
    images = [files[0] for files in table.images if len(files) == 1]
    is_free = table.is_found or all(file.is_test for file in images)
    folders = {*map(number, known.folders)}
    lacks = any(file.is_test and not folders & {*map(number, file.others)} for file in images)
    if folders and is_free and lacks and not table.rules.label_column:
        return _columns.column_of_classes(others, table.columns, known.folders)
    return None


def _label(
    table: LabelTable, others: Header, patient: int | None, known: _Known, notes: list[str]
) -> int | None:
    """Returns the column of classes, by its header or else by its values."""
    rules, columns, at = table.rules, table.columns, table.at
    if rules.label_column:
        return _columns.named_column(others, LABEL, rules.label_column, "site.label_column", at)
    others = {n: s for n, s in others.items() if not _columns.is_numbered_split(s, columns[n])}
    named = [n for n in others if LABEL.fullmatch(column_key(others[n]))]
    patients = set() if patient is None else {loose(number(cell)) for cell in columns[patient]}
    has_folders = not all(is_id(one) or loose(number(one)) in patients for one in known.folders)
    has_folders |= bool(known.classes) and all(
        any(plain(name) in known.classes for name in files[0].others)
        for files in table.images
        if files
    )
    if has_folders and (table.is_found or not (named or (rules.labels and patient is None))):
        _tell_unused(
            table, named if table.is_found else _columns.class_like(others, columns), notes
        )
        return None
    if named:
        header = {n: others[n] for n in _columns.distinct(named, columns)}
        return _columns.named_column(header, LABEL, None, "site.label_column", at)
    if (label := _of_flags(table, _flags(others, table))) is not None or known.source:
        return label
    if (label := _columns.column_of_classes(others, columns, known.classes)) is not None:
        return label
    # A table with nothing else to offer must be about classes.
    must_have = patient is None and not table.is_found and (rules.labels or not known.folders)
    try:
        if must_have and others and (len(others) == 1 or not _columns.class_like(others, columns)):
            label = _columns.only_column(others, at, notes)
        else:
            label = _columns.by_values(others, columns, at, notes)
    except DataError as error:
        if must_have:
            raise
        notes.append(f"warning: the table gives no classes: {error}")
    if label is not None and patient is None:
        _columns.check_not_patients(rules, others[label], columns[label], at)
    return label


def _tell_unused(table: LabelTable, places: Sequence[int], notes: list[str]) -> None:
    """Warns of a column that may hold classes, if it groups the images unlike their folders."""
    rows = [(row, files[0].others[:1]) for row, files in enumerate(table.images) if files]
    for n in places:
        pairs = {(table.columns[n][row], folder) for row, folder in rows if folder}
        cells, folders = ({pair[side] for pair in pairs} for side in (0, 1))
        is_other = len(cells) > 1 and len(pairs) > min(len(cells), len(folders))
        if is_other and not _columns.is_attribute(name := table.header[n]):
            notes.append(
                f"warning: the subfolders are taken as classes, not the column `{name}` of "
                f"{table.title}; `site.label_column={name}` uses that"
            )
            return


def _flags(header: Header, table: LabelTable) -> Header:
    """Returns the columns that hold only 0 and 1."""
    return {n: header[n] for n in header if _columns.values_of(table.columns[n]) <= {"0", "1"}}


def _of_flags(table: LabelTable, header: Header) -> int | None:
    """Appends the classes of one-hot columns to a table, and returns the index of that column."""
    if not (classes := _columns.one_hot(header, table.columns)):
        return None
    table.header = [*table.header, ", ".join(header.values())]
    table.columns.append(classes)
    return len(table.columns) - 1


def _listed(table: LabelTable, roles: _Roles, notes: list[str]) -> _Entries:
    """Returns the images that a table lists, with its class, patient and split for each."""
    (label, patient, split, _), columns = roles, table.columns
    entries: _Entries = {}
    strangers, conflict = [], None
    refusal = _error_kind(table.rules, split, has_patients=patient is not None)
    notes += table.remarks
    mark = ""
    if patient is not None:
        name = table.others[patient]
        _columns.check_not_merged(table.rules, name, columns[patient], table.at)
        if is_of_a_patient(name) and not table.rules.patient_column:
            mark = _columns.OF_A_PATIENT
    for row, (line, files) in enumerate(zip(table.lines, table.images, strict=True)):
        cell = columns[table.place][row]
        cells = ["" if n is None else visible(columns[n][row]) for n in (label, patient)]
        if odd := next((one for one in cells if "\t" in one), ""):
            message = f"the cell {odd!r} has a tab in it, as if two cells had run together"
            raise refusal(message=message, at=line, hint="remove the tab")
        kind, who = ("" if MISSING.fullmatch(one) else one for one in cells)
        kind, who = _whole(kind), number(_whole(unicodedata.normalize("NFKC", who)).casefold())
        who = who and mark + who
        if len(files) > 1:
            raise refusal(**_ambiguous(table, row))
        if not files:
            strangers.append(cell)
            continue
        is_test = None if split is None else SIDES.get(columns[split][row].casefold())
        entry = replace(files[0], label=kind, patient=who, is_test=is_test)
        if (earlier := entries.setdefault(entry.inside, entry)) != entry:
            message = f"`{cell}` is listed twice, with different classes, patients or splits"
            conflict = refusal(message=message, at=line, hint="keep one row for each image")
            if (earlier.patient, earlier.is_test) != (who, is_test) or table.rules.needs_labels:
                raise conflict
    if conflict:  # the patients are still valid
        notes.append(f"warning: the images are read without classes: {conflict}")
        entries, label = {key: replace(one, label="") for key, one in entries.items()}, None
    kinds = {file.label for file in entries.values()}
    if typos := sorted(
        one for one in kinds if (same := number(one.rstrip("."))) != one and same in kinds
    ):
        message = f"the class `{typos[0]}` is another spelling of `{number(typos[0].rstrip('.'))}`"
        if table.rules.needs_labels:
            table.rules.ask(
                ChoiceError(message=message, at=table.at, hint="give each class one name")
            )
    if several := sorted(kind for kind in kinds if "|" in kind):
        notes.append(f"each combination of labels, such as `{several[0]}`, is a class of its own")
    used = {"files": table.place, "classes": label, "patients": patient}
    if split is not None:
        used["the split"] = split
    taken = (f"no {k}" if n is None else f"{k} in `{table.header[n]}`" for k, n in used.items())
    level = "warning: " if (label, patient, split) == (None, None, None) else ""
    verb = "lists" if len(table.files) == 1 else "list"
    notes.append(f"{level}{table.title} {verb} {len(entries):,} images: {', '.join(taken)}")
    if strangers:
        notes.append(
            f"{len(strangers):,} of its rows name no image here, or a skipped one, such as "
            f"`{strangers[0]}`"
        )
    return entries


def _whole(cell: str) -> str:
    """Returns a whole number that was saved as `7.0` or `1.1e+01` in digits, or else the cell."""
    if re.fullmatch(r"-?[0-9]{1,30}([.,]0+|([.,][0-9]+)?[eE]\+[0-9]{2})", cell):
        value = Decimal(cell.replace(",", "."))
        return str(int(value)) if value == int(value) else cell
    return cell


def _error_kind(rules: Rules, split: int | None, *, has_patients: bool) -> type[DataError]:
    """Returns the error for a faulty table, given the index of its split column.

    A run without classes can ignore such a table, unless it would then train on test images, or
    not know its patients.
    """
    is_needed = has_patients and rules.together in ("auto", "patient") and rules.asks
    return ChoiceError if is_needed or (split is not None and rules.split != "none") else DataError
