"""Decodes text files as editors, shells and spreadsheets save them."""

import codecs
import re
from contextlib import suppress
from typing import Final

from p2pgan.errors import P2PGanError
from p2pgan.text.notes import note

_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",  # before that of UTF-16, with which it begins
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_ZEROS: Final = {"x000": "utf-32-le", "000x": "utf-32-be", "x0x0": "utf-16-le", "0x0x": "utf-16-be"}
"""Where the first four bytes are zero if a text without a mark begins with Latin letters."""

_NO_TEXT: Final = {
    b"PK\x03\x04": "a workbook, a document or a zip archive",
    b"\xd0\xcf\x11\xe0": "a workbook or a document of Office",
    b"\x1f\x8b": "a file that gzip has compressed",
    b"{\\rtf": "rich text (RTF)",
    b"%PDF-": "a PDF",
}

_NOT_WESTERN: Final = re.compile(
    rb"""
      [\x80-\xff]{3}                                  # a word of another script
    | [\xc2-\xdf][\x80-\xbf]                          # UTF-8 in the same file
    | [a-z][\xc0-\xde]                                # a capital inside a word
    | [A-Za-z][\x80\x84\x85\x91\x93\x94\x96\x97\xa7-\xbf][a-z]  # a sign inside a word
    | [\x81-\x83\x86-\x90\x98-\x9b\x9d-\x9f\xa1-\xa6\xff]       # letters of DOS and Mac OS
    """,
    re.VERBOSE,
)
"""Evidence against Windows-1252. Statistical detectors need more text than a few names."""


def decode(data: bytes, at: str, error: type[P2PGanError], *, declared: str = "") -> str:
    """The text of a file, without byte-order marks and with a line feed for every line end.

    UTF-8, UTF-16 and UTF-32 are read with or without a mark; Windows-1252, which includes Latin-1,
    is read with a note where it gives Western words.

    Args:
        data: all of the file.
        at: its name.
        error: class of the error to raise.
        declared: the encoding that the file names; it counts where the file is no Unicode.
    Raises:
        error: for another encoding, with the line, and for a file that is no text.
    """
    for magic, kind in _NO_TEXT.items():
        if data.startswith(magic):
            hint = "unpack it, or save it as plain text or CSV"
            raise error(expected="plain text", got=kind, at=at, hint=hint)
    encoding = unicode_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as failure:
        line = _with_line_feeds(data[: failure.start].decode(encoding)).count("\n") + 1
        place = f"{at}: line {line}"
        legacy = _legacy(data, declared, place) if encoding == "utf-8" else None
        if legacy is None:
            raise error(
                expected=f"text in {encoding.upper()}",
                got=f"the byte 0x{data[failure.start]:02x} of another encoding",
                at=place,
                hint="save the file as UTF-8",
            ) from None
        text = legacy
    # Files that were joined have a mark each, and `copy` of Windows ends them with Ctrl-Z.
    return _with_line_feeds(text).lstrip("\ufeff").replace("\n\ufeff", "\n").removesuffix("\x1a")


def unicode_encoding(head: bytes) -> str:
    """The encoding of Unicode that the first four bytes of a file point to."""
    zeros = "".join("x" if byte else "0" for byte in head[:4])
    marked = (name for mark, name in _MARKS.items() if head.startswith(mark))
    return next(marked, _ZEROS.get(zeros, "utf-8"))


def _legacy(data: bytes, declared: str, at: str) -> str | None:
    if declared and not declared.lower().startswith("utf"):
        with suppress(LookupError, ValueError):
            return data.decode(declared)
    if _NOT_WESTERN.search(data):
        return None
    text = data.decode("cp1252")
    word = next(found[0] for found in re.finditer(r"\w+|\W", text) if not found[0].isascii())
    note(f"no UTF-8; read in the encoding Windows-1252, which gives `{word[:40]}`", at)
    return text


def _with_line_feeds(text: str) -> str:
    # Two returns are what Python's `csv` writes on Windows into a file that was opened as text.
    return re.sub(r"\r{1,2}\n|\r", "\n", text)


def syntax_hint(line: str) -> str:
    """The likely cause why a line of TOML, JSON or XML cannot be parsed; empty: none is known."""
    causes = {
        r"^\s*```": "remove the code fence",
        "[\u201c\u201d\u201e\u2018\u2019]": "replace typographic quotes by straight ones",
        "[\u00a0\u202f\u200b]": "replace the no-break or invisible space by a plain one",
        r"^\s*/[/*]": "remove the comment",
        r"[=:]\s*-?[0-9]+([,' ]|\.[0-9]+[.,])[0-9]": (
            "write numbers with a decimal point and without separators of thousands"
        ),
        r"\\": "write `/` or two backslashes in a path",
        r"[=:]\s*(True|False|TRUE|FALSE)\b": "write `true` and `false` in lower case",
        r"=\s*(?!true|false)[^\W\d]": "put text in quotes",
    }
    return next((hint for pattern, hint in causes.items() if re.search(pattern, line)), "")
